/** Which plugins mount volumes, and where don't they? */

import { to } from '../address.js'
import { get, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { listing } from '../parts/listing.js'
import { dash, dotted, facts, head, linkButton, nodeLink, section, stateOf } from '../parts/pieces.js'
import { paged, table } from '../parts/table.js'
import { counted, instanceState, pluginHealth, whyNot } from '../words.js'

/** @typedef {import('../answers.js').PluginView} Plugin */
/** @typedef {import('../answers.js').PluginItem} PluginItem */
/** @typedef {import('../answers.js').FingerprintView} Instance */
/** @typedef {import('../answers.js').NodeItem} NodeItem */

/** @param {PluginItem} plugin @returns {import('../words.js').State} */
export function pluginState(plugin) {
  const why = whyNot(pluginHealth(plugin))
  if (why) return { tone: 'bad', word: 'Unhealthy', why }
  if (plugin.OnlyListed) return { tone: 'ok', word: 'Registered', why: 'other programs mount its volumes' }
  const sick = plugin.NodesExpected - plugin.NodesHealthy + plugin.ControllersExpected - plugin.ControllersHealthy
  return sick
    ? { tone: 'warn', word: 'Degraded', why: `${counted(sick, 'instance')} unhealthy` }
    : { tone: 'ok', word: 'Healthy' }
}

const ratio = (/** @type {number} */ healthy, /** @type {number} */ expected) =>
  expected ? `${healthy} of ${expected}` : dash()

export const plugins = listing({
  title: 'Plugins',
  path: 'plugins',
  query: { type: 'csi' },
  search: ['ID', 'Provider'],
  key: (/** @type {PluginItem} */ plugin) => plugin.ID,
  answer: (rows) => {
    const down = rows.filter((row) => whyNot(pluginHealth(row))).length
    return `${counted(rows.length, 'plugin')}${down ? `, ${down} of them can’t mount anything` : ''}.`
  },
  columns: [
    {
      name: 'Plugin',
      cell: (plugin) => [
        h('a', { class: 'id', href: to(['plugins', plugin.ID]) }, dotted(plugin.ID)),
        h('small', {}, plugin.Provider),
      ],
    },
    { name: 'State', cell: (plugin) => stateOf(pluginState(plugin)) },
    {
      name: 'Nodes',
      ofHosts: true,
      right: true,
      wide: 1,
      cell: (plugin) => ratio(plugin.NodesHealthy, plugin.NodesExpected),
    },
    {
      name: 'Controllers',
      ofHosts: true,
      right: true,
      wide: 1,
      cell: (plugin) => ratio(plugin.ControllersHealthy, plugin.ControllersExpected),
    },
  ],
  empty: [
    'No plugins yet',
    'Each volume names a plugin. Unless a node reports that plugin, see ',
    h('code', {}, 'volstore plugin register --help'),
    '.',
  ],
})

/** @type {import('../showing.js').Page} */
export const plugin = { title: ({ path }) => path[1] ?? '', load, draw }

const PAGE = 50

/** @typedef {{node: string, kind: string, instance: Instance}} Placed */

/** @param {import('../address.js').Address} at @param {AbortSignal} signal */
async function load({ path }, signal) {
  const [found, nodes] = await Promise.all([
    get(`plugin/csi/${segment(path[1] ?? '')}`, {}, signal),
    get('nodes', { per_page: 1000 }, signal).catch(() => []),
  ])
  return { found, nodes: new Map(nodes.map((/** @type {NodeItem} */ node) => [node.ID, node])) }
}

/** @param {{found: Plugin, nodes: Map<string, NodeItem>}} data @param {import('../address.js').Address} at */
function draw({ found, nodes }, at) {
  /** @type {Placed[]} */
  const all = [
    ...Object.entries(found.Controllers).map(([node, instance]) => ({ node, kind: 'controller', instance })),
    ...Object.entries(found.Nodes).map(([node, instance]) => ({ node, kind: 'node', instance })),
  ]
  // Problems come first.
  all.sort((first, other) => Number(first.instance.Healthy) - Number(other.instance.Healthy))
  const { rows, links } = paged(all, PAGE, at)
  return [
    h('a', { class: 'up', href: to(['plugins']) }, icon('back'), 'Plugins'),
    head(
      found.ID,
      stateOf(pluginState(found)),
      linkButton('Its volumes', to(['volumes'], { plugin_id: found.ID }), 'volumes'),
    ),
    !found.OnlyListed &&
      section(
        'Details',
        facts([
          ['Provider', found.Provider],
          ['Version', found.Version],
          ['Controller', found.ControllerRequired ? 'has one' : 'not needed'],
        ]),
      ),
    all.length > 0 &&
      table({
        label: 'Instances',
        rows,
        key: ({ node, kind }) => `${kind} ${node}`,
        columns: [
          {
            name: 'Node',
            cell: ({ node }) => nodeLink(node, nodes.get(node)?.Name),
          },
          {
            name: 'State',
            cell: ({ node, instance }) => stateOf(instanceState(instance, nodes.get(node))),
          },
          { name: 'Role', wide: 1, cell: ({ kind }) => kind },
          { name: 'Version', wide: 1, cell: ({ instance }) => instance.ProviderVersion },
        ],
      }),
    links,
  ]
}
