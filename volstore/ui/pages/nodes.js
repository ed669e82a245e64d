/** Which nodes are there, and what runs on them? */

import { to, volumeAddress } from '../address.js'
import { ask, attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { action, confirm } from '../parts/action.js'
import { listing } from '../parts/listing.js'
import { dotted, facts, head, linkButton, nothing, section, stateOf } from '../parts/pieces.js'
import { ago } from '../parts/time_ago.js'
import { denials, unlessManagement } from '../rights.js'
import { counted, instanceState, short, used } from '../words.js'
import { pending } from './operations.js'

/** @typedef {import('../answers.js').NodeItem} NodeItem */
/** @typedef {import('../answers.js').Node} Node */
/** @typedef {import('../answers.js').HostStatus} HostStatus */
/** @typedef {import('../answers.js').Found} Found */

/** @param {NodeItem} node @returns {import('../words.js').State} */
function nodeState(node) {
  if (node.Status === 'down') return { tone: 'bad', word: 'Down', why: 'no heartbeat; it keeps its volumes' }
  if (node.Drain) return { tone: 'wait', word: 'Drains', why: 'gives up its volumes' }
  if (node.SchedulingEligibility === 'ineligible') return { tone: 'warn', word: 'Closed', why: 'takes nothing new' }
  return node.Status === 'ready' ? { tone: 'ok', word: 'Ready' } : { tone: 'wait', word: node.Status }
}

export const nodes = listing({
  title: 'Nodes',
  path: 'nodes',
  search: ['Name', 'ID', 'Datacenter'],
  states: {
    Ready: 'Status == "ready"',
    Down: 'Status == "down"',
    'Drained or closed': '(Drain == true or SchedulingEligibility == "ineligible")',
  },
  key: (/** @type {NodeItem} */ node) => node.ID,
  answer: (rows, more) => {
    const down = rows.filter((one) => one.Status === 'down').length
    return `${counted(rows.length, 'node')}${more ? ' on this page' : ''}, ${down || 'none'} of them down.`
  },
  columns: [
    {
      name: 'Node',
      cell: (node) => [
        h('a', { href: to(['nodes', node.ID]) }, dotted(node.Name || short(node.ID))),
        h('small', {}, h('code', {}, short(node.ID))),
      ],
    },
    { name: 'State', cell: (node) => stateOf(nodeState(node)) },
    { name: 'Datacenter', wide: 1, cell: (node) => node.Datacenter },
    { name: 'Pool', wide: 1, cell: (node) => node.NodePool },
  ],
  empty: ['No nodes yet', 'Start ', h('code', {}, 'volstore node run'), ' on each machine that mounts volumes.'],
})

/** @type {import('../shell.js').Page} */
export const node = { title: 'Node', load, draw }

/** @typedef {{found: Node, host: HostStatus | undefined, held: Found | undefined, denied: Record<string, string>}} Data */

const WRITE = 'node:write'

/** @param {import('../address.js').Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load({ path }, signal) {
  const id = path[1] ?? ''
  const [found, held, denied] = await Promise.all([
    get(`node/${segment(id)}`, {}, signal),
    attempt(get('volumes/find', { node_id: id, namespace: '*', per_page: 200 }, signal)),
    denials([WRITE]),
  ])
  const host = (await attempt(get(`node/${segment(id)}/volumes`, {}, signal))).value
  return { found, held: held.value, host, denied }
}

/** @param {Data} data */
function draw({ found, host, held, denied }) {
  const plugins = Object.entries(found.CSINodePlugins)
  return [
    h('a', { class: 'up', href: to(['nodes']) }, icon('back'), 'Nodes'),
    head(found.Name || short(found.ID), stateOf(nodeState(found)), nodeActions(found, host, denied[WRITE] ?? '')),
    host?.Fenced &&
      h(
        'ul',
        { class: 'problems' },
        h('li', {}, icon('bad'), `Fenced: its volumes are free for others. ${host.Reason}`),
      ),
    h(
      'div',
      { class: 'sides' },
      h(
        'div',
        {},
        section('What it has', host ? attachments(host) : volumes(held)),
        host && [unexpected(host), pending(host.Operations, { [found.ID]: found.Name })],
      ),
      h(
        'div',
        {},
        section(
          'What it is',
          facts([
            ['ID', h('code', {}, found.ID)],
            ['State since', found.StatusUpdatedAt && ago(found.StatusUpdatedAt * 1e9)],
            ['Heartbeats', found.Status === 'down' ? 'none since then' : 'none is overdue'],
            ['Datacenter', found.Datacenter],
            ['Pool', found.NodePool],
            ['Class', found.NodeClass],
            ['Volumes by', host ? 'volstore’s node agent' : 'whoever reports it'],
          ]),
        ),
        plugins.length > 0 &&
          section(
            'Plugins',
            h(
              'ul',
              { class: 'claims' },
              plugins.map(([id, seen]) =>
                h(
                  'li',
                  { key: id },
                  h('a', { href: to(['plugins', id]) }, id),
                  stateOf(instanceState(seen, found.Status === 'down')),
                ),
              ),
            ),
          ),
      ),
    ),
  ]
}

/** @param {Found | undefined} held */
function volumes(held) {
  if (!held) return nothing('Not known', 'Its volumes couldn’t be listed with your token.')
  if (!held.Total) return nothing('Nothing', 'No volume is claimed on this node.')
  return [
    h(
      'ul',
      { class: 'rows' },
      held.Volumes.map((one) =>
        h(
          'li',
          { key: `${one.Namespace}/${one.ID}` },
          h('a', { href: volumeAddress(one) }, one.ID),
          h('span', { class: 'none' }, one.Namespace),
          h('span', {}, used(one.Readers, one.Writers)),
        ),
      ),
    ),
    held.Total > held.Volumes.length && h('p', { class: 'none' }, `and ${held.Total - held.Volumes.length} more`),
  ]
}

/** Every mount with its step, as the node's agent reported it last. @param {HostStatus} host */
function attachments({ Attachments: attached }) {
  if (!attached.length) return nothing('Nothing', 'No volume is mounted here, and none is to be.')
  return h(
    'ul',
    { class: 'claims' },
    attached.flatMap((one) =>
      one.Claims.map((claim) =>
        h(
          'li',
          { key: `${claim.AllocationID} ${claim.VolumeID}` },
          h(
            'div',
            {},
            h('a', { href: volumeAddress({ Namespace: claim.Namespace, ID: claim.VolumeID }) }, claim.VolumeID),
            h('small', { class: 'line' }, claim.Path || one.ExternalID),
          ),
          stateOf(mountState(claim.State || one.State, claim.Released, claim.Error || one.Error)),
        ),
      ),
    ),
  )
}

/** @param {HostStatus} host */
const unexpected = ({ Unexpected: found }) =>
  found.length > 0 &&
  section(
    'Mounted there, and known to nobody here',
    h(
      'ul',
      { class: 'claims' },
      found.map((one) =>
        h('li', { key: one.Path }, h('code', {}, one.Path), h('small', {}, `${one.PluginID} ${one.ExternalID}`)),
      ),
    ),
  )

/** @param {string} step @param {boolean} released @param {string} error @returns {import('../words.js').State} */
export const mountState = (step, released, error) => ({
  tone: error ? 'bad' : released ? 'wait' : step === 'published' ? 'ok' : 'wait',
  word: released ? `Unmounts: ${step}` : step,
  why: error,
})

/** @param {Node} found @param {HostStatus | undefined} host @param {string} why */
function nodeActions(found, host, why) {
  const path = `node/${segment(found.ID)}`
  const name = found.Name || short(found.ID)
  const closed = found.Drain || found.SchedulingEligibility === 'ineligible'
  return [
    linkButton('Its volumes', to(['volumes'], { node_id: found.ID }), 'volumes'),
    closed
      ? action('Open again', why, () =>
          confirm({
            title: `Let ${name} have volumes again?`,
            consequence: ['Its drain ends, and it may be given volumes from now on.'],
            does: 'Open it',
            danger: false,
            act: () => ask(`${path}/drain`, { method: 'DELETE' }),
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
            act: () => ask(`${path}/drain`, { method: 'PUT', body: { DrainSpec: { Deadline: 0 } } }),
          }),
        ),
    host && !host.Fenced && action('Fence', unlessManagement(), () => fence(path, name)),
    host?.Fenced &&
      action('End the fence', unlessManagement(), () =>
        confirm({
          title: `End the fence of ${name}?`,
          consequence: ['It may have volumes again. Its node agent first gives up what was taken from it.'],
          does: 'End it',
          danger: false,
          act: () => ask(`${path}/fence`, { method: 'DELETE' }),
        }),
      ),
  ]
}

/** @param {string} path @param {string} name */
function fence(path, name) {
  confirm({
    title: `Is ${name} off for good?`,
    consequence: [
      'Fencing says so to the cluster, and others may have its volumes at once.',
      h('b', {}, 'If it is not off, two nodes write to one disk, and destroy what is on it.'),
    ],
    options: [{ name: 'force', label: 'Force it', skips: 'Skips the check that nothing was heard from it lately.' }],
    does: 'It is off: fence it',
    typed: name,
    act: ({ force }) => ask(`${path}/fence`, { method: 'PUT', body: { Reason: 'said on the console', Force: force } }),
  })
}
