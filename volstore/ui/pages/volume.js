/** One volume: can it be used, who uses it, and what is it? */

import { to } from '../address.js'
import { attempt, get, Refused, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { copying, facts, head, nothing, section, stateOf } from '../parts/pieces.js'
import { problemList } from '../parts/problems.js'
import { snippets } from '../parts/snippets.js'
import { paged } from '../parts/table.js'
import { ago } from '../parts/time_ago.js'
import { timeline } from '../parts/timeline.js'
import { denials } from '../rights.js'
import { bytes, modeInWords, short, volumeState } from '../words.js'
import { mountState } from './nodes.js'
import { pending } from './operations.js'
import { claimActions, MOUNT, volumeActions, WRITE } from './volume_actions.js'

/** @typedef {import('../answers.js').Volume} Volume */
/** @typedef {import('../answers.js').Claim} Claim */
/** @typedef {import('../address.js').Address} Address */

/** @type {import('../shell.js').Page} */
export const volume = { title: ({ path }) => path[2] ?? 'Volume', load, draw }

/** @typedef {import('../answers.js').Change} Change */
/** @typedef {import('../answers.js').HostStatus} HostStatus */
/** @typedef {import('../words.js').State} State */
/** @typedef {{volume?: Volume, gone?: string, changes: Change[], denied: Record<string, string>,
 *   steps: Map<string, State>, calls: HostStatus['Operations'], problems: import('../answers.js').Problem[]}} Data
 *   `gone`: the text for a volume that isn't there any more, and has a history. `steps`: by allocation, how far its
 *   node is with mounting or unmounting. `calls`: the controller's calls for it. */

const MOST_CHANGES = 30
/** The most changes that are shown; the command line shows all. */
const PAGE = 10
/** The claims that are shown at a time, and whose nodes are asked: thousands may share a volume. */

/** @param {Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load(at, signal) {
  const [, namespace, id] = at.path
  const path = `volume/csi/${segment(id ?? '')}`
  const [volume, history, problems, denied] = await Promise.all([
    attempt(get(path, { namespace }, signal)),
    attempt(get(`${path}/history`, { namespace, reverse: true, per_page: MOST_CHANGES }, signal)),
    attempt(get(`${path}/problems`, { namespace }, signal)),
    denials([WRITE, MOUNT], namespace),
  ])
  const changes = history.value ?? []
  const gone = volume.error instanceof Refused && volume.error.status === 404
  if (volume.error && !(gone && changes.length)) throw volume.error
  const hosts = volume.value ? await askNodes(volume.value, at, signal) : { steps: new Map(), calls: [] }
  return {
    volume: volume.value,
    gone: volume.error?.message,
    changes,
    problems: problems.value ?? [],
    denied,
    ...hosts,
  }
}

/**
 * Only volstore's own node agents report it.
 * @param {Volume} volume @param {Address} at @param {AbortSignal} signal @returns {Promise<Pick<Data, 'steps' | 'calls'>>}
 */
async function askNodes({ ID: id, Namespace: namespace, ExternalID: disk, ...volume }, at, signal) {
  const hosts = [...new Set(claimsOf(volume, at).rows.map((claim) => claim.NodeID))]
  const answers = await Promise.all(hosts.map((host) => attempt(get(`node/${segment(host)}/volumes`, {}, signal))))
  /** @type {import('../answers.js').HostStatus['Attachments']} */
  const attached = answers.flatMap((one) => one.value?.Attachments ?? [])
  const steps = attached.flatMap((one) =>
    one.Claims.filter((claim) => claim.VolumeID === id && claim.Namespace === namespace).map(
      (claim) =>
        /** @type {const} */ ([
          claim.AllocationID,
          mountState(claim.State || one.State, claim.Released, claim.Error || one.Error),
        ]),
    ),
  )
  const calls = answers.flatMap((one) => one.value?.Operations ?? []).filter((call) => call.ExternalID === disk)
  return { steps: new Map(steps), calls: [...new Map(calls.map((call) => [call.ID, call])).values()] }
}

/** @param {Pick<Volume, 'WriteClaims' | 'ReadClaims' | 'PastClaims'>} volume @param {Address} at */
const claimsOf = ({ WriteClaims: writes, ReadClaims: reads, PastClaims: past }, at) =>
  paged([writes, past, reads].flatMap(Object.values), PAGE, at)

/** @param {Data} data @param {Address} at */
function draw({ volume, gone, changes, problems, denied, steps, calls }, at) {
  const up = h('a', { class: 'up', href: to(['volumes']) }, icon('back'), 'Volumes')
  const history = changes.length > 0 && section('What happened to it', timeline(changes))
  if (!volume) return [up, head(at.path[2], stateOf({ tone: 'bad', word: 'Gone', why: gone })), history]
  const { ReadClaims: reads, WriteClaims: writes, PastClaims: past } = volume
  const count = (/** @type {object} */ claims) => Object.keys(claims).length
  const state = stateOf(volumeState(volume, count(reads), count(writes), count(past)))
  return [
    up,
    head([volume.ID, copying(volume.ID, 'the ID')], state, volumeActions(volume, denied)),
    problemList(problems),
    h(
      'div',
      { class: 'sides' },
      h('div', {}, users(volume, denied, changes, steps, at), pending(calls), history, snippets(volume)),
      h('div', {}, section('What it is', facts(described(volume))), more(volume)),
    ),
  ]
}

/**
 * @param {Volume} volume @param {Record<string, string>} denied @param {Change[]} changes
 * @param {Map<string, State>} steps @param {Address} at
 */
function users(volume, denied, changes, steps, at) {
  const { rows: claims, links } = claimsOf(volume, at)
  if (!claims.length)
    return section(
      'Who uses it',
      nothing(
        'Nobody',
        'An allocation that claims it, or ',
        h('code', {}, 'volstore mount'),
        ' on a node, shows here.',
      ),
    )
  return section(
    'Who uses it',
    h(
      'ul',
      { class: 'claims' },
      claims.map((claim) => user(volume, claim, denied, steps.get(claim.AllocationID), lastWord(changes, claim))),
    ),
    links,
  )
}

/**
 * When the history last named the claim: its time of claiming or release.
 * @param {Change[]} changes @param {Claim} claim
 */
const lastWord = (changes, claim) =>
  changes.find((change) => change.Summary.includes(`alloc ${short(claim.AllocationID)}`))?.Time

/** @param {Volume} volume @param {Claim} claim @param {Record<string, string>} denied @param {State} [step] @param {string} [since] */
function user(volume, claim, denied, step, since) {
  const allocation = volume.Allocations.find((one) => one.ID === claim.AllocationID)
  const past = claim.AllocationID in volume.PastClaims
  const mode = past ? 'is being unmounted' : claim.AllocationID in volume.WriteClaims ? 'writes' : 'reads'
  return h(
    'li',
    { key: claim.AllocationID },
    stateOf({ tone: past ? 'wait' : 'busy', word: allocation?.JobID || 'Allocation', why: mode }),
    h(
      'dl',
      {},
      h(
        'div',
        {},
        h('dt', {}, 'Node'),
        h('dd', {}, h('a', { href: to(['nodes', claim.NodeID]) }, allocation?.NodeName || short(claim.NodeID))),
      ),
      h(
        'div',
        {},
        h('dt', {}, 'Allocation'),
        h(
          'dd',
          {},
          h('a', { href: to(['allocations', claim.AllocationID]) }, short(claim.AllocationID)),
          allocation && h('small', {}, allocation.ClientStatus),
        ),
      ),
      step && h('div', {}, h('dt', {}, 'On its node'), h('dd', {}, stateOf(step))),
      since !== undefined &&
        h('div', {}, h('dt', {}, past ? 'Released' : 'Since'), h('dd', {}, ago(Date.parse(since) * 1e6))),
    ),
    claimActions(volume, claim, denied),
  )
}

/** @param {Volume} volume @returns {[string, import('../dom.js').Child][]} */
function described(volume) {
  const { MountOptions: options } = volume
  return [
    ['Name', volume.Name],
    ['Namespace', volume.Namespace],
    ['External ID', [h('code', {}, volume.ExternalID), copying(volume.ExternalID, 'the external ID')]],
    [
      'Plugin',
      [
        h('a', { href: to(['plugins', volume.PluginID]) }, volume.PluginID),
        h('small', {}, [volume.Provider, volume.ProviderVersion].filter(Boolean).join(' ')),
      ],
    ],
    ['Capacity', volume.Capacity && bytes(volume.Capacity)],
    ['Asked for', asked(volume)],
    [
      'May be used to',
      (volume.RequestedCapabilities ?? []).map((one) =>
        h(
          'span',
          { class: 'line' },
          modeInWords(one.AccessMode),
          one.AttachmentMode === 'block-device' && ', as a block device',
        ),
      ),
    ],
    ['Present mode', volume.AccessMode && modeInWords(volume.AccessMode)],
    ['File system', options?.FSType],
    ['Reachable from', volume.Topologies.map((one) => h('span', { class: 'line' }, pairs(one.Segments ?? one)))],
    ['Created', volume.CreateTime && ago(volume.CreateTime)],
    ['Registered last', volume.ModifyTime && ago(volume.ModifyTime)],
  ]
}

/** @param {Volume} volume */
function asked({ RequestedCapacityMin: least, RequestedCapacityMax: most }) {
  if (!least && !most) return ''
  if (!most) return `at least ${bytes(least)}`
  return least ? `${bytes(least)} to ${bytes(most)}` : `at most ${bytes(most)}`
}

/** @param {Record<string, unknown>} segments */
const pairs = (segments) =>
  Object.entries(segments)
    .map(([name, value]) => `${name} = ${value}`)
    .join(', ')

/** @param {Volume} volume */
function more({ Parameters: parameters, Context: context }) {
  const all = (/** @type {Record<string, string>} */ values) =>
    Object.entries(values).map(([name, value]) => /** @type {[string, string]} */ ([name, value]))
  return [
    Object.keys(parameters).length > 0 && section('Parameters', facts(all(parameters), 'long')),
    Object.keys(context).length > 0 && section('Context', facts(all(context), 'long')),
  ]
}
