/** The form for the schedule of snapshots, for one volume and for several. */

import { ask, segment } from '../api.js'
import { confirm } from '../parts/action.js'
import { period } from '../words.js'

/** @typedef {{ID: string, Namespace: string}} Named */
/** @typedef {import('../answers.js').VolumeScheduleView} Schedule */

export const PRUNING = 'Older scheduled snapshots are destroyed, including those that exist already.'

/** @param {Schedule} [present] @returns {import('../parts/action.js').Field[]} */
export const scheduleFields = (present) => [
  { name: 'every', label: 'Take a snapshot every', value: period(present?.Every ?? ''), hint: 'Like 30m, 6h or 1d.' },
  { name: 'keep', label: 'Keep snapshots for', value: period(present?.Keep ?? ''), hint: `Like 7d. ${PRUNING}` },
  {
    name: 'source',
    label: 'Use',
    choices: [
      ['own', 'The times above'],
      ['class', 'The schedule of the class, if it has one'],
      ['none', 'No schedule'],
    ],
  },
]

/**
 * The function that gives a volume the schedule of the form. Throws if the form is incomplete.
 * @param {Record<string, string>} chosen @returns {(volume: Named) => Promise<unknown>}
 */
export function scheduleSetter({ source, every = '', keep = '' }) {
  const own = { Every: every.trim(), Keep: keep.trim() }
  if (source === 'own' && !(own.Every && own.Keep)) throw new Error('Give both times, or choose “No schedule”.')
  const request = source === 'class' ? { method: 'DELETE' } : { method: 'PUT', body: source === 'own' ? own : {} }
  return ({ ID: id, Namespace: namespace }) =>
    ask(`volume/csi/${segment(id)}/schedule`, { ...request, query: { namespace } })
}

/** @param {Named} volume @param {Schedule} [present] */
export const editSchedule = (volume, present) =>
  confirm({
    title: `Schedule of ${volume.ID}`,
    consequence: [
      present?.Class &&
        `The volume follows class ${present.Class}. Times that you save here apply only to this volume.`,
    ],
    fields: scheduleFields(present),
    does: 'Save',
    danger: false,
    act: (chosen) => scheduleSetter(chosen)(volume),
  })
