/** Which host volumes are there, and on which nodes? */

import { hostVolumeAddress, to } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { listing } from '../parts/listing.js'
import {
  copying,
  dash,
  facts,
  head,
  modes,
  namespaceTag,
  nodeLink,
  nothing,
  section,
  settings,
  stateOf,
} from '../parts/pieces.js'
import { ago } from '../parts/time_ago.js'
import { allocationsOf, bytes, capital, counted, requestedSize, short } from '../words.js'

/** @typedef {import('../answers.js').HostVolumeView & {NodeName?: string}} HostVolume */

/** @param {HostVolume} row @returns {import('../words.js').State} */
const hostVolumeState = ({ State: state, Error: why }) => ({
  tone: why || state === 'unavailable' ? 'bad' : state === 'ready' ? 'ok' : 'wait',
  word: capital(state),
  why,
})

/** The rows with the names of their nodes, if the token may read those. @param {HostVolume[]} rows @param {AbortSignal} signal */
async function withNodeNames(rows, signal) {
  const ids = [...new Set(rows.map((row) => row.NodeID))]
  const filter = `ID matches ${JSON.stringify(`^(${ids.map((id) => id.slice(0, 8).replace(/\W/g, '.')).join('|')})`)}`
  /** @type {import('../answers.js').NodeItem[]} */
  const nodes = (ids.length > 0 && (await attempt(get('nodes', { filter }, signal))).value) || []
  const names = new Map(nodes.map((node) => [node.ID, node.Name]))
  return rows.map((row) => ({ ...row, NodeName: names.get(row.NodeID) }))
}

/** @param {HostVolume} row */
const capacity = (row) => (row.CapacityBytes ? bytes(row.CapacityBytes) : dash())

export const hostVolumes = listing({
  title: 'Host volumes',
  path: 'host-volumes',
  from: 'volumes',
  query: { type: 'host', namespace: '*' },
  search: ['Name', 'ID', 'NodeID'],
  exact: { node_id: 'Node' },
  completed: withNodeNames,
  key: (/** @type {HostVolume} */ row) => row.ID,
  answer: (rows) => `${counted(rows.length, 'host volume')}. Each stays on its node.`,
  columns: [
    {
      name: 'Host volume',
      cell: (row) => [
        h('a', { class: 'id', href: hostVolumeAddress(row) }, row.Name),
        h('small', {}, namespaceTag(row.Namespace), h('code', {}, short(row.ID))),
      ],
    },
    { name: 'State', cell: (row) => stateOf(hostVolumeState(row)) },
    { name: 'Node', wide: 1, cell: (row) => nodeLink(row.NodeID, row.NodeName) },
    { name: 'Plugin', wide: 2, cell: (row) => row.PluginID },
    { name: 'Capacity', wide: 1, right: true, cell: capacity },
  ],
  empty: [
    'No host volumes yet',
    'A host volume is a directory on one node. ',
    h('code', {}, 'volstore volume init --type=host'),
    ' writes an example of its file.',
  ],
})

/** Those of one node. @param {HostVolume[]} rows @param {import('../dom.js').Child} rest Leads to further ones. */
export const hostVolumesCard = (rows, rest) =>
  rows.length > 0 &&
  section(
    'Host volumes',
    h(
      'ul',
      { class: 'rows' },
      rows.map((row) =>
        h(
          'li',
          { key: row.ID },
          h('a', { href: hostVolumeAddress(row) }, row.Name),
          stateOf(hostVolumeState(row)),
          h('span', {}, capacity(row)),
        ),
      ),
    ),
    rest,
  )

/** @type {import('../showing.js').Page} */
export const hostVolume = { title: 'Host volume', load, draw }

/** @param {import('../address.js').Address} at @param {AbortSignal} signal @returns {Promise<HostVolume>} */
async function load({ path }, signal) {
  const found = await get(`volume/host/${segment(path[1] ?? '')}`, { namespace: '*' }, signal)
  return { ...found, NodeName: (await attempt(get(`node/${segment(found.NodeID)}`, {}, signal))).value?.Name }
}

/** @param {HostVolume} found */
function draw(found) {
  const users = allocationsOf(found).map((allocation) =>
    h(
      'li',
      { key: allocation.ID },
      h('a', { href: to(['allocations', allocation.ID]) }, allocation.JobID || short(allocation.ID)),
      h('code', {}, short(allocation.ID)),
      h('span', {}, allocation.ClientStatus),
    ),
  )
  return [
    h('a', { class: 'up', href: to(['host-volumes']) }, icon('back'), 'Host volumes'),
    head(found.Name, stateOf(hostVolumeState(found))),
    h(
      'div',
      { class: 'sides' },
      section(
        'Details',
        facts([
          ['ID', [h('code', {}, found.ID), copying(found.ID, 'the ID')]],
          ['Namespace', found.Namespace],
          ['Node', nodeLink(found.NodeID, found.NodeName)],
          ['Path', found.HostPath && [h('code', {}, found.HostPath), copying(found.HostPath, 'the path')]],
          ['Plugin', found.PluginID],
          ['Capacity', found.CapacityBytes && bytes(found.CapacityBytes)],
          ['Requested size', requestedSize(found.RequestedCapacityMinBytes ?? 0, found.RequestedCapacityMaxBytes ?? 0)],
          ['Access modes', modes(found.RequestedCapabilities)],
          ['Created', ago(found.CreateTime)],
        ]),
      ),
      h(
        'div',
        {},
        section(
          'Allocations',
          users.length ? h('ul', { class: 'rows' }, users) : nothing('None', 'Nothing uses it now.'),
        ),
        settings('Parameters', found.Parameters),
      ),
    ),
  ]
}
