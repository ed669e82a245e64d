/** Which snapshots are there: all of them, and those of one volume. */

import { to, volumeAddress } from '../address.js'
import { ask, attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { action } from '../parts/action.js'
import { listing } from '../parts/listing.js'
import { classLink, dash, namespaceTag, section, stateOf } from '../parts/pieces.js'
import { ago } from '../parts/time_ago.js'
import { withDenials } from '../rights.js'
import { bytes, counted, scheduleInWords } from '../words.js'
import { create, deleteSnapshot, revert } from './lifecycle_actions.js'
import { editSchedule } from './schedules.js'

/** @typedef {import('../answers.js').Snapshot & {denied: string}} Row `denied`: why the token may not use or delete it. */
/** @typedef {{rows: Row[], more: boolean, schedule?: import('../answers.js').Schedule}} OfVolume */

const LATEST = 5
/** The most that a volume's page shows. */

/** @param {Row} one @param {boolean} [reverts] Whether its volume can go back to it. */
function actions(one, reverts) {
  const why = one.denied || (one.IsReady ? '' : 'It isn’t ready yet.')
  return h(
    'div',
    { class: 'actions' },
    reverts && action('Revert', why, () => revert(one)),
    action('New volume', why, () => create({ snapshot: one })),
    action('Delete', one.denied, () => deleteSnapshot(one), 'careful'),
  )
}

/** @param {Row} one */
const source = ({ Namespace: namespace, SourceVolumeID: id }) =>
  h('a', { href: volumeAddress({ Namespace: namespace, ID: id }) }, id)

/** @param {Row} one */
const taken = (one) => [ago(one.CreateTime * 1e9), one.Scheduled && ', by schedule']

/** @param {Row} snapshot */
const marks = (snapshot) => [
  !snapshot.IsReady && stateOf({ tone: 'wait', word: 'Not ready' }),
  snapshot.SourceDeleted && stateOf({ tone: 'warn', word: 'Of a deleted disk' }),
]

export const snapshots = listing({
  title: 'Snapshots',
  path: 'snapshots',
  query: { namespace: '*', reverse: true },
  search: ['Name', 'SourceVolumeID', 'ID'],
  completed: withDenials,
  key: (/** @type {Row} */ one) => `${one.PluginID} ${one.ID}`,
  answer: (rows, more) => `${counted(rows.length, 'snapshot')}${more ? ' on this page' : ''}, the newest first.`,
  columns: [
    {
      name: 'Snapshot',
      cell: (one) => [h('span', { class: 'id line' }, one.Name || one.ID), h('small', {}, taken(one)), marks(one)],
    },
    { name: 'Volume', wide: 1, cell: (one) => [source(one), h('small', {}, namespaceTag(one.Namespace))] },
    { name: 'Plugin', wide: 2, cell: (one) => h('a', { href: to(['plugins', one.PluginID]) }, one.PluginID) },
    { name: 'Size', wide: 1, right: true, cell: (one) => (one.SizeBytes ? bytes(one.SizeBytes) : dash()) },
    { name: 'Actions', buttons: true, cell: (one) => actions(one) },
  ],
  empty: ['No snapshots yet', 'Take one on a volume’s page, or give its class a schedule.'],
})

/** @param {string} namespace @param {string} id @param {AbortSignal} signal @returns {Promise<OfVolume>} */
export async function loadSnapshots(namespace, id, signal) {
  const [listed, schedule] = await Promise.all([
    attempt(ask('snapshots', { query: { namespace, volume_id: id, reverse: true, per_page: LATEST }, signal })),
    attempt(get(`volume/csi/${segment(id)}/schedule`, { namespace }, signal)),
  ])
  return {
    rows: await withDenials(listed.value?.value ?? []),
    more: Boolean(listed.value?.next),
    schedule: schedule.value,
  }
}

/**
 * @param {OfVolume} found @param {import('../answers.js').Volume | undefined} volume Its snapshots may outlive it.
 * @param {string} denied Why the token may not change the schedule.
 */
export function snapshotsCard({ rows, more, schedule }, volume, denied) {
  const exists = volume !== undefined
  if (!rows.length && !(exists && schedule)) return false
  return section(
    'Snapshots',
    exists &&
      h(
        'div',
        { class: 'lead beside' },
        h('p', {}, schedule?.Every ? scheduled(schedule) : 'No schedule.'),
        action('Edit schedule', denied, () => editSchedule(volume, schedule)),
      ),
    rows.length > 0 &&
      h(
        'ul',
        { class: 'entries' },
        rows.map((one) => entry(one, exists)),
      ),
    more && h('p', {}, h('a', { href: to(['snapshots'], { search: rows[0]?.SourceVolumeID }) }, 'All its snapshots')),
  )
}

/** @param {import('../answers.js').Schedule} schedule */
const scheduled = (schedule) => [
  `Schedule: ${scheduleInWords(schedule)}`,
  schedule.Class && [', from class ', classLink(schedule.Class)],
  '.',
]

/** @param {Row} one @param {boolean} exists */
const entry = (one, exists) =>
  h(
    'li',
    { key: one.ID },
    h(
      'div',
      {},
      h('span', { class: 'id' }, one.Name || one.ID),
      h('small', { class: 'line' }, taken(one), one.SizeBytes > 0 && `, ${bytes(one.SizeBytes)}`),
    ),
    marks(one),
    actions(one, exists),
  )
