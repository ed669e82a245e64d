/** The form for the schedule of snapshots, for one volume and for several. */

import { attempt, get, segment } from '../api.js'
import { BadField, confirm } from '../parts/action.js'
import { isOutdated } from '../parts/refusals.js'
import { OWN, sameVolume } from '../parts/conditions.js'
import { period } from '../words.js'

/** @typedef {{ID: string, Namespace: string}} Named */
/** @typedef {import('../parts/conditions.js').Write} Write */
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

const pathOf = (/** @type {Named} */ volume) => `volume/csi/${segment(volume.ID)}/schedule`

/**
 * The function that gives a volume the schedule of the form. Throws if the form is incomplete.
 * @param {Record<string, string>} chosen @returns {(write: Write, volume: Named) => Promise<unknown>}
 */
export function scheduleSetter({ source, every = '', keep = '' }) {
  const own = { Every: every, Keep: keep }
  if (source === 'own' && !(own.Every && own.Keep)) {
    throw new BadField(own.Every ? 'keep' : 'every', 'Give both times, or choose “No schedule”.')
  }
  const request = source === 'class' ? { method: 'DELETE' } : { method: 'PUT', body: source === 'own' ? own : {} }
  return (write, volume) => write(pathOf(volume), { ...request, query: { namespace: volume.Namespace } })
}

/** @param {import('../answers.js').AttachedVolumeView} volume @param {Schedule} [present] */
export function editSchedule(volume, present) {
  /** The stored schedule, as far as the person at the form has seen it. */
  let seen = { Every: present?.Every ?? '', Keep: present?.Keep ?? '' }
  confirm({
    title: `Schedule of ${volume.ID}`,
    consequence: [
      present?.Class &&
        `The volume follows class ${present.Class}. Times that you save here apply only to this volume.`,
    ],
    fields: scheduleFields(present),
    does: 'Save',
    danger: false,
    about: OWN,
    act: async (chosen, write) => {
      const about = { ...sameVolume(volume), ...seen }
      const { error } = await attempt(
        scheduleSetter(chosen)((path, request) => write(path, { ...request, about }), volume),
      )
      if (!error) return
      if (!isOutdated(error)) throw error
      /** @type {{value?: Schedule}} */
      const { value: now } = await attempt(get(pathOf(volume), { namespace: volume.Namespace }))
      if (!now || (now.Every === seen.Every && now.Keep === seen.Keep)) throw error
      // A field that wasn't edited takes the new value, or the next Save would put the old one back.
      const fill = Object.fromEntries(
        /** @type {const} */ (['Every', 'Keep'])
          .filter((name) => chosen[name.toLowerCase()] === period(seen[name]))
          .map((name) => [name.toLowerCase(), period(now[name])]),
      )
      seen = { Every: now.Every, Keep: now.Keep }
      const schedule = now.Every ? `every ${period(now.Every)}, kept for ${period(now.Keep)}` : 'none'
      const text = `Somebody has just changed the schedule to ${schedule}, so nothing was saved. The fields that you haven’t edited now show the new values. Check them, and save again.`
      throw Object.assign(new Error(text), { fill })
    },
  })
}
