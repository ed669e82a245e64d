/**
 * The form that edits a class.
 *
 * The API replaces a class as a whole, and the form shows only a part of it. So saving reads the class again, changes
 * only the fields that were edited, and sends all others back as they came. The server keeps the secrets, since none
 * are sent, and the mount flags, since they are sent in their hidden form. The browser never has either.
 *
 * A colleague may change the class while the form is open. If both have edited one field, saving is refused once, and
 * shows the colleague's value. The parameter `cas` covers the moment between reading the class again and sending it.
 */

import { contact, get, segment } from '../api.js'
import { h } from '../dom.js'
import { confirm, inField } from '../parts/action.js'
import { same } from '../parts/conditions.js'
import { bytes, parseSize, period } from '../words.js'
import { PRUNING } from './schedules.js'

/** @typedef {import('../answers.js').ClassView} VolumeClass */
/** @typedef {import('../parts/action.js').Field & {value: string, set: (row: VolumeClass, text: string) => unknown}} Setting */

const sizeText = (/** @type {number} */ size) => (size ? bytes(size) : '')
const sizeFrom = (/** @type {string} */ text) => (text ? parseSize(text) : 0)

/** @param {VolumeClass} row @param {{Every?: string, Keep?: string}} change */
const reschedule = (row, change) => (row.SnapshotSchedule = { Every: '', Keep: '', ...row.SnapshotSchedule, ...change })

/** @param {VolumeClass} shown @returns {Setting[]} */
const settings = (shown) => [
  {
    name: 'description',
    label: 'Description',
    value: shown.Description,
    set: (row, text) => (row.Description = text),
  },
  {
    name: 'size',
    label: 'Default size',
    value: sizeText(shown.DefaultSize),
    hint: 'Like 10GiB. Empty: the plugin’s default.',
    set: (row, text) => (row.DefaultSize = sizeFrom(text)),
  },
  {
    name: 'largest',
    label: 'Largest size',
    value: sizeText(shown.MaxSize),
    hint: 'Empty: any size.',
    set: (row, text) => (row.MaxSize = sizeFrom(text)),
  },
  {
    name: 'every',
    label: 'Take a snapshot every',
    value: period(shown.SnapshotSchedule?.Every ?? ''),
    hint: 'Like 6h. For no schedule, leave this field and the next empty.',
    set: (row, text) => reschedule(row, { Every: text }),
  },
  {
    name: 'keep',
    label: 'Keep snapshots for',
    value: period(shown.SnapshotSchedule?.Keep ?? ''),
    hint: `Like 7d. ${PRUNING}`,
    set: (row, text) => reschedule(row, { Keep: text }),
  },
  {
    name: 'bin',
    label: 'Keep deleted volumes for',
    value: period(shown.KeepDeleted ?? ''),
    hint: 'Like 1d. Empty: a delete destroys the data at once.',
    set: (row, text) => (row.KeepDeleted = text),
  },
  {
    name: 'failover',
    label: 'Failover',
    value: shown.Failover,
    choices: [
      ['manual', 'Manual: you fence a dead host'],
      ['automatic', 'Automatic: volstore powers a dead host off'],
    ],
    set: (row, text) => (row.Failover = text),
  },
  {
    name: 'protected',
    label: 'Protected',
    value: shown.Protected ? 'yes' : 'no',
    choices: [
      ['no', 'No'],
      ['yes', 'Yes: its volumes can’t be deleted'],
    ],
    set: (row, text) => (row.Protected = text === 'yes'),
  },
]

/** @param {VolumeClass} shown */
export function editClass(shown) {
  const fields = settings(shown)
  const path = `class/${segment(shown.Name)}`
  /** The stored value of each field, as far as the person at the form has seen it. */
  const seen = new Map(fields.map((field) => [field.name, field.value]))
  confirm({
    title: `Edit class ${shown.Name}`,
    consequence: [
      [
        'The default size is for new volumes. The other settings also apply to the existing volumes of this class. ',
        'Parameters, mount options, namespaces and secrets stay as they are: to change them, see ',
        h('code', {}, 'volstore class apply --help'),
        '.',
      ],
    ],
    fields,
    does: 'Save',
    danger: false,
    about: same(shown),
    act: async (chosen, write) => {
      const edited = fields.filter((field) => chosen[field.name] !== field.value)
      if (!edited.length) return
      /** @type {VolumeClass} */
      const row = await get(path)
      // A stale read, which the console makes while no server leads, could undo somebody else's change.
      if (!contact.led) throw new Error('The cluster has no leader now. Save again when it has one.')
      const overtaken = settings(row).filter(
        ({ name, value }) => edited.some((field) => field.name === name) && value !== seen.get(name),
      )
      for (const { name, value } of overtaken) seen.set(name, value)
      if (overtaken.length) {
        const changes = overtaken.map(({ label, value }) => `“${label}” to ${value ? `“${value}”` : 'nothing'}`)
        throw new Error(`Somebody has just set ${changes.join(', and ')}. Save again to replace that with your value.`)
      }
      for (const field of edited) inField(field.name, () => field.set(row, chosen[field.name]))
      if (!row.SnapshotSchedule?.Every && !row.SnapshotSchedule?.Keep) row.SnapshotSchedule = null
      await write(path, { method: 'PUT', query: { cas: row.ModifyIndex }, body: row })
    },
  })
}
