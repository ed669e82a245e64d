/**
 * Is all well? First the problems in words, then the servers side by side, the volumes' states, and the latest changes.
 */

import { to } from '../address.js'
import { attempt, get } from '../api.js'
import { h } from '../dom.js'
import { lastIndex } from '../parts/cluster.js'
import { failure, head, nothing, section, stateOf } from '../parts/pieces.js'
import { problemList } from '../parts/problems.js'
import { pluginState } from './plugins.js'
import { timeline } from '../parts/timeline.js'
import { bytes, counted, duration, grouped } from '../words.js'

/** @typedef {import('../answers.js').ClusterHealth} ClusterHealth */
/** @typedef {import('../answers.js').Change} Change */
/** @typedef {import('../answers.js').Found} Found */
/** @typedef {import('../answers.js').PluginItem} PluginItem */
/** @template T @typedef {{value?: T, error?: Error}} Part */
/** @typedef {{health: Part<ClusterHealth>, found: Part<Found>, plugins: Part<PluginItem[]>,
 *   changes: Part<Change[]>}} Data */

const LATEST = 8
const RECENT = 1000
/** The latest changes are searched in this many indexes. */

/** @type {import('../shell.js').Page} */
export const overview = { title: 'Overview', load, draw, fades: true }

/** @param {unknown} _ @param {AbortSignal} signal @returns {Promise<Data>} */
async function load(_, signal) {
  const [health, found, plugins, changes] = await Promise.all([
    attempt(get('operator/health', {}, signal)),
    attempt(get('volumes/find', { namespace: '*', per_page: 1 }, signal)),
    attempt(get('plugins', { type: 'csi' }, signal)),
    attempt(
      get(
        'volumes/history',
        { namespace: '*', since: Math.max(lastIndex() - RECENT, 0), reverse: true, per_page: LATEST },
        signal,
      ),
    ),
  ])
  // Ask for a sign-in if the token may see nothing at all.
  if (health.error && found.error && plugins.error) throw found.error
  return { health, found, plugins, changes }
}

/** @param {Data} data */
function draw({ health, found, plugins, changes }) {
  // An older server, in the middle of an upgrade, has only the texts.
  const problems = health.value?.Details ?? health.value?.Problems.map((text) => ({ Text: text })) ?? []
  return [
    head(verdict(problems.length, health.value), answer(health.value)),
    problemList(problems),
    health.value && h('div', { class: 'members' }, members(health.value)),
    found.value ? volumesNow(found.value) : failure(/** @type {Error} */ (found.error)),
    h('div', { class: 'halves' }, changes.value && latest(changes.value), plugins.value && pluginsNow(plugins.value)),
  ]
}

/** @param {string} text */
const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1)

/** @param {number} problems @param {ClusterHealth | undefined} health */
function verdict(problems, health) {
  if (problems) return problems === 1 ? 'One thing needs attention' : `${problems} things need attention`
  return health ? 'All is well' : 'Overview'
}

/** @param {ClusterHealth | undefined} health */
function answer(health) {
  if (!health) return 'Your token doesn’t show how the servers are, nor any problems.'
  const servers = counted(health.Nodes.length, 'server')
  if (health.Nodes.length === 1) return 'One server: if it stops, nothing answers.'
  return health.FailureTolerance
    ? `${servers}, of which ${health.FailureTolerance} may be lost without anybody noticing.`
    : `${servers}, of which none may be lost now.`
}

/** @param {number} days @returns {[string, string]} */
const certificate = (days) => [
  'Certificate',
  days > 0 ? `valid for ${counted(Math.floor(days), 'day')}` : 'has expired',
]

/** @param {ClusterHealth} health */
function members({ Nodes: nodes }) {
  const newest = Math.max(...nodes.map((one) => one.Node?.term ?? 0))
  return nodes.map((one) => member(one, newest))
}

/**
 * @param {ClusterHealth['Nodes'][number]} report @param {number} newest  The newest term.
 */
function member({ Name: name, Node: server, Why: why }, newest) {
  if (!server) {
    return h(
      'article',
      { class: 'member gone', key: name },
      h('h2', {}, name, stateOf({ tone: 'bad', word: 'No answer' })),
      h('p', {}, why),
    )
  }
  const led = server.role === 'leader'
  const leads = led && server.term === newest
  const role = led && !leads ? 'Led until now' : capital(server.role)
  /** @type {[string, string][]} */
  const figures = [
    ['Applied', grouped(server.applied_index)],
    [
      'Behind',
      server.commit_index > server.applied_index
        ? counted(server.commit_index - server.applied_index, 'entry', 'entries')
        : 'nothing',
    ],
    ['Leader heard', leads ? 'it leads' : `${duration(server.last_contact)} ago`],
    ['Disk', `${bytes(server.disk_free_bytes)} free`],
    ['Last sync took', duration(server.last_sync_seconds)],
    ...(server.certificate_days == null ? [] : [certificate(server.certificate_days)]),
    ['Version', server.version],
  ]
  return h(
    'article',
    { class: leads ? 'member leads' : 'member', key: name },
    h(
      'h2',
      {},
      name,
      stateOf(server.fault ? { tone: 'bad', word: 'Stands still' } : { tone: 'ok', word: role }),
      h('small', {}, `term ${server.term}`),
    ),
    h(
      'dl',
      {},
      figures.map(([what, value]) => h('div', {}, h('dt', {}, what), h('dd', {}, value))),
    ),
  )
}

/** @param {Found} found */
function volumesNow({ Counts: counts }) {
  if (!counts.All) {
    return nothing(
      'No volumes yet',
      'Register one with ',
      h('code', {}, 'volstore volume register FILE'),
      ', with Terraform or on the page of volumes.',
    )
  }
  /** @type {[string, string, number][]} */
  const kinds = [
    ['In use', 'in-use', counts.InUse],
    ['Free', 'free', counts.Free],
    ['Being released', 'releasing', counts.Releasing],
    ['Can’t be mounted', 'unschedulable', counts.Unschedulable],
  ]
  return h(
    'div',
    { class: 'figures' },
    h('a', { href: to(['volumes']) }, h('b', {}, grouped(counts.All)), counts.All === 1 ? 'volume' : 'volumes'),
    kinds.map(([label, state, count]) =>
      h(
        'a',
        { href: to(['volumes'], { state }), class: count ? state : `${state} zero` },
        h('b', {}, grouped(count)),
        label.toLowerCase(),
      ),
    ),
  )
}

/** @param {Change[]} changes */
const latest = (changes) => changes.length > 0 && section('What happened last', timeline(changes, true))

/** @param {PluginItem[]} plugins */
const pluginsNow = (plugins) =>
  plugins.length > 0 &&
  section(
    'Plugins',
    h(
      'ul',
      { class: 'rows' },
      plugins
        .slice(0, LATEST)
        .map((plugin) =>
          h(
            'li',
            { key: plugin.ID },
            h('a', { href: to(['plugins', plugin.ID]) }, plugin.ID),
            stateOf({ ...pluginState(plugin), why: undefined }),
            h('span', {}, `${plugin.NodesHealthy} of ${counted(plugin.NodesExpected, 'node')}`),
          ),
        ),
    ),
  )
