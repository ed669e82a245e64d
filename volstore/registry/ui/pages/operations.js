/** What are the plugins doing, at which step, and what went wrong? */

import { to, volumeAddress } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { action, confirm } from '../parts/action.js'
import { firstRows, showAll } from '../parts/listing.js'
import { brokenPart, head, namespaceTag, nodeLink, nothing, rest, section, stateOf, withCode } from '../parts/pieces.js'
import { ago } from '../parts/time_ago.js'
import { unlessManagement, withDenials } from '../rights.js'
import { capital, counted, short } from '../words.js'

/** @typedef {import('../answers.js').CallStatusView} Operation */
/** @typedef {import('../answers.js').OperationView} VolumeOperation */
/** @typedef {VolumeOperation & {denied: string}} Row `denied`: why the token may not cancel it. */
/** @typedef {import('../address.js').Address} Address */
/** @typedef {import('../parts/listing.js').FirstRows} FirstRows */
/** @typedef {{leaked?: FirstRows, running?: FirstRows, ended?: FirstRows, parts: {error?: Error}[],
 *   calls?: {Operations: Operation[], NodeNames: Record<string, string>, Total: number}}} Data */

const MOST = 100
const LATEST = 20
/** Of those that have ended. */

/** @type {import('../showing.js').Page} */
export const operations = { title: 'Operations', load, draw }

/** @param {Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load(at, signal) {
  /** @param {string[]} states @param {number} most @returns {Promise<FirstRows>} */
  async function inStates(states, most, reverse = false) {
    const filter = states.map((state) => `State == "${state}"`).join(' or ')
    const { rows, more } = await firstRows('volumes/operations', { namespace: '*', filter, reverse }, most, at, signal)
    return { rows: await withDenials(rows), more }
  }
  const [calls, leaked, running, ended] = await Promise.all([
    attempt(get('operations', {}, signal)),
    attempt(inStates(['leaked'], MOST)),
    attempt(inStates(['queued', 'assigned'], MOST)),
    attempt(inStates(['done', 'failed', 'cancelled'], LATEST, true)),
  ])
  if (calls.error && running.error) throw calls.error
  const parts = [calls, leaked, running, ended]
  return { calls: calls.value, leaked: leaked.value, running: running.value, ended: ended.value, parts }
}

/** @param {Data} data @param {Address} at */
function draw({ calls, leaked, running, ended, parts }, at) {
  const total = (calls?.Total ?? 0) + (running?.rows.length ?? 0)
  const atLeast = (/** @type {FirstRows | undefined} */ first) => (first?.more ? 'More than ' : '')
  const summary = [
    total > 0 && `${atLeast(running)}${counted(total, 'operation')} under way.`,
    leaked?.rows[0] && `${atLeast(leaked)}${counted(leaked.rows.length, 'operation')} left storage behind.`,
  ]
  /** @param {string} title @param {FirstRows} [first] */
  const list = (title, first) => operationList(title, first?.rows ?? [], showAll(first, at))
  const broken = brokenPart(parts)
  return [
    head('Operations', summary.filter(Boolean).join(' ')),
    broken,
    list('Leaked', leaked),
    list('Under way', running),
    calls && pending(calls.Operations, calls.NodeNames),
    calls &&
      calls.Total > calls.Operations.length &&
      rest(
        `Only ${calls.Operations.length} of ${calls.Total} are shown. Each node’s page has its own.`,
        'All nodes',
        to(['nodes']),
      ),
    !total &&
      !broken &&
      nothing('Nothing is under way', 'Creates, snapshots, deletes and attaches show here with their step.'),
    list('Ended in the last hour', ended),
  ]
}

/** Whether it runs, or somebody must look after what it left. @param {VolumeOperation} row */
export const isOpen = (row) => ['queued', 'assigned', 'leaked'].includes(row.State)

/** @param {string} title @param {Row[]} rows @param {import('../dom.js').Child} [more] Leads to further rows. */
export const operationList = (title, rows, more) =>
  rows.length > 0 && section(title, h('ul', { class: 'claims calls' }, rows.map(operation)), more)

/** @param {VolumeOperation} row @returns {import('../words.js').State} */
function operationState({ State: state, Step: step, Error: error, Attempt: attempt }) {
  if (state === 'done') return { tone: 'ok', word: 'Done' }
  if (state === 'cancelled') return { tone: 'idle', word: 'Cancelled' }
  if (state === 'failed' || state === 'leaked') return { tone: 'bad', word: capital(state), why: error }
  return { tone: error ? 'warn' : 'wait', word: capital(step), why: error && `attempt ${attempt}; so far: ${error}` }
}

