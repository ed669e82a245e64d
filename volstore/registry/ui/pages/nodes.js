/** Which nodes are there, and what runs on them? */

import { to, volumeAddress } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { action, confirm } from '../parts/action.js'
import { same } from '../parts/conditions.js'
import { firstRows, listing, showAll } from '../parts/listing.js'
import {
  brokenPart,
  dash,
  facts,
  head,
  linkButton,
  nodeLink,
  nothing,
  rest,
  section,
  stateOf,
} from '../parts/pieces.js'
import { ago } from '../parts/time_ago.js'
import { denials, unlessManagement } from '../rights.js'
import { capital, counted, hasStoppedAgent, instanceState, short, used, usersOf } from '../words.js'
import { copiesOnNode } from './copies.js'
import { deviceState, fenceList } from './failover.js'
import { hostVolumesCard } from './host_volumes.js'
import { pending } from './operations.js'

/** @typedef {import('../answers.js').NodeItem} NodeItem */
/** @typedef {import('../answers.js').NodeView} Node */
/** @typedef {import('../parts/listing.js').FirstRows} FirstRows */
/** @typedef {import('../answers.js').HostStatusView} HostStatus */
/** @typedef {import('../answers.js').FoundVolumesView} Found */

/** @param {Omit<NodeItem, 'Address' | 'Version'>} node @param {{Fenced: boolean, Plugins: Record<string, boolean>}} [storage]
 * @returns {import('../words.js').State} */
function nodeState(node, storage = node.Storage) {
  const health = Object.values(storage?.Plugins ?? {})
  if (storage?.Fenced) return { tone: 'bad', word: 'Fenced', why: 'its volumes are free for others' }
  if (hasStoppedAgent(node)) return { tone: 'bad', word: 'Agent stopped', why: 'its services may still run' }
  if (node.Status === 'down') return { tone: 'bad', word: 'Down', why: 'no heartbeat' }
  if (node.Drain) return { tone: 'wait', word: 'Draining', why: 'gives up its volumes' }
  if (node.SchedulingEligibility === 'ineligible') return { tone: 'warn', word: 'Ineligible', why: 'takes nothing new' }
  if (node.Status !== 'ready') return { tone: 'wait', word: capital(node.Status) }
  return health.length && !health.includes(true)
    ? { tone: 'warn', word: 'Ready', why: 'but no plugin is healthy' }
    : { tone: 'ok', word: 'Ready' }
}

/** Whether the node takes no new volumes. @param {{Drain: boolean, SchedulingEligibility: string}} node */
export const isClosed = (node) => node.Drain || node.SchedulingEligibility === 'ineligible'

/** @param {NodeItem} node */
function volumeCounts({ ID: id, Storage: storage }) {
  if (!storage?.Volumes && !storage?.HostVolumes) return dash()
  return [
    storage.Volumes > 0 && h('a', { href: to(['volumes'], { node_id: id }) }, counted(storage.Volumes, 'volume')),
    storage.HostVolumes > 0 &&
      h('a', { href: to(['host-volumes'], { node_id: id }) }, counted(storage.HostVolumes, 'host volume')),
  ]
}

/** @param {NodeItem} node */
function pluginsHealth({ Storage: storage, Status: status }) {
  const all = Object.entries(storage?.Plugins ?? {})
  const sick = all.filter(([, healthy]) => !healthy).map(([id]) => id)
  if (!all.length) return dash()
  // The last report of a node that is down says nothing about the present.
  if (status === 'down') return stateOf({ tone: 'idle', word: `${counted(all.length, 'plugin')}, state unknown` })
  const tone = sick.length === all.length ? 'bad' : sick.length ? 'warn' : 'ok'
  const why = sick.length ? `unhealthy: ${sick.join(', ')}` : ''
  return stateOf({ tone, word: `${all.length - sick.length} of ${counted(all.length, 'plugin')} healthy`, why })
}

