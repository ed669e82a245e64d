/** Which snapshots are there: all of them, and those of one volume. */

import { to, volumeAddress } from '../address.js'
import { ask, attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { action } from '../parts/action.js'
import { listing } from '../parts/listing.js'
import { classLink, dash, namespaceTag, rest, section, stateOf } from '../parts/pieces.js'
import { ago } from '../parts/time_ago.js'
import { withDenials } from '../rights.js'
import { bytes, counted, scheduleInWords } from '../words.js'
import { INCONSISTENT, create, deleteSnapshot, revert } from './lifecycle_actions.js'
import { editSchedule } from './schedules.js'

/** @typedef {import('../answers.js').SnapshotView & {denied: string}} Row `denied`: why the token may not use or delete it. */
/** @typedef {import('../answers.js').AttachedVolumeView} Volume */
/** @typedef {{rows: Row[], more: boolean, schedule?: import('../answers.js').VolumeScheduleView}} OfVolume */

const LATEST = 5
/** The most that a volume's page shows. */

/** @param {Row} snapshot @param {Volume} [volume] The volume that can go back to it. */
function actions(snapshot, volume) {
  const why = snapshot.denied || (snapshot.IsReady ? '' : 'It isn’t ready yet.')
  return h(
    'div',
    { class: 'actions' },
    volume && action('Revert', why, () => revert(volume, snapshot)),
    action('New volume', why, () => create({ snapshot: snapshot })),
    action('Delete', snapshot.denied, () => deleteSnapshot(snapshot), 'careful'),
  )
}

/** @param {Row} row */
const source = ({ Namespace: namespace, VolumeID: id }) =>
  h('a', { href: volumeAddress({ Namespace: namespace, ID: id }) }, id)

/** @param {Row} snapshot */
const taken = (snapshot) => [ago(snapshot.CreateTime * 1e9), snapshot.Scheduled && ', by schedule']

/** @param {Row} snapshot */
const marks = (snapshot) => [
  !snapshot.IsReady && stateOf({ tone: 'wait', word: 'Not ready' }),
  snapshot.Inconsistent && stateOf({ tone: 'warn', word: 'Inconsistent', why: INCONSISTENT }),
  snapshot.SourceDeleted && stateOf({ tone: 'warn', word: 'Of a deleted disk' }),
  snapshot.OfFormerDisk && stateOf({ tone: 'warn', word: 'Of a former disk', why: snapshot.ExternalSourceVolumeID }),
]

export const snapshots = listing({
  title: 'Snapshots',
  path: 'snapshots',
  query: { namespace: '*', reverse: true },
  search: ['Name', 'VolumeID', 'ID'],
  exact: { volume_id: 'Volume', namespace: 'Namespace' },
  completed: withDenials,
  key: (/** @type {Row} */ snapshot) => `${snapshot.PluginID} ${snapshot.ID}`,
  answer: (rows) => `${counted(rows.length, 'snapshot')}, the newest first.`,
  columns: [
    {
      name: 'Snapshot',
      cell: (snapshot) => [
        h('span', { class: 'id line' }, snapshot.Name || snapshot.ID),
        h('small', {}, taken(snapshot)),
        marks(snapshot),
      ],
    },
    {
      name: 'Volume',
      wide: 1,
      cell: (snapshot) => [source(snapshot), h('small', {}, namespaceTag(snapshot.Namespace))],
    },
    {
      name: 'Plugin',
      wide: 2,
      cell: (snapshot) => h('a', { href: to(['plugins', snapshot.PluginID]) }, snapshot.PluginID),
    },
    {
      name: 'Size',
      wide: 1,
      right: true,
      cell: (snapshot) => (snapshot.SizeBytes ? bytes(snapshot.SizeBytes) : dash()),
    },
    { name: 'Actions', buttons: true, cell: (snapshot) => actions(snapshot) },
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
 * @param {OfVolume} found @param {Volume | undefined} volume Its snapshots may outlive it.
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
        rows.map((snapshot) => entry(snapshot, volume)),
      ),
    more &&
      rest(
        `Only the newest ${LATEST} are shown.`,
        'All its snapshots',
        to(['snapshots'], { volume_id: rows[0].VolumeID, namespace: rows[0].Namespace }),
      ),
  )
}

/** @param {import('../answers.js').VolumeScheduleView} schedule */
const scheduled = (schedule) => [
  `Schedule: ${scheduleInWords(schedule)}`,
  schedule.Class && [', from class ', classLink(schedule.Class)],
  '.',
]

/** @param {Row} snapshot @param {Volume | undefined} volume */
const entry = (snapshot, volume) =>
  h(
    'li',
    { key: snapshot.ID },
    h(
      'div',
      {},
      h('span', { class: 'id' }, snapshot.Name || snapshot.ID),
      h('small', { class: 'line' }, taken(snapshot), snapshot.SizeBytes > 0 && `, ${bytes(snapshot.SizeBytes)}`),
    ),
    marks(snapshot),
    actions(snapshot, volume),
  )
