/** The page of one volume: its state, its users, its snapshots, its history and its settings. */

import { to } from '../address.js'
import { attempt, get, Refused, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { action } from '../parts/action.js'
import {
  brokenPart,
  classLink,
  copying,
  facts,
  head,
  labels,
  modes,
  nodeLink,
  nothing,
  section,
  settings,
  stateOf,
} from '../parts/pieces.js'
import { isAlone } from '../parts/cluster.js'
import { learnAuthority } from '../parts/connecting.js'
import { firstRows, showAll } from '../parts/listing.js'
import { belowDeadNodes, problemList } from '../parts/problems.js'
import { paged } from '../parts/table.js'
import { ago } from '../parts/time_ago.js'
import { timeline } from '../parts/timeline.js'
import { usageCard } from '../parts/usage.js'
import { denials, lifecycleDenial, unlessManagement } from '../rights.js'
import { allocationsOf, bytes, capital, modeInWords, requestedSize, short, usersOf, volumeState } from '../words.js'
import { backUpAction, backupsCard, loadBackups } from './backups.js'
import { keptCard, loadKept } from './bin.js'
import { copiesCard, loadCopies } from './copies.js'
import { copyAs } from './copy_as.js'
import { failoverCard, loadFailover } from './failover.js'
import { INCONSISTENT } from './lifecycle_actions.js'
import { fence, mountState } from './nodes.js'
import { isOpen, operationList, pending } from './operations.js'
import { loadSnapshots, snapshotsCard } from './snapshots.js'
import { claimActions, LIFECYCLE, MOUNT, volumeActions, WRITE } from './volume_actions.js'
import { loadWaiters, waitersCard } from './waiters.js'
import { loadWayBack, wayBackCard } from './way_back.js'

/** @typedef {import('../answers.js').AttachedVolumeView} Volume */
/** @typedef {import('../answers.js').ClaimView} Claim */
/** @typedef {import('../address.js').Address} Address */

/** @type {import('../showing.js').Page} */
export const volume = { title: ({ path }) => path[2] ?? 'Volume', load, draw, fades: true }

/** @typedef {import('../answers.js').ChangeView} Change */
/** @typedef {import('../answers.js').HostStatusView} HostStatus */
/** @typedef {import('../answers.js').OperationView} VolumeOperation */
/** @typedef {import('../words.js').State} State */
/** @typedef {{volume?: Volume, gone?: string, changes: Change[], parts: {error?: Error}[],
 *   history?: import('../parts/listing.js').FirstRows, denied: Record<string, string>,
 *   steps: Map<string, State>, calls: HostStatus['Operations'], problems: import('../answers.js').ProblemView[],
 *   operations: VolumeOperation[], disk?: import('../answers.js').DiskView, usage?: import('../answers.js').VolumeUsageView,
 *   snapshots: import('./snapshots.js').OfVolume, failover: import('./failover.js').OfVolume,
 *   backups: import('./backups.js').OfVolume, own?: import('../answers.js').FactsView, kept: import('./bin.js').Row[],
 *   wayBack?: import('./way_back.js').WayBack, waiters?: import('./waiters.js').Waiters,
 *   overview?: import('../answers.js').VolumeOverviewView, replicated?: import('../answers.js').CopiesView}} Data
 *   `gone`: the text for a volume that isn't there any more, and has a history. `steps`: by allocation, how far its
 *   node is with mounting or unmounting. `calls`: its attaches and detaches. `operations`: the newest first. */

/** The history shows so many changes until its reader asks for all. */
const MOST_CHANGES = 30
/** Claims are shown in pages of this size, because thousands may share a volume, and each costs a request. */
const PAGE = 10
/** These kinds of operations decide whether the volume exists, and which disk it has. */
const DECIDING = ['create', 'backup-restore', 'delete']

/** @param {Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load(at, signal) {
  const [, namespace = '', id = ''] = at.path
  const path = `volume/csi/${segment(id)}`
  const newest = { namespace, reverse: true }
  const saved = loadBackups(namespace, id, signal)
  const waiting = loadWaiters(namespace, id, signal)
  const replicated = loadCopies(namespace, id, signal)
  const [volume, history, problems, operated, disk, usage, snapshots, failover, own, kept, overview, denied, why] =
    await Promise.all([
      attempt(get(path, { namespace }, signal)),
      attempt(firstRows(`${path}/history`, newest, MOST_CHANGES, at, signal)),
      attempt(get(`${path}/problems`, { namespace, notices: true }, signal)),
      attempt(get('volumes/operations', { ...newest, volume_id: id, per_page: MOST_CHANGES }, signal)),
      attempt(get(`${path}/disk`, { namespace }, signal)),
      attempt(get(`${path}/usage`, { namespace }, signal)),
      loadSnapshots(namespace, id, signal),
      loadFailover(namespace, id, signal),
      attempt(get(`${path}/facts`, { namespace }, signal)),
      loadKept(namespace, id, signal),
      attempt(get(`${path}/overview`, { namespace }, signal)),
      denials([WRITE, MOUNT], namespace),
      lifecycleDenial(namespace),
      learnAuthority(signal),
    ])
  const [changes, operations, backups] = [history.value?.rows ?? [], operated.value ?? [], await saved]
  const gone = volume.error instanceof Refused && volume.error.status === 404
  const isKnown = changes.length || operations.length || kept.length || backups.rows.length
  if (volume.error && !(gone && isKnown)) throw volume.error
  const hosts = volume.value ? await askNodes(volume.value, at, signal) : { steps: new Map(), calls: [] }
  return {
    volume: volume.value,
    gone: volume.error?.message,
    changes,
    history: history.value,
    parts: [history, problems, operated, disk, usage, own, overview, await waiting],
    waiters: (await waiting).value,
    problems: problems.value ?? [],
    operations,
    disk: disk.value,
    usage: usage.value,
    snapshots,
    backups,
    failover,
    own: own.value,
    kept,
    wayBack: gone && !kept.length ? await loadWayBack(changes[0], signal) : undefined,
    overview: overview.value,
    replicated: await replicated,
    denied: { ...denied, [LIFECYCLE]: why },
    ...hosts,
  }
}

/**
 * How far each node is with mounting or unmounting the volume. Only volstore's own node agents report these steps.
 * @param {Volume} volume @param {Address} at @param {AbortSignal} signal @returns {Promise<Pick<Data, 'steps' | 'calls'>>}
 */
async function askNodes({ ID: id, Namespace: namespace, ExternalID: disk, ...volume }, at, signal) {
  const hosts = [...new Set(claimsOf(volume, at).rows.map((claim) => claim.NodeID))].filter(Boolean)
  const answers = await Promise.all(hosts.map((host) => attempt(get(`node/${segment(host)}/volumes`, {}, signal))))
  /** @type {import('../answers.js').HostStatusView['Attachments']} */
  const attached = answers.flatMap((answer) => answer.value?.Attachments ?? [])
  const steps = attached.flatMap((attachment) =>
    attachment.Claims.filter((claim) => claim.VolumeID === id && claim.Namespace === namespace).map(
      (claim) =>
        /** @type {const} */ ([
          claim.AllocationID,
          mountState(claim.State || attachment.State, claim.Released, claim.Error || attachment.Error),
        ]),
    ),
  )
  const calls = answers.flatMap((answer) => answer.value?.Operations ?? []).filter((call) => call.ExternalID === disk)
  return { steps: new Map(steps), calls: [...new Map(calls.map((call) => [call.ID, call])).values()] }
}

/** @param {Pick<Volume, 'WriteClaims' | 'ReadClaims' | 'PastClaims'>} volume @param {Address} at */
const claimsOf = ({ WriteClaims: writes, ReadClaims: reads, PastClaims: past }, at) =>
  paged([writes, past, reads].flatMap(Object.values), PAGE, at)

/** @param {Data} data @param {Address} at @returns {import('../dom.js').Child} */
function draw(data, at) {
  const { volume, changes, operations, denied } = data
  const up = h('a', { class: 'up', href: to(['volumes']) }, icon('back'), 'Volumes')
  const history = changes.length > 0 && section('History', timeline(changes), showAll(data.history, at))
  // Show the open operations, those with notes, and the newest if it failed. The history has the results of the others.
  const shown = operations.filter((row, place) => isOpen(row) || row.Notes?.length || (!place && row.State !== 'done'))
  const running = operationList(
    'Operations',
    shown.map((operation) => ({ ...operation, denied: denied[LIFECYCLE] ?? '' })),
  )
  const isListed = data.overview?.Overview.OnlyListed ?? isAlone
  /** @type {import('../dom.js').Child[]} */
  const saved = [
    !data.replicated && snapshotsCard(data.snapshots, isListed ? undefined : volume, denied[LIFECYCLE] ?? ''),
    backupsCard(data.backups, at.path[2], volume),
  ]
  const copies = copiesCard(data.replicated)
  if (!volume)
    return [
      up,
      head(at.path[2], stateOf(absence(data))),
      running,
      keptCard(data.kept),
      data.wayBack && wayBackCard(data.wayBack),
      copies,
      saved,
      history,
    ]
  const { ReadClaims: reads, WriteClaims: writes, PastClaims: past } = volume
  const count = (/** @type {object} */ claims) => Object.keys(claims).length
  const using = usersOf({ Readers: count(reads), Writers: count(writes), Overview: data.overview?.Overview })
  // A create for a volume that exists is a revert.
  const busy = operations.find(
    (operation) =>
      DECIDING.includes(operation.Kind) &&
      isOpen(operation) &&
      !data.kept.some((row) => row.OperationID === operation.ID),
  )
  const state = busy
    ? stateOf({ tone: 'wait', word: busy.Kind === 'delete' ? 'Being deleted' : 'Being reverted' })
    : stateOf(volumeState({ ...volume, OnlyListed: isListed }, ...using, count(past), data.overview?.Overview.Stuck))
  const isUnsaved = data.problems.some((problem) => ['backup-fails', 'backup-old'].includes(problem.Kind ?? ''))
  const backUp =
    !isListed && data.backups.schedule?.HasTarget && backUpAction(volume, denied[LIFECYCLE] ?? '', isUnsaved)
  const dead = [...deadHosts(data)]
  const fences = dead.map(([id, name]) =>
    action(`Fence ${name}`, unlessManagement(), () => fence({ ID: id, Status: 'down' }, name), 'main'),
  )
  return [
    up,
    head([volume.ID, copying(volume.ID, 'the ID')], state, [
      ...fences,
      backUp,
      ...volumeActions(volume, denied, data.own, {
        hasDisk: !isListed,
        hasSnapshots: !copies,
        canDelete: data.disk?.CanDelete,
      }),
    ]),
    brokenPart(data.parts),
    problemList(belowDeadNodes(data.problems)),
    running,
    h(
      'div',
      { class: 'sides', key: 'sides' },
      h(
        'div',
        {},
        copies,
        usageCard(data.usage, data.overview?.Overview),
        users(volume, data, at),
        waitersCard(data.waiters),
        pending(data.calls),
        failoverCard(volume, data.failover, denied[MOUNT] || (dead[0] ? fenceFirst(dead[0][1]) : ''), Boolean(copies)),
        saved,
        keptCard(data.kept),
        history,
      ),
      h(
        'div',
        {},
        section('Details', facts(described(volume, data))),
        volume.Meta && section('Labels', h('p', { class: 'labels' }, labels(volume.Meta))),
        settings('Parameters', volume.Parameters),
        settings('Context', volume.Context),
        copyAs(volume),
      ),
    ),
  ]
}

/**
 * The names, by node ID, of the hosts that are down and keep the volume until they are fenced. A node without a node
 * agent can't be fenced. @param {Data} data @returns {Map<string, string>}
 */
function deadHosts({ volume, problems, overview, steps, replicated }) {
  const down = problems.filter((problem) => problem.Kind === 'node-down').map((problem) => problem.NodeID)
  // A copy can be chosen in place of a dead holder's only once that host is fenced.
  if (replicated?.Copies.some((copy) => copy.Cure === 'use'))
    down.push(...replicated.Copies.filter((copy) => copy.Cause === 'host-down').map((copy) => copy.NodeID))
  const claims = { ...volume?.ReadClaims, ...volume?.WriteClaims, ...volume?.PastClaims }
  const hosts = new Map()
  for (const { AllocationID: allocation, NodeID: node } of Object.values(claims)) {
    const holder = down.includes(node) && overview?.Holders.find((held) => held.AllocationID === allocation)
    if (holder && (holder.Users.length || steps.has(allocation))) hosts.set(node, holder.NodeName || short(node))
  }
  return hosts
}

/** @param {string} name */
const fenceFirst = (name) =>
  `The node agent of ${name} is silent, and its host keeps the volume. Bring that node agent back, or fence the host.`

/** Why the volume doesn't exist: it is still being created, or it was removed. @param {Data} data @returns {State} */
function absence({ operations, gone, kept, wayBack }) {
  const last = operations.find((operation) => DECIDING.includes(operation.Kind))
  if (kept.length && !(last && isOpen(last))) return { tone: 'idle', word: 'Not registered', why: 'it can be restored' }
  if (wayBack && !(last && isOpen(last))) return { tone: 'idle', word: 'Not registered' }
  if (last?.Kind === 'delete' && last.State === 'done') return { tone: 'idle', word: 'Deleted', why: 'with its disk' }
  if (!last || last.Kind === 'delete') return { tone: 'idle', word: 'Gone', why: gone }
  if (isOpen(last)) return { tone: 'wait', word: 'Being created' }
  return last.State === 'done' ? { tone: 'bad', word: 'Gone', why: gone } : { tone: 'bad', word: 'Not created' }
}

/** @param {Volume} volume @param {Data} data @param {Address} at */
function users(volume, data, at) {
  const { rows: claims, links } = claimsOf(volume, at)
  if (!claims.length)
    return section(
      'Claims',
      nothing(
        'Nobody',
        `${isAlone ? 'A program that claims' : 'A container, a service or a mount that uses'} the volume shows here.`,
      ),
    )
  return section(
    'Claims',
    h(
      'ul',
      { class: 'claims' },
      claims.map((claim) => user(volume, claim, data)),
    ),
    links,
  )
}

/**
 * The time of the history's latest entry about a claim, which is when the claim was made or released.
 * @param {Change[]} changes @param {string} name The claim as the history names it.
 */
const lastWord = (changes, name) =>
  changes.find((change) => (change.PlainSummary ?? change.Summary).includes(name))?.Time

/**
 * One claim. The allocation is shown only for a scheduler's claim, since it means nothing to the owner of a container.
 * @param {Volume} volume @param {Claim} claim @param {Data} data
 */
function user(volume, claim, data) {
  const { denied, changes, steps, overview, problems } = data
  const dead = deadHosts(data).get(claim.NodeID)
  const allocation = allocationsOf(volume).find((listed) => listed.ID === claim.AllocationID)
  const holder = overview?.Holders.find((held) => held.AllocationID === claim.AllocationID)
  const words = holder && (holder.Users.length || claim.Holder) ? holder.Words : ''
  // The last report of a node that is down says nothing about the present.
  const isDown =
    problems.some((problem) => problem.Kind === 'node-down' && problem.NodeID === claim.NodeID) ||
    data.replicated?.Copies.some((copy) => copy.Cause === 'host-down' && copy.NodeID === claim.NodeID)
  /** @type {State | undefined} */
  const step = isDown ? { tone: 'bad', word: 'Unknown' } : steps.get(claim.AllocationID)
  const since = lastWord(changes, words || `alloc ${short(claim.AllocationID)}`)
  const past = claim.AllocationID in volume.PastClaims
  const mode = past ? 'is being unmounted' : claim.AllocationID in volume.WriteClaims ? 'writes' : 'reads'
  return h(
    'li',
    { key: claim.AllocationID },
    stateOf({
      tone: past ? 'wait' : 'busy',
      word: (words.startsWith('volstore') ? words : capital(words)) || allocation?.JobID || 'Allocation',
      why: mode,
    }),
    h(
      'dl',
      {},
      !claim.Holder &&
        h(
          'div',
          {},
          h('dt', {}, 'Node'),
          h('dd', {}, nodeLink(claim.NodeID, holder?.NodeName ?? allocation?.NodeName)),
        ),
      !words &&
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
    // A dead host unmounts nothing, so a release wouldn't free the volume.
    dead === undefined && !(isDown && data.replicated) && claimActions(volume, claim, denied, words),
  )
}

/** @param {Volume} volume @param {Data} data @returns {[string, import('../dom.js').Child][]} */
function described(volume, { disk, own, overview, replicated }) {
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
    ['Class', disk?.Class && classLink(disk.Class)],
    ['Disk is on', overview?.Overview.LocalTo],
    ['Protected', own?.Protected && 'yes'],
    [
      'Capacity',
      [
        volume.Capacity
          ? bytes(volume.Capacity)
          : h('span', { class: 'none' }, isAlone ? 'not known' : 'not reported by its plugin'),
        Boolean(disk?.ExpandTo) && h('small', {}, 'its file system grows when it is mounted for writing'),
      ],
    ],
    ['Requested size', requestedSize(volume.RequestedCapacityMin, volume.RequestedCapacityMax)],
    ['From snapshot', volume.SnapshotID],
    ['Clone of', volume.CloneID],
    ['Inconsistent copy', overview?.Overview.Inconsistent && INCONSISTENT],
    ['Access modes', modes(volume.RequestedCapabilities)],
    ['Current mode', volume.AccessMode && modeInWords(volume.AccessMode)],
    ['File system', options?.FSType],
    [
      'Topology',
      !replicated &&
        volume.Topologies.map((topology) =>
          h('span', { class: 'line' }, pairs({ ...(topology.Segments ?? topology) })),
        ),
    ],
    ['Created', volume.CreateTime && ago(volume.CreateTime)],
    ['Changed', volume.ModifyTime && ago(volume.ModifyTime)],
  ]
}

/** @param {Record<string, unknown>} segments */
const pairs = (segments) =>
  Object.entries(segments)
    .map(([name, value]) => `${name} = ${value}`)
    .join(', ')