/** @param {VolumeOperation} row */
function doing({ Kind: kind, Name: name }) {
  /** @type {Record<string, string>} */
  const words = {
    expand: 'Grow',
    snapshot: `Take snapshot ${name} of`,
    'delete-snapshot': `Delete snapshot ${name} of`,
    'clean-up': 'Clean up after',
    backup: 'Back up',
    'backup-restore': 'Restore a backup into',
    'backup-prune': 'Delete backups of',
    'backup-check': 'Check the backups of',
    'backup-setup': 'Read the backup target',
  }
  return words[kind] ?? capital(kind)
}

/** @param {Row} row */
function operation(row) {
  const leaked = row.State === 'leaked'
  const names = [row.ID, row.PluginID].filter(Boolean).join(', ')
  const volume = h('a', { href: volumeAddress({ Namespace: row.Namespace, ID: row.VolumeID }) }, row.VolumeID)
  return h(
    'li',
    { key: row.ID, class: leaked && 'leaked' },
    h(
      'p',
      {},
      `${doing(row)} `,
      row.VolumeID ? volume : row.PluginID && 'a disk',
      h('small', { class: 'line' }, namespaceTag(row.Namespace), `${names}, `, ago(row.CreateTime)),
    ),
    stateOf(operationState(row)),
    leaked
      ? action('Dismiss', unlessManagement(), () => dismiss(row))
      : isOpen(row) && action('Cancel', row.Kind === 'clean-up' ? unlessManagement() : row.denied, () => cancel(row)),
    row.Notes?.map((note) => h('p', { class: 'note' }, withCode(note))),
  )
}

/** @param {import('../parts/conditions.js').Write} write @param {{ID: string}} row */
const end = (write, row) => write(`operation/${segment(row.ID)}`, { method: 'DELETE' })

/** @param {VolumeOperation} row */
const cancel = (row) =>
  confirm({
    title: 'Cancel this operation?',
    consequence: [
      h('b', {}, `${doing(row)} ${row.VolumeID}`),
      row.Kind === 'clean-up'
        ? 'What it was to remove may stay at the provider.'
        : 'A call that has reached the plugin may still take effect. A half-made disk or snapshot is cleaned up.',
    ],
    does: 'Cancel the operation',
    leaves: 'Let it run',
    about: { Leaked: false },
    act: (_, write) => end(write, row),
  })

/** @param {VolumeOperation} row */
const dismiss = (row) =>
  confirm({
    title: 'Is the leaked storage removed?',
    consequence: [
      [
        'Plugin ',
        h('b', {}, row.PluginID),
        ' may still have ',
        h('b', {}, row.SnapshotID || row.ExternalID || row.CSIName),
        '.',
      ],
      'Remove it at the provider first: after this, nothing here names it.',
    ],
    does: 'Dismiss',
    typed: row.ID,
    about: { Leaked: true },
    act: (_, write) => end(write, row),
  })

/** @param {Operation[]} calls @param {Record<string, string>} [names] Of nodes. */
export function pending(calls, names = {}) {
  const rows = calls.map((call) => row(call, names[call.NodeID] || short(call.NodeID)))
  return rows.length > 0 && section('Attaches, detaches and fences', h('ul', { class: 'claims calls' }, rows))
}

/** @param {Operation} call @param {string} node */
function row(call, node) {
  const { ExternalID: disk, Error: error } = call
  const [detaches, waits] = [call.Kind === 'detach', call.State === 'queued']
  return h(
    'li',
    { key: call.ID },
    h(
      'p',
      {},
      call.Kind === 'fence'
        ? 'Power off '
        : [
            detaches ? 'Detach ' : 'Attach ',
            disk ? h('a', { href: to(['volumes'], { plugin_id: call.PluginID, external_id: disk }) }, disk) : 'a disk',
            detaches ? ' from ' : ' to ',
          ],
      nodeLink(call.NodeID, node),
      h('small', { class: 'line' }, [call.ID, call.PluginID].filter(Boolean).join(', ')),
    ),
    stateOf({
      tone: error ? 'bad' : 'wait',
      word: waits ? `Waits for attempt ${call.Attempt + 1}` : `Attempt ${call.Attempt} runs`,
      why: error,
    }),
    detaches &&
      action('Treat as done', unlessManagement(), () =>
        confirm({
          title: `Is the disk detached from ${node}?`,
          consequence: ['This skips the plugin, and other nodes may attach the disk. Look at its provider first.'],
          does: 'It is detached',
          typed: call.ID,
          about: { NodeID: call.NodeID },
          act: (_, write) => end(write, call),
        }),
      ),
  )
}
