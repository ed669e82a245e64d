/** Is all well? Where services run after a failover, whether the data is safe, problems, figures, changes, servers. */

import { to, volumeAddress } from '../address.js'
import { attempt, contact, get, Refused } from '../api.js'
import { h } from '../dom.js'
import { goneMembers, isAlone, lastIndex } from '../parts/cluster.js'
import { brokenPart, failure, figure, head, nothing, rest, section, some, stateOf } from '../parts/pieces.js'
import { byCause, isNotice, isRest, problemList } from '../parts/problems.js'
import { failedOver, isSafe, safetyFigures } from '../parts/safety.js'
import { storageCard } from '../parts/storage.js'
import { ago } from '../parts/time_ago.js'
import { timeline } from '../parts/timeline.js'
import { fullness, meter } from '../parts/usage.js'
import { bytes, capital, counted, duration, grouped, hasStoppedAgent } from '../words.js'
import { pauseWarning } from './failover.js'
import { isClosed } from './nodes.js'
import { pluginState } from './plugins.js'

/** @typedef {import('../answers.js').ClusterHealthView} ClusterHealth */
/** @typedef {import('../answers.js').ChangeView} Change */
/** @typedef {import('../answers.js').FoundVolumesView} Found */
/** @typedef {import('../answers.js').NodeItem} NodeItem */
/** @typedef {import('../answers.js').PluginItem} PluginItem */
/** @typedef {import('../answers.js').StorageView} Storage */
/** @typedef {import('../answers.js').TotalUsageView} TotalUsage */
/** @template T @typedef {{value?: T, error?: Error}} Part */
/** @typedef {{health: Part<ClusterHealth>, found: Part<Found>, plugins: Part<PluginItem[]>, changes: Part<Change[]>,
 *   usage: Part<TotalUsage>, nodes: Part<NodeItem[]>, local: Part<unknown[]>, storage: Part<Storage[]>,
 *   safety: Part<import('../answers.js').SafetyView>, incidents: Part<Change[]>,
 *   pause: Part<import('../answers.js').FailoverView>}} Data `local`: the host volumes. */

const LATEST = 8
const INCIDENTS = 5
const FULLEST = 5
const RECENT = 1000
/** The latest changes are searched in this many indexes. */
const COUNTED = 1000
/** The most nodes and host volumes that are fetched to be counted. */

/** @type {import('../showing.js').Page} */
export const overview = { title: 'Overview', load, draw, fades: true }

/** @param {unknown} _ @param {AbortSignal} signal @returns {Promise<Data>} */
async function load(_, signal) {
  const latest = { since: Math.max(lastIndex() - RECENT, 0), reverse: true, per_page: LATEST, restores: true }
  const [health, found, plugins, changes, usage, nodes, local, pause, storage, safety, incidents] = await Promise.all([
    attempt(get('operator/health', {}, signal)),
    attempt(get('volumes/find', { namespace: '*', per_page: 1 }, signal)),
    attempt(get('plugins', { type: 'csi' }, signal)),
    attempt(get('volumes/history', { namespace: '*', ...latest }, signal)),
    attempt(get('volumes/usage', { namespace: '*' }, signal)),
    attempt(get('nodes', { per_page: COUNTED }, signal)),
    attempt(get('volumes', { type: 'host', namespace: '*', per_page: COUNTED }, signal)),
    attempt(get('operator/failover', {}, signal)),
    attempt(get('volumes/storage', { namespace: '*' }, signal)),
    attempt(get('volumes/safety', { namespace: '*' }, signal)),
    attempt(get('volumes/incidents', { namespace: '*', reverse: true, per_page: INCIDENTS }, signal)),
  ])
  // Ask for a sign-in if the token may see nothing at all.
  if (health.error && found.error && plugins.error) throw found.error
  return { health, found, plugins, changes, usage, nodes, local, pause, storage, safety, incidents }
}

/** @param {Data} data */
function draw(data) {
  const { health, found, plugins, changes, usage, nodes, local, pause, storage, safety, incidents } = data
  const problems = health.value ? byCause(health.value) : []
  const hostVolumes = local.value?.length ?? 0
  // A dead host comes before the figures, which it explains.
  const isHostDown = problems.some((problem) => problem.Kind === 'host-down')
  return [
    safety.value && failedOver(safety.value),
    head(health.value ? verdict(problems, data) : 'Overview', answer(health)),
    brokenPart(Object.values(data)) || (found.error && failure(found.error)),
    isHostDown && problemList(problems),
    !isAlone && safety.value && safetyFigures(safety.value),
    !isHostDown && problemList(problems),
    !isAlone && !problems.some((problem) => problem.Kind === 'failover-paused') && pauseWarning(pause.value),
    h(
      'div',
      { class: 'figures', key: 'figures' },
      found.value && volumesFigure(found.value, hostVolumes),
      !isAlone && usage.value && spaceFigure(usage.value, storage.value ?? []),
      !isAlone && nodes.value && nodesFigure(nodes.value),
      health.value && backupFigure(health.value),
    ),
    storageCard(storage.value ?? []),
    found.value?.Counts.All === 0 &&
      !hostVolumes &&
      nothing(
        'No volumes yet',
        `${isAlone ? 'Register' : 'Create or register'} one on the page of `,
        h('a', { href: to(['volumes']) }, 'volumes'),
        '.',
      ),
    h(
      'div',
      { class: 'halves' },
      changes.value && latest(changes.value, incidents.value ?? []),
      h('div', {}, usage.value && fullest(usage.value), plugins.value && pluginsNow(plugins.value)),
    ),
    health.value && [h('h2', { class: 'part' }, 'Servers'), h('div', { class: 'members' }, members(health.value))],
  ]
}

