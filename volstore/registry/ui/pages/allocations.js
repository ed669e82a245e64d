/** Which allocations run on which node, and which have ended? */

import { to, volumeAddress } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { listing } from '../parts/listing.js'
import { facts, head, namespaceTag, nodeLink, nothing, rest, section, stateOf } from '../parts/pieces.js'
import { capital, counted, short } from '../words.js'

/** @typedef {import('../answers.js').AllocationView} Allocation */
/** @typedef {import('../answers.js').FoundVolumesView} Found */

/** @param {Allocation} allocation @returns {import('../words.js').State} */
function allocationState({ ClientStatus: status, DesiredStatus: desired, ClientDescription: why }) {
  const word = capital(status)
  if (status === 'running')
    return desired === 'run' ? { tone: 'ok', word } : { tone: 'wait', word: 'Running', why: `is to ${desired}` }
  if (status === 'complete') return { tone: 'idle', word }
  return {
    tone: status === 'pending' ? 'wait' : 'bad',
    word: word || 'Unknown',
    why: status === 'lost' ? 'its node may still have its volumes' : (why ?? ''),
  }
}

export const allocations = listing({
  title: 'Allocations',
  path: 'allocations',
  query: { namespace: '*', reverse: true },
  search: ['ID', 'Name', 'JobID', 'NodeName'],
  states: Object.fromEntries(
    ['Pending', 'Running', 'Complete', 'Failed', 'Lost'].map((status) => [
      status,
      `ClientStatus == "${status.toLowerCase()}"`,
    ]),
  ),
  key: (/** @type {Allocation} */ row) => row.ID,
  answer: (rows) => `${counted(rows.length, 'allocation')}${rows.length > 1 ? ', the newest first' : ''}.`,
  columns: [
    {
      name: 'Allocation',
      cell: (row) => [
        h('a', { href: to(['allocations', row.ID]) }, row.JobID || row.Name || short(row.ID)),
        h('small', {}, namespaceTag(row.Namespace), h('code', {}, short(row.ID))),
      ],
    },
    { name: 'State', cell: (row) => stateOf(allocationState(row)) },
    { name: 'Node', wide: 1, cell: (row) => nodeLink(row.NodeID, row.NodeName) },
    { name: 'Group', wide: 1, cell: (row) => row.TaskGroup ?? '' },
  ],
  empty: [
    'No allocations yet',
    'A scheduler reports what it runs, and a node agent makes an allocation for each mount.',
  ],
})

/** @type {import('../showing.js').Page} */
export const allocation = { title: 'Allocation', load, draw }

/** @param {import('../address.js').Address} at @param {AbortSignal} signal */
async function load({ path }, signal) {
  const id = path[1] ?? ''
  const [found, held] = await Promise.all([
    get(`allocation/${segment(id)}`, {}, signal),
    attempt(get('volumes/find', { allocation_id: id, namespace: '*' }, signal)),
  ])
  return { found, held: held.value }
}

/** @param {{found: Allocation, held: Found | undefined}} data */
function draw({ found, held }) {
  return [
    h('a', { class: 'up', href: to(['allocations']) }, icon('back'), 'Allocations'),
    head(found.JobID || found.Name || short(found.ID), stateOf(allocationState(found))),
    h(
      'div',
      { class: 'sides' },
      h(
        'div',
        {},
        section(
          'Volumes',
          held?.Total
            ? h(
                'ul',
                { class: 'rows' },
                held.Volumes.map((volume) =>
                  h(
                    'li',
                    { key: `${volume.Namespace}/${volume.ID}` },
                    h('a', { href: volumeAddress(volume) }, volume.ID),
                    h('span', {}),
                    h('span', {}, volume.PluginID),
                  ),
                ),
              )
            : nothing('None', 'It has claimed nothing, or has released it.'),
          held &&
            held.Total > held.Volumes.length &&
            rest(
              `Only ${held.Volumes.length} of ${held.Total} are shown.`,
              'All its volumes',
              to(['volumes'], { allocation_id: found.ID }),
            ),
        ),
      ),
      h(
        'div',
        {},
        section(
          'Details',
          facts([
            ['ID', h('code', {}, found.ID)],
            ['Name', found.Name],
            ['Namespace', found.Namespace],
            ['Job', found.JobID],
            ['Group', found.TaskGroup],
            ['Node', nodeLink(found.NodeID, found.NodeName)],
          ]),
        ),
      ),
    ),
  ]
}
