/** The volumes that can be restored: deleted volumes in the bin, and deregistered volumes whose disks still exist. */

import { volumeAddress } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { action, confirm } from '../parts/action.js'
import { OWN, same } from '../parts/conditions.js'
import { listing } from '../parts/listing.js'
import { labels, namespaceTag, section, stateOf } from '../parts/pieces.js'
import { ago, local } from '../parts/time_ago.js'
import { withDenials } from '../rights.js'
import { bytes, counted, period } from '../words.js'
import { DESPITE_SNAPSHOTS, keepOf } from './lifecycle_actions.js'

/** @typedef {import('../answers.js').KeptVolumeView & {denied: string}} Row */

const DAMAGED = 'Files may be missing, as a delete of this disk was begun.'

/**
 * @param {import('../parts/conditions.js').Write} write @param {Row} row @param {string} act
 * @param {string} method @param {Record<string, string | boolean>} query
 */
const send = (write, row, act, method, query) =>
  write(`volume/csi/${segment(row.ID)}/${act}`, {
    method,
    query: { namespace: row.Namespace, external_id: row.ExternalID, ...query },
  })

/** @param {Row} row */
const restore = (row) =>
  confirm({
    title: `Restore ${row.ID}`,
    consequence: [
      `The volume is registered again, with its settings and the disk ${row.ExternalID}.`,
      row.Damaged && h('b', {}, ` ${DAMAGED}`),
    ],
    fields: [
      {
        name: 'id',
        label: 'Volume ID',
        needed: true,
        value: row.ID,
        hint: 'Keep the ID, or give the volume another. If a new volume has taken the ID, give another ID to have both.',
      },
    ],
    does: 'Restore',
    danger: false,
    about: OWN,
    act: async ({ id }, write) => {
      await send(write, row, 'restore', 'PUT', { new_id: id })
      location.hash = volumeAddress({ Namespace: row.Namespace, ID: id })
    },
  })

/** @param {Row} row */
const destroy = (row) =>
  confirm({
    title: `Delete the disk ${row.ExternalID}?`,
    consequence: [
      h(
        'b',
        {},
        keepOf(row)
          ? `It stays in the bin for ${period(keepOf(row))}. Then all its data are destroyed.`
          : 'Its data are destroyed now. This can’t be undone.',
      ),
    ],
    options: [DESPITE_SNAPSHOTS],
    does: 'Delete disk',
    typed: row.ID,
    about: { ...same(row), KeepDeleted: keepOf(row) },
    act: ({ despite }, write) =>
      send(write, row, row.InBin ? 'bin' : 'kept', 'DELETE', { despite_snapshots: despite, detach: true }),
  })

/** The volume may have been restored, given other secrets and deregistered again while the dialog was open. @param {Row} row */
async function checkUnchanged(row) {
  /** @type {Row[]} */
  const rows = await get('volumes/kept', { namespace: row.Namespace, volume_id: row.ID })
  if (!rows.some((now) => now.CreateIndex === row.CreateIndex && keyOf(now) === keyOf(row)))
    throw new Error(`Volume ${row.ID} was not forgotten, because it has left the bin since you saw it. Look again.`)
}

/** Drop entries whose disks no plugin can delete. @param {Row[]} rows */
function forget(rows) {
  const [which, left] = [rows[1] ? counted(rows.length, 'volume') : rows[0].ID, new Set(rows)]
  confirm({
    title: `Forget ${which}?`,
    consequence: [
      h('b', {}, 'A volume that is forgotten leaves the bin, with its settings and its secrets.'),
      'Its disk is neither deleted nor changed, and its ID is free for another disk.',
      h(
        'ul',
        { class: 'outcomes', tabindex: '0', 'aria-label': 'Volumes' },
        rows.map((row) =>
          h('li', {}, h('span', {}, namespaceTag(row.Namespace), row.ID), h('code', {}, row.ExternalID)),
        ),
      ),
    ],
    does: 'Forget',
    typed: rows[1] ? `forget ${which}` : which,
    about: OWN,
    act: async (_, write) => {
      for (const row of left) {
        await checkUnchanged(row)
        await send(write, row, 'forget', 'PUT', {})
        left.delete(row)
      }
    },
  })
}