/** @param {import('../parts/problems.js').Cause[]} all @param {Data} data */
function verdict(all, { safety: { value: safety }, nodes: { value: nodes = [] } }) {
  const problems = all.filter((cause) => !isNotice(cause))
  if (problems.some(isRest)) return `At least ${problems.length} things need attention`
  if (problems.length) return problems[1] ? `${problems.length} things need attention` : 'One thing needs attention'
  // The frame learns of a lost server some seconds before health does.
  const gone = goneMembers()
  if (gone.length) return `${gone.join(' and ')} ${gone[1] ? 'are' : 'is'} gone`
  if (!contact.led) return 'No leader'
  // Health lets a host reboot, or a scheduler lose a node, without an alarm. The page's reader wants to know at once.
  const down = nodes.filter((node) => node.Status === 'down' && !node.Drain).length
  if (down) return `${down} of ${counted(nodes.length, 'node')} ${down === 1 ? 'is' : 'are'} down`
  if (all.length) return `No problems, ${counted(all.length, 'notice')}`
  return isAlone || (safety && isSafe(safety)) ? 'All is well' : 'No problems'
}

/** @param {Part<ClusterHealth>} part */
function answer({ value: health, error }) {
  if (error instanceof Refused && error.status === 403)
    return 'Your token may not read the servers’ health, so problems aren’t shown.'
  if (!health) return 'The servers’ health couldn’t be read, so there may be problems that aren’t shown.'
  const learners = health.Nodes.filter(({ Node: server }) => server?.role === 'learner').length
  const servers =
    counted(health.Nodes.length, 'server') +
    (learners ? `, of which ${counted(learners, 'is a learner', 'are learners')}` : '')
  if (!contact.led) return `${servers}. The cluster has no leader. To elect one, more than half of the voters must run.`
  if (health.Healthy && goneMembers().length) return `${servers}.`
  if (health.Nodes.length === 1) return 'One server: if it stops, nothing answers.'
  return health.FailureTolerance
    ? `${servers}. The cluster can survive the loss of ${health.FailureTolerance}.`
    : `${servers}. The cluster can’t survive the loss of another server.`
}

/** @param {number} days @returns {[string, string]} */
const certificate = (days) => [
  'Certificate',
  days > 0 ? `valid for ${counted(Math.floor(days), 'day')}` : 'has expired',
]

/** @param {ClusterHealth} health */
function members({ Nodes: nodes }) {
  const newest = Math.max(...nodes.map((server) => server.Node?.term ?? 0))
  const peers = nodes.find(({ Node: server }) => server?.role === 'leader' && server.term === newest)?.Node?.peers ?? []
  const hasSites = new Set(nodes.map(({ Node: server }) => server?.datacenter).filter(Boolean)).size > 1
  return nodes.map((report) => {
    const peer = peers.find(({ server }) => server.name === report.Name)
    /** @type {[string, string][]} */
    const ofSite = []
    if (hasSites) ofSite.push(['Site', report.Node?.datacenter || '–'])
    if (peer?.server.learner) ofSite.push(['Behind', `${(peer.lag_seconds ?? 0).toFixed(2)} s`])
    return member(report, newest, ofSite)
  })
}

/**
 * @param {ClusterHealth['Nodes'][number]} report @param {number} newest  The newest term.
 * @param {[string, string][]} ofSite  The figures about its site, which come first.
 */
function member({ Name: name, Node: server, Why: why, Answers: answers }, newest, ofSite) {
  if (!server) {
    return h(
      'article',
      { class: 'member gone', key: name },
      h(
        'h2',
        {},
        name,
        stateOf(answers ? { tone: 'warn', word: 'State unknown' } : { tone: 'bad', word: 'No answer' }),
      ),
      h('p', {}, why),
    )
  }
  const led = server.role === 'leader'
  const leads = led && server.term === newest
  const role = led && !leads ? 'Former leader' : capital(server.role)
  /** @type {[string, string][]} */
  const figures = [
    ...ofSite,
    ['Applied index', grouped(server.applied_index)],
    ['Lag', counted(Math.max(server.commit_index - server.applied_index, 0), 'entry', 'entries')],
    ['Last contact', leads ? '–' : `${duration(server.last_contact)} ago`],
    ['Disk', `${bytes(server.disk_free_bytes)} free`],
    ['Last sync', duration(server.last_sync_seconds)],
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
      stateOf(
        server.fault ? { tone: 'bad', word: server.stopped_by ? 'Stopped' : 'Stalled' } : { tone: 'ok', word: role },
      ),
      h('small', {}, `term ${server.term}`),
    ),
    h(
      'dl',
      {},
      figures.map(([what, value]) => h('div', {}, h('dt', {}, what), h('dd', {}, value))),
    ),
  )
}