export const nodes = listing({
  title: 'Nodes',
  path: 'nodes',
  query: { storage: true },
  search: ['Name', 'ID', 'Datacenter'],
  states: {
    Ready: '(Status == "ready" and Drain == false and SchedulingEligibility != "ineligible")',
    Down: 'Status == "down"',
    'Draining or ineligible': '(Drain == true or SchedulingEligibility == "ineligible")',
  },
  key: (/** @type {NodeItem} */ node) => node.ID,
  answer: (rows) => {
    const stopped = rows.filter(hasStoppedAgent).length
    const down = rows.filter((row) => row.Status === 'down').length - stopped
    const agents = stopped ? `, and ${stopped} with a stopped node agent` : ''
    return `${counted(rows.length, 'node')}, ${down || 'none'} of them down${agents}.`
  },
  columns: [
    {
      name: 'Node',
      cell: (node) => [nodeLink(node.ID, node.Name), h('small', {}, h('code', {}, short(node.ID)))],
    },
    {
      name: 'State',
      cell: (node) => [
        stateOf(nodeState(node)),
        h('div', { class: 'narrow' }, pluginsHealth(node), volumeCounts(node)),
      ],
    },
    { name: 'Volumes', wide: 1, cell: volumeCounts },
    { name: 'Plugins', wide: 1, cell: pluginsHealth },
    {
      name: 'Datacenter',
      wide: 2,
      right: true,
      cell: (node) => [node.Datacenter, node.NodePool !== 'default' && h('small', {}, `pool ${node.NodePool}`)],
    },
  ],
  empty: [
    'No nodes yet',
    'Each machine that mounts volumes is a node: see ',
    h('code', {}, 'volstore setup node --help'),
    '.',
  ],
})

/** @type {import('../showing.js').Page} */
export const node = { title: 'Node', load, draw }

/** @typedef {{found: Node, host: HostStatus | undefined, held: Found | undefined, denied: Record<string, string>,
 *   local?: FirstRows, parts: {error?: Error}[], device?: import('../answers.js').FenceDeviceView,
 *   fences?: FirstRows, replicated: import('../answers.js').CopiesView[]}} Data
 *   `local`: its host volumes. */

const WRITE = 'node:write'

/** @param {import('../address.js').Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load(at, signal) {
  const id = at.path[1] ?? ''
  const [found, held, local, device, fences, replicated, denied] = await Promise.all([
    get(`node/${segment(id)}`, {}, signal),
    attempt(get('volumes/find', { node_id: id, namespace: '*', per_page: 200 }, signal)),
    attempt(firstRows('volumes', { type: 'host', node_id: id, namespace: '*' }, 200, at, signal)),
    attempt(get(`node/${segment(id)}/fence-device`, {}, signal)),
    attempt(firstRows('fences', { filter: `NodeID == ${JSON.stringify(id)}`, reverse: true }, 5, at, signal)),
    attempt(get('volumes/copies', { node_id: id, namespace: '*' }, signal)),
    denials([WRITE]),
  ])
  const host = await attempt(get(`node/${segment(id)}/volumes`, {}, signal))
  return {
    found,
    held: held.value,
    host: host.value,
    parts: [held, host, local, device, fences, replicated],
    denied,
    local: local.value,
    replicated: replicated.value ?? [],
    device: device.value,
    fences: fences.value,
  }
}

/** @param {Data} data @param {import('../address.js').Address} at */
function draw({ found, host, held, denied, local, device, fences, replicated, parts }, at) {
  const instances = [found.CSIControllerPlugins, found.CSINodePlugins].flatMap((all) => Object.entries(all))
  // Of a plugin's two instances, an unhealthy one is shown.
  const plugins = [...new Map([...instances, ...instances.filter(([, seen]) => !seen.Healthy)])]
  const health = Object.fromEntries(plugins.map(([id, seen]) => [id, seen.Healthy]))
  const state = nodeState(found, { Fenced: host?.Fenced ?? false, Plugins: health })
  return [
    h('a', { class: 'up', href: to(['nodes']) }, icon('back'), 'Nodes'),
    head(found.Name || short(found.ID), stateOf(state), nodeActions(found, host, denied[WRITE] ?? '')),
    brokenPart(parts),
    host?.Fenced && host.Reason && h('ul', { class: 'problems' }, h('li', {}, icon('bad'), `Fenced: ${host.Reason}`)),
    h(
      'div',
      { class: 'sides' },
      h(
        'div',
        {},
        section(
          'Volumes',
          host ? attachments(host, found.Status === 'down' && !host.Fenced, replicated) : volumes(held, found.ID),
        ),
        copiesOnNode(replicated, found.ID),
        hostVolumesCard(local?.rows ?? [], showAll(local, at)),
        host && [unexpected(host), pending(host.Operations, { [found.ID]: found.Name })],
        fenceList(fences, at),
      ),
      h(
        'div',
        {},
        section(
          'Details',
          facts([
            ['ID', h('code', {}, found.ID)],
            ['State since', found.StatusUpdatedAt && ago(found.StatusUpdatedAt * 1e9)],
            ['Heartbeats', found.Status === 'down' ? 'none since then' : 'none is overdue'],
            ['Datacenter', found.Datacenter],
            ['Pool', found.NodePool],
            ['Class', found.NodeClass],
            ['Mounts by', host ? 'volstore’s node agent' : 'whoever reports it'],
            ['Fence device', device && [h('code', { class: 'line' }, device.Program), stateOf(deviceState(device))]],
          ]),
        ),
        plugins.length > 0 &&
          section(
            'Plugins',
            h(
              'ul',
              { class: 'claims' },
              plugins.map(([id, seen]) =>
                h('li', { key: id }, h('a', { href: to(['plugins', id]) }, id), stateOf(instanceState(seen, found))),
              ),
            ),
          ),
      ),
    ),
  ]
}