/** @param {Row} row */
const canDelete = (row) => !row.OnlyListed && row.CanDelete !== false

/** @param {Row} row */
const obstacle = (row) => row.denied || (row.Protected ? 'It is protected.' : '')

/** @param {Row[]} rows */
function forgetShown(rows) {
  const some = rows.filter((row) => !canDelete(row) && !obstacle(row))
  return some.length > 1 && action(`Forget these ${some.length}`, '', () => forget(some), 'careful')
}

/** @param {Row} row */
const actions = (row) =>
  h(
    'div',
    { class: 'actions' },
    action('Restore', row.denied, () => restore(row)),
    canDelete(row)
      ? action('Delete', obstacle(row), () => destroy(row), 'careful')
      : action('Forget', obstacle(row), () => forget([row]), 'careful'),
  )

/** @param {Row} row */
function fate(row) {
  if (row.OperationID) return stateOf({ tone: 'wait', word: 'Being destroyed' })
  const due = new Date(row.DestroyTime / 1e6)
  const when = `${due.getTime() > Date.now() ? 'will be' : 'was due to be'} destroyed on ${local(due).slice(0, 16)}`
  return stateOf({
    tone: row.Error || row.Damaged ? 'warn' : 'idle',
    word: row.InBin ? 'In the bin' : 'Kept',
    why: [
      row.DestroyTime ? when : `stays until you ${canDelete(row) ? 'delete' : 'forget'} it`,
      row.Error,
      row.Damaged && DAMAGED,
    ]
      .filter(Boolean)
      .join('. '),
  })
}

/** @param {Row} row */
const left = (row) => [
  `${row.Why} `,
  row.Time > 0 && ago(row.Time),
  typeof row.UsedBytes === 'number' && `, uses ${bytes(row.UsedBytes)}`,
]

/** @param {Row} row */
const keyOf = (row) => `${row.Namespace} ${row.ID} ${row.PluginID} ${row.ExternalID}`

export const bin = listing({
  title: 'Bin',
  path: 'bin',
  from: 'volumes/kept',
  query: { namespace: '*', by_time: true, reverse: true },
  search: true,
  states: { Deleted: 'InBin == true', Deregistered: 'InBin == false' },
  actions: forgetShown,
  completed: withDenials,
  key: keyOf,
  answer: (rows) => `${counted(rows.length, 'volume')} can be restored, the newest first.`,
  columns: [
    {
      name: 'Volume',
      cell: (row) => [
        h('span', { class: 'id line' }, row.ID),
        row.Name !== row.ID && row.Name && h('small', { class: 'line' }, row.Name),
        h('small', { class: 'line' }, left(row), namespaceTag(row.Namespace)),
        row.Meta && h('small', { class: 'labels' }, labels(row.Meta)),
        fate(row),
      ],
    },
    { name: 'Disk', wide: 1, cell: (row) => [h('code', {}, row.ExternalID), h('small', {}, row.PluginID)] },
    { name: 'Actions', buttons: true, cell: actions },
  ],
  empty: [
    'The bin is empty',
    'A volume that leaves the registry can be restored from here, as long as its disk exists.',
  ],
})

/** @param {string} namespace @param {string} id @param {AbortSignal} signal @returns {Promise<Row[]>} */
export const loadKept = async (namespace, id, signal) =>
  withDenials((await attempt(get('volumes/kept', { namespace, volume_id: id }, signal))).value ?? [])

/** The disks that have had a volume's ID. @param {Row[]} rows */
export const keptCard = (rows) =>
  rows.length > 0 &&
  section(
    'Former disks',
    h(
      'ul',
      { class: 'entries' },
      rows.map((row) =>
        h(
          'li',
          { key: keyOf(row) },
          h('div', {}, h('span', { class: 'id' }, row.ExternalID), h('small', { class: 'line' }, left(row))),
          fate(row),
          actions(row),
        ),
      ),
    ),
  )
