/** Which attaches and detaches haven't succeeded yet, and why? */

import { to } from '../address.js'
import { ask, get, segment } from '../api.js'
import { h } from '../dom.js'
import { action, confirm } from '../parts/action.js'
import { head, nothing, section, stateOf } from '../parts/pieces.js'
import { unlessManagement } from '../rights.js'
import { counted, short } from '../words.js'

/** @typedef {import('../answers.js').Operation} Operation */

/** @type {import('../shell.js').Page} */
export const operations = { title: 'Operations', load: (_, signal) => get('operations', {}, signal), draw }

/** @param {{Operations: Operation[], NodeNames: Record<string, string>, Total: number}} found */
function draw({ Operations: calls, NodeNames: names, Total: total }) {
  const which = total > calls.length ? `The ${calls.length} that failed most are shown.` : 'Failing ones come first.'
  return [
    head('Operations', total > 0 && `${counted(total, 'operation')} under way. ${which}`),
    pending(calls, names) || nothing('Nothing is under way', 'An attach or a detach shows here until it succeeds.'),
  ]
}

/** @param {Operation[]} calls @param {Record<string, string>} [names] Of nodes. */
export function pending(calls, names = {}) {
  const rows = calls.map((call) => row(call, names[call.NodeID] || short(call.NodeID)))
  return rows.length > 0 && section('Calls to plugins’ controllers', h('ul', { class: 'claims calls' }, rows))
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
      detaches ? 'Detach ' : 'Attach ',
      disk ? h('a', { href: to(['volumes'], { search: disk }) }, disk) : 'a disk',
      detaches ? ' from ' : ' to ',
      h('a', { href: to(['nodes', call.NodeID]) }, node),
      h('small', { class: 'line' }, `${call.ID}, ${call.PluginID}`),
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
          act: () => ask(`operation/${segment(call.ID)}`, { method: 'DELETE' }),
        }),
      ),
  )
}