/** @param {Found | undefined} held @param {string} id The node's. */
function volumes(held, id) {
  if (!held) return nothing('Not known', 'Its volumes couldn’t be listed.')
  if (!held.Total) return nothing('Nothing', 'No volume is claimed on this node.')
  return [
    h(
      'ul',
      { class: 'rows' },
      held.Volumes.map((volume) =>
        h(
          'li',
          { key: `${volume.Namespace}/${volume.ID}` },
          h('a', { href: volumeAddress(volume) }, volume.ID),
          h('span', { class: 'none' }, volume.Namespace),
          h('span', {}, used(...usersOf(volume))),
        ),
      ),
    ),
    held.Total > held.Volumes.length &&
      rest(
        `Only ${held.Volumes.length} of ${held.Total} are shown.`,
        'All its volumes',
        to(['volumes'], { node_id: id }),
      ),
  ]
}

/**
 * Every mount with its step, as the node agent last reported it. `isDown`: the node is down and isn't fenced, so
 * that report is outdated.
 * @param {HostStatus} host @param {boolean} isDown @param {Data['replicated']} replicated
 */
function attachments({ Attachments: attached }, isDown, replicated) {
  /** @type {(disk: string) => import('../words.js').State} */
  const outdated = (disk) =>
    replicated.some((volume) => volume.ExternalID === disk)
      ? { tone: 'bad', word: 'Unknown', why: 'its page says how it can move' }
      : { tone: 'bad', word: 'Stuck', why: 'until the host is back or fenced' }
  if (!attached.length) return nothing('Nothing', 'No volume is mounted here, or waits to be mounted.')
  return h(
    'ul',
    { class: 'claims' },
    attached.flatMap((attachment) =>
      attachment.Claims.map((claim) =>
        h(
          'li',
          { key: `${claim.AllocationID} ${claim.VolumeID}` },
          h(
            'div',
            {},
            h('a', { href: volumeAddress({ Namespace: claim.Namespace, ID: claim.VolumeID }) }, claim.VolumeID),
            h('small', { class: 'line' }, claim.Path || attachment.ExternalID),
          ),
          stateOf(
            isDown
              ? outdated(attachment.ExternalID)
              : mountState(claim.State || attachment.State, claim.Released, claim.Error || attachment.Error),
          ),
        ),
      ),
    ),
  )
}

