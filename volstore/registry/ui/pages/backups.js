/** The backups of volumes' data: all of them, those of one volume, and their restores. */

import { present, to, volumeAddress } from '../address.js'
import { ask, attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { action, confirm, underNewName } from '../parts/action.js'
import { ABSENT, itsVolume, sameVolume } from '../parts/conditions.js'
import { listing } from '../parts/listing.js'
import { facts, namespaceTag, rest, section, stateOf } from '../parts/pieces.js'
import { byCause, problemList } from '../parts/problems.js'
import { ago, local } from '../parts/time_ago.js'
import { withDenials } from '../rights.js'
import { bytes, capital, counted, scheduleInWords } from '../words.js'
import { INCONSISTENT } from './lifecycle_actions.js'

/** @typedef {import('../answers.js').VolumeBackupView & {denied: string}} Row `denied`: why the token may not restore it. */
/** @typedef {import('../parts/conditions.js').Condition} Condition */
/** @typedef {import('../answers.js').BackupTargetView} Target */
/** @typedef {{rows: Row[], more: boolean, schedule?: import('../answers.js').BackupScheduleView}} OfVolume */

/** A volume's page shows at most this many backups. */
const LATEST = 5
/** The targets of this many namespaces are shown, besides those of the listed backups. */
const NAMESPACES = 10
/** @type {Record<string, string>} */
const DOUBTS = {
  inconsistent: INCONSISTENT,
  repaired: 'It was repaired, so it may lack data.',
  damaged: 'Its repository is damaged, so a restore may fail.',
}

/** @param {Row} backup */
const described = ({ Name: name, Time: time, SizeBytes: size, State: state, VolumeID: owner, Cluster: cluster }) => [
  h('div', {}, h('span', { class: 'id line' }, name), h('small', {}, ago(time * 1e9), `, ${bytes(size)}`)),
  state !== 'good' && stateOf({ tone: state === 'damaged' ? 'bad' : 'warn', word: capital(state), why: DOUBTS[state] }),
  !owner && stateOf({ tone: 'idle', word: cluster ? `Of cluster ${cluster}` : 'Its volume is gone' }),
]

/**
 * @param {Row} backup @param {string | undefined} reverted The ID of the volume that can go back to the backup.
 * @param {Condition} about That volume as the page shows it.
 */
function actions(backup, reverted, about) {
  const why = backup.denied || (backup.State === 'deleting' ? 'It is being deleted.' : '')
  return h(
    'div',
    { class: 'actions' },
    reverted && action('Revert', why, () => revert(backup, reverted, about)),
    action('New volume', why, () => create(backup)),
  )
}

/** @param {import('../parts/conditions.js').Write} write @param {Row} backup @param {string} id @param {object} more */
async function restore(write, { Namespace: namespace, ...backup }, id, more) {
  const body = { Backup: `${backup.SourceVolumeID}/${backup.ID}`, ...more }
  await write(`volume/csi/${segment(id)}/from-backup`, { method: 'PUT', query: { namespace, detach: true }, body })
  location.hash = volumeAddress({ Namespace: namespace, ID: id })
}

/** @param {Row} backup */
async function create(backup) {
  /** @type {{Name: string}[]} */
  const classes = (await attempt(get('classes', { namespace: backup.Namespace }))).value ?? []
  const choices = [['', 'As the saved volume'], ...classes.map((row) => [row.Name, row.Name])]
  confirm({
    title: `Create a volume from backup ${backup.Name}`,
    consequence: [DOUBTS[backup.State], 'The volume appears once its files are restored and verified.'],
    fields: [
      { name: 'id', label: 'Volume ID', needed: true },
      { name: 'class', label: 'Class', choices },
    ],
    does: 'Create',
    danger: false,
    about: ABSENT,
    act: (chosen, write) => underNewName('id', restore(write, backup, chosen.id, { Class: chosen.class })),
  })
}

/** @param {Row} backup @param {string} id @param {Condition} about */
const revert = (backup, id, about) =>
  confirm({
    title: `Revert ${id} to backup ${backup.Name}?`,
    consequence: [
      DOUBTS[backup.State],
      'The volume gets a new disk with the backup’s files. This is refused while the volume is in use.',
      'Its present disk, with all that was written since, goes to the bin.',
    ],
    does: 'Revert',
    typed: id,
    about,
    act: (_, write) => restore(write, backup, id, { Revert: true }),
  })

/** @param {import('../answers.js').AttachedVolumeView} volume @param {string} denied @param {boolean} isUrgent */
export const backUpAction = ({ ID: id, Namespace: namespace, ...volume }, denied, isUrgent) =>
  action(
    'Back up now',
    denied,
    () =>
      confirm({
        title: `Back up ${id} now?`,
        consequence: ['The backup is made just like a scheduled one, and this page shows its progress.'],
        does: 'Back it up',
        danger: false,
        about: sameVolume(volume),
        act: (_, write) =>
          write(`volume/csi/${segment(id)}/backup`, { method: 'PUT', query: { namespace, detach: true } }),
      }),
    isUrgent ? 'main' : '',
  )

/** A failed backup has no row, so the list alone would look as if all were well. @param {AbortSignal} signal */
async function problems(signal) {
  const { value: health } = await attempt(get('operator/health', {}, signal))
  const isOfBackups = (/** @type {{Kind?: string}} */ problem) => /backup/.test(problem.Kind ?? '')
  const causes = health ? byCause(health) : []
  return causes.flatMap((cause) => (isOfBackups(cause) ? [cause] : (cause.effects ?? []).filter(isOfBackups)))
}

/** As on the servers, the periods count from the time `At` on the first day of 1970. @param {Target} target */
function nextRun({ Every: period, At: at }) {
  const part = (/** @type {string} */ unit) => Number(period.match(`([\\d.]+)${unit}`)?.[1] ?? 0)
  const every = (part('h') * 3600 + part('m') * 60 + part('s')) * 1000
  const now = Date.now()
  return local(new Date(now + every - ((now - Date.parse(`1970-01-01T${at}Z`)) % every))).slice(0, -3)
}

/** @param {Target} target */
function targetCard(target) {
  const schedule = target.ReadOnly
    ? 'off, because this cluster only reads the target'
    : `${scheduleInWords(target) || 'off'}, unless a volume has its own schedule`
  return section(
    target.Namespace === 'default' ? 'Target and schedule' : `Target and schedule of namespace ${target.Namespace}`,
    facts([
      ['Target', h('span', { class: 'id' }, target.Target)],
      ['Schedule', schedule],
      ['Also kept', target.Thinning],
      ['Next run', !target.ReadOnly && target.Every && nextRun(target)],
    ]),
  )
}

/** @param {Row[]} rows @param {AbortSignal} signal */
async function above(rows, signal) {
  /** @type {{Name: string}[]} */
  const all = (await attempt(get('namespaces', {}, signal))).value ?? []
  const { query } = present()
  const first = query.all ? all : all.slice(0, NAMESPACES)
  const names = new Set(['default', ...first.map((row) => row.Name), ...rows.map((row) => row.Namespace)])
  const targets = [...names].map((namespace) => attempt(get('volumes/backups/target', { namespace }, signal)))
  const [causes, ...found] = await Promise.all([problems(signal), ...targets])
  return () => [
    problemList(causes),
    found.map(({ value }) => value && targetCard(value)),
    first.length < all.length &&
      rest(
        `Only the targets of ${names.size} namespaces were looked up.`,
        'Show all',
        to(['backups'], { ...query, all: 'true' }),
      ),
  ]
}

export const backups = listing({
  title: 'Backups',
  path: 'backups',
  from: 'volumes/backups',
  query: { namespace: '*', sort: 'time', reverse: true },
  search: ['Name', 'VolumeID'],
  exact: { volume_id: 'Volume', namespace: 'Namespace' },
  completed: withDenials,
  above,
  key: (/** @type {Row} */ backup) => `${backup.Namespace} ${backup.ID}`,
  answer: (rows) => `${counted(rows.length, 'backup')}, newest first.`,
  columns: [
    { name: 'Backup', cell: (backup) => [described(backup), h('small', {}, namespaceTag(backup.Namespace))] },
    { name: 'Actions', buttons: true, cell: (backup) => actions(backup, backup.VolumeID, itsVolume(backup)) },
  ],
  empty: ['No backups yet', 'To set them up, see ', h('code', {}, 'volstore volume backup setup --help'), '.'],
})

/** @param {string} namespace @param {string} id @param {AbortSignal} signal @returns {Promise<OfVolume>} */
export async function loadBackups(namespace, id, signal) {
  const [listed, schedule] = await Promise.all([
    attempt(ask('volumes/backups', { query: { namespace, volume_id: id, reverse: true, per_page: LATEST }, signal })),
    attempt(get(`volume/csi/${segment(id)}/backup`, { namespace }, signal)),
  ])
  const more = Boolean(listed.value?.next)
  return { rows: await withDenials(listed.value?.value ?? []), more, schedule: schedule.value }
}

/**
 * A volume that is gone has no `schedule`, but may have backups.
 * @param {OfVolume} found @param {string} id @param {import('../answers.js').AttachedVolumeView | undefined} volume
 */
export const backupsCard = ({ rows, more, schedule }, id, volume) =>
  Boolean(rows.length || schedule?.HasTarget) &&
  section(
    'Backups',
    schedule && h('p', { class: 'lead' }, schedule.NotSaved ? `None: ${schedule.NotSaved}.` : scheduled(schedule)),
    !rows.length && !schedule?.NotSaved && h('p', {}, 'This volume has no backup yet.'),
    rows.length > 0 &&
      h(
        'ul',
        { class: 'entries' },
        rows.map((backup) =>
          h('li', { key: backup.ID }, described(backup), actions(backup, volume?.ID, volume ? sameVolume(volume) : {})),
        ),
      ),
    more &&
      rest(
        `Only the newest ${LATEST} are shown.`,
        'All its backups',
        to(['backups'], { volume_id: id, namespace: rows[0].Namespace }),
      ),
  )

/** @param {import('../answers.js').BackupScheduleView} schedule */
const scheduled = (schedule) => [
  schedule.Every ? `Schedule: ${scheduleInWords(schedule)}.` : 'No schedule.',
  schedule.Thinning && ` Also kept: ${schedule.Thinning}.`,
  schedule.Exclude.length > 0 && ` Left out: ${schedule.Exclude.join(', ')}`,
]