/** @param {Found} found @param {number} hostVolumes */
function volumesFigure({ Counts: counts }, hostVolumes) {
  const inState = (/** @type {string} */ state) => to(['volumes'], { state })
  const kind = hostVolumes === 1 ? 'host volume' : 'host volumes'
  return figure(
    'Volumes',
    h('a', { href: to(['volumes']) }, grouped(counts.All)),
    some(counts.InUse, 'in use', inState('in-use')),
    some(counts.Free, 'free', inState('free')),
    some(counts.Releasing, 'being released', inState('releasing')),
    some(counts.Unschedulable, 'can’t be mounted', inState('unschedulable'), 'bad'),
    hostVolumes > 0 &&
      h('a', { href: to(['host-volumes']) }, `and ${grouped(hostVolumes)}${hostVolumes < COUNTED ? '' : '+'} ${kind}`),
  )
}

/**
 * The volumes' sizes aren't added up, because volumes on one storage share its free space.
 * @param {TotalUsage} usage @param {Storage[]} storages
 */
function spaceFigure({ Measured: measured, UsedBytes: used, NearlyFull: full }, storages) {
  const stored = storages.reduce((sum, storage) => sum + storage.Volumes.Bytes, 0)
  if (!measured) {
    return figure('Used space', stored ? bytes(stored) : '–', stored ? 'in volumes' : 'no volume is measured')
  }
  return figure(
    'Used space',
    bytes(used),
    h('span', {}, `in ${counted(measured, 'mounted volume')}`),
    some(full, 'nearly full', to(['volumes'], { trouble: 'full' }), 'bad'),
  )
}

/** @param {NodeItem[]} nodes */
function nodesFigure(nodes) {
  const count = (/** @type {string} */ status) => nodes.filter((node) => node.Status === status).length
  const stopped = nodes.filter(hasStoppedAgent).length
  const closed = nodes.filter((node) => node.Status === 'ready' && isClosed(node)).length
  const cut = nodes.length >= COUNTED
  return figure(
    'Nodes',
    h('a', { href: to(['nodes']) }, grouped(nodes.length), cut && '+'),
    some(count('ready') - closed, 'ready', to(['nodes'], { state: 'Ready' })),
    some(closed, 'draining or ineligible', to(['nodes'], { state: 'Draining or ineligible' })),
    some(count('down') - stopped, 'down', to(['nodes'], { state: 'Down' }), 'bad'),
    some(stopped, 'with a stopped node agent', to(['nodes']), 'bad'),
    cut && h('span', {}, `of the first ${grouped(COUNTED)}`),
  )
}

/** A server knows the backups that it made since it started; the leader also those of the schedule. @param {ClusterHealth} health */
function backupFigure({ Nodes: servers }) {
  const last = Math.max(
    0,
    ...servers.flatMap(({ Node: status }) => [status?.last_backup ?? 0, status?.schedule?.last ?? 0]),
  )
  const schedule = servers.find((server) => server.Node?.schedule)?.Node?.schedule
  return figure(
    'Registry backup',
    last ? ago(last * 1e9) : 'None',
    schedule ? `one every ${duration(schedule.every)}` : 'no schedule',
  )
}

/** @param {TotalUsage} usage */
function fullest({ Fullest: all }) {
  const rows = all.filter((usage) => usage.UsedBytes > 0).slice(0, FULLEST)
  const row = (/** @type {import('../answers.js').UsageView} */ usage) =>
    h(
      'li',
      { key: `${usage.Namespace}/${usage.ID}` },
      h('a', { href: volumeAddress(usage) }, usage.ID),
      meter(fullness(usage)),
      h('span', {}, `${bytes(usage.UsedBytes)} of ${bytes(usage.TotalBytes)}`),
    )
  return rows.length > 0 && section('Fullest volumes', h('ul', { class: 'rows' }, rows.map(row)))
}

/** The night's incidents stay, however many changes followed. @param {Change[]} changes @param {Change[]} incidents */
function latest(changes, incidents) {
  const ordinary = changes.filter((change) => !incidents.some((incident) => incident.Index === change.Index))
  const shown = [...incidents, ...ordinary].slice(0, LATEST).sort((one, other) => other.Index - one.Index)
  return shown.length > 0 && section('What happened last', timeline(shown, true))
}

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
            h('span', {}, !plugin.OnlyListed && `${plugin.NodesHealthy} of ${counted(plugin.NodesExpected, 'node')}`),
          ),
        ),
    ),
    plugins.length > LATEST && rest(`Only ${LATEST} of ${plugins.length} are shown.`, 'All plugins', to(['plugins'])),
  )