/** @param {HostStatus} host */
const unexpected = ({ Unexpected: found }) =>
  found.length > 0 &&
  section(
    'Unknown mounts',
    h(
      'ul',
      { class: 'claims' },
      found.map((mount) =>
        h(
          'li',
          { key: mount.Path },
          h('code', {}, mount.Path),
          h('small', {}, `${mount.PluginID} ${mount.ExternalID}`),
        ),
      ),
    ),
  )

/**
 * The steps of a mount and of an attachment, which the API names in CSI's words.
 * @type {Record<string, string>}
 */
const STEPS = {
  attaching: 'Attaching its disk',
  attached: 'Waiting to be mounted',
  waiting: 'Waiting to be mounted',
  publishing: 'Mounting',
  published: 'Mounted',
  unpublishing: 'Unmounting',
  leaving: 'Unmounting',
  detaching: 'Detaching its disk',
}

/** @param {string} step @param {boolean} released @param {string} error @returns {import('../words.js').State} */
export const mountState = (step, released, error) => ({
  tone: error ? 'bad' : released ? 'wait' : step === 'published' ? 'ok' : 'wait',
  word: released && step !== 'detaching' ? 'Unmounting' : (STEPS[step] ?? step),
  why: error,
})

/** @param {Node} found @param {HostStatus | undefined} host @param {string} why */
function nodeActions(found, host, why) {
  const path = `node/${segment(found.ID)}`
  const name = found.Name || short(found.ID)
  return [
    linkButton('Its volumes', to(['volumes'], { node_id: found.ID }), 'volumes'),
    isClosed(found)
      ? action('End the drain', why, () =>
          confirm({
            title: `Let ${name} have volumes again?`,
            consequence: ['Its drain ends, and it may be given volumes from now on.'],
            does: 'End it',
            danger: false,
            about: same(found),
            act: (_, write) => write(`${path}/drain`, { method: 'DELETE' }),
          }),
        )
      : action('Drain', why, () =>
          confirm({
            title: `Drain ${name}?`,
            consequence: [
              'It takes no volume any more, and gives up those that it has: what runs there loses its disks.',
              'Move the workloads first. Nothing is deleted.',
            ],
            does: 'Drain it',
            typed: name,
            about: same(found),
            act: (_, write) => write(`${path}/drain`, { method: 'PUT', body: { DrainSpec: { Deadline: 0 } } }),
          }),
        ),
    host && !host.Fenced && action('Fence', unlessManagement(), () => fence(found, name)),
    host?.Fenced &&
      action('End the fence', unlessManagement(), () =>
        confirm({
          title: `End the fence of ${name}?`,
          consequence: ['It may have volumes again. Its node agent first gives up what was taken from it.'],
          does: 'End it',
          danger: false,
          about: same(found),
          act: (_, write) => write(`${path}/fence`, { method: 'DELETE' }),
        }),
      ),
  ]
}

/** @param {{ID: string, Status: string, CreateIndex?: number}} node As the page shows it. @param {string} name */
export function fence(node, name) {
  const path = `node/${segment(node.ID)}`
  confirm({
    title: `Is ${name} off for good?`,
    consequence: [
      'Fencing says so to the cluster, and others may have its volumes at once.',
      h('b', {}, 'The host must be off, or be reset before it reaches the storage again.'),
      'If it was only cut off, paused or suspended, its kernel sends its waiting writes as soon as it can, ' +
        'and that destroys the next host’s data.',
    ],
    options: [
      {
        name: 'force',
        label: 'Force it',
        skips: 'Skips the check that its node agent is neither heard nor merely stopped.',
      },
    ],
    does: 'It is off: fence it',
    typed: name,
    // The person has judged a node that was down, so its return refuses the fence, even with force.
    about: { CreateIndex: node.CreateIndex, Status: node.Status === 'down' ? 'down' : undefined },
    act: ({ force }, write) =>
      write(`${path}/fence`, { method: 'PUT', body: { Reason: 'said on the console', Force: force } }),
  })
}
