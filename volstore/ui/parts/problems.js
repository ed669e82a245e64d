/** The server's list of problems, with links to what each is about. The console judges nothing itself. */

import { to } from '../address.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { capital } from '../words.js'

/** @typedef {import('../answers.js').Problem} Problem */

/** @param {Problem[]} problems */
export const problemList = (problems) => problems.length > 0 && h('ul', { class: 'problems' }, problems.map(item))

/** @param {Problem} problem */
function item({ Text: text, Kind: kind, NodeID: node, PluginID: plugin, Namespace: namespace, VolumeID: volume }) {
  const link = (/** @type {string} */ href, /** @type {string} */ label) => h('a', { href }, label)
  const links = [
    volume ? link(to(['volumes', namespace ?? '', volume]), volume) : plugin && link(to(['plugins', plugin]), plugin),
    node && link(to(['nodes', node]), 'The node'),
    kind === 'plugin-unhealthy' && link(to(['volumes'], { plugin_id: plugin ?? '' }), 'Its volumes'),
    (kind === 'storage-leaked' || kind === 'operation-fails') && link(to(['operations']), 'Operations'),
    /^(failover|fence)-/.test(kind ?? '') && link(to(['failover']), 'Failover'),
  ].filter(Boolean)
  const sentence = h('span', {}, capital(text))
  return h('li', {}, icon('bad'), h('p', {}, sentence, links.length > 0 && h('small', {}, links)))
}
