/** Does a dead host's service come back? The pause, fences and their devices, and a volume's holder and standbys. */

import { to } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { action, confirm } from '../parts/action.js'
import { isAlone } from '../parts/cluster.js'
import { sameVolume } from '../parts/conditions.js'
import { head, nodeLink, nothing, section, stateOf, warning } from '../parts/pieces.js'
import { firstRows, showAll } from '../parts/listing.js'
import { paged } from '../parts/table.js'
import { ago } from '../parts/time_ago.js'
import { denial } from '../rights.js'
import { capital, short } from '../words.js'

/** @typedef {import('../answers.js').FenceView} Fence */
/** @typedef {import('../answers.js').FenceDeviceView} FenceDevice */
/** @typedef {import('../answers.js').FailoverView} Pause */
/** @typedef {import('../answers.js').PausedDeletesView} PausedDeletes */
/** @typedef {import('../answers.js').StandbyView} Standby */
/** @typedef {import('../answers.js').AttachedVolumeView} Volume */
/** @typedef {import('../words.js').State} State */
/** @typedef {import('../parts/listing.js').FirstRows} FirstRows */
/** @typedef {{pause: Pause, deletes: PausedDeletes, fences: FirstRows, devices: FenceDevice[], denied: string}} Data */
/** @typedef {{standbys: Standby[], setting?: {Failover: string, Own: string}, pause?: Pause}} OfVolume */

const LATEST = 20
/** Fences. */
const PAGE = 50

/** @type {import('../showing.js').Page} */
export const failover = { title: () => (isAlone ? 'Resume' : 'Failover'), load, draw }

/** @param {import('../address.js').Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load(at, signal) {
  const [pause, deletes, fences, devices, denied] = await Promise.all([
    get('operator/failover', {}, signal),
    get('operator/failover/deletes', {}, signal),
    firstRows('fences', { reverse: true }, LATEST, at, signal),
    get('fence-devices', {}, signal),
    denial('operator:write'),
  ])
  return { pause, deletes, fences, devices, denied }
}

/** @param {Data} data @param {import('../address.js').Address} at */
function draw({ pause, deletes, fences, devices, denied }, at) {
  if (isAlone) return pauseOfRegistry(deletes, denied)
  const sickFirst = devices.toSorted((first, other) => Number(!first.Problem) - Number(!other.Problem))
  const { rows, links } = paged(sickFirst, PAGE, at)
  return [
    head(
      'Failover',
      'If a host with an automatic volume is down and a standby waits, its fence device powers it off first. ' +
        'Replicated volumes fail over without that.',
      pause.Paused
        ? action('Resume failover', denied, () => resume(deletes), 'main')
        : action('Pause failover', denied, suspend),
    ),
    pauseWarning(pause),
    Boolean(deletes.Reason) &&
      warning(`${capital(deletes.Reason)}. Until you resume, no snapshot is pruned, and the bin and clean-ups wait.`),
    heldBack(deletes),
    fenceList(fences, at),
    rows.length
      ? section('Fence devices', h('ul', { class: 'claims calls' }, rows.map(device)), links)
      : nothing(
          'No fence devices',
          'Without one, a dead host keeps its volumes until you fence it, unless they are replicated. To set a device, see ',
          h('code', {}, 'volstore node fence-device set --help'),
          '.',
        ),
  ]
}

/** A registry alone has no failover, but a restore pauses it too. @param {PausedDeletes} deletes @param {string} denied */
const pauseOfRegistry = (deletes, denied) => [
  head(
    'Resume',
    deletes.Reason ? `The registry is paused, because ${deletes.Reason}.` : 'Nothing is paused.',
    deletes.Reason && action('Resume', denied, () => resume(deletes), 'main'),
  ),
  heldBack(deletes),
]

/** @param {PausedDeletes} deletes */
const heldBack = (deletes) => [
  Boolean(deletes.Claims) && warning(`${capital(deletes.Claims)}.`),
  deletes.Count > 0 && section('Destroyed after the resume', deleteList(deletes)),
]

/** Says why no host is fenced now; nothing if one would be. @param {Pause} [pause] */
export function pauseWarning(pause) {
  const link = h('a', { href: to(['failover']) }, 'Failover')
  if (pause?.Paused) return warning(link, ` is paused (${pause.Reason}). A dead host keeps its volumes.`)
  return Boolean(pause?.Brake) && warning(link, ` through fence devices is held back: ${pause?.Brake}`)
}

const suspend = () =>
  confirm({
    title: 'Pause failover?',
    consequence: ['No host is powered off until you resume it, so the services of a dead host stay down.'],
    fields: [{ name: 'reason', label: 'Reason' }],
    does: 'Pause',
    about: { Paused: false },
    act: ({ reason }, write) => write('operator/failover', { method: 'PUT', body: { Paused: true, Reason: reason } }),
  })

/** @param {PausedDeletes} deletes */
function deleteList({ Count: count, Listed: listed }) {
  const lines = listed
    .slice(0, PAGE)
    .map((entry) => `${capital(entry.Kind)} ${entry.Name} of ${entry.Namespace}/${entry.VolumeID}: ${entry.Why}`)
  if (count > lines.length) lines.push(`${count - lines.length} more: see volstore operator failover status`)
  const items = lines.map((line) => h('li', {}, line))
  return h('ul', {}, items)
}

const SECOND_WRITER =
  'Schedulers and programs get claims again. First stop each user of a volume whose claim this cluster has lost, ' +
  'or that volume can get a second writer.'

/** @param {PausedDeletes} deletes */
const resume = (deletes) =>
  confirm({
    title: deletes.Reason
      ? `End the pause after the restore${isAlone ? '' : ', and resume failover'}?`
      : 'Resume failover?',
    consequence: [
      !isAlone && 'A host that is down now, and has an automatic volume with a standby, is powered off at once.',
      ...(deletes.Claims ? [SECOND_WRITER] : []),
      ...(deletes.Count ? ['These disks and snapshots are destroyed:', deleteList(deletes)] : []),
    ],
    does: 'Resume',
    about: { Digest: deletes.Digest },
    act: (_, write) =>
      write('operator/failover', {
        method: 'PUT',
        body: { Paused: false },
        query: deletes.Reason ? { after_restore: true } : {},
      }),
  })

/** @param {FenceDevice} device @returns {State} */
export function deviceState({ Problem: why, Checks: checks, Usable: usable }) {
  if (why) return { tone: 'bad', word: usable ? 'Wouldn’t work' : 'Not used', why }
  if (checks.some((check) => check.Result === 'off')) return { tone: 'warn', word: 'Says off' }
  return checks.some((check) => check.Result)
    ? { tone: 'ok', word: 'Answers' }
    : { tone: 'wait', word: 'Not checked yet' }
}

/** All devices of a group must confirm, and the groups are tried in order. @param {FenceDevice} device */
const programs = ({ Devices: devices }) =>
  devices
    .map(({ Group: group, Program: program }, place) =>
      place ? `${devices[place - 1]?.Group === group ? ' and' : ', then'} ${program}` : program,
    )
    .join('')

/** @param {FenceDevice} row */
const device = (row) =>
  h(
    'li',
    { key: row.NodeID },
    h('p', {}, nodeLink(row.NodeID, row.NodeName), h('small', { class: 'line' }, programs(row))),
    stateOf(deviceState(row)),
  )

/** @param {Fence} fence @returns {State} */
function fenceState({ State: state, Attempt: attempt, Error: error, Proof: proof, Ending: ending, Cause: cause }) {
  if (state === 'running') return { tone: 'wait', word: `Powering off, attempt ${attempt}`, why: error || cause }
  if (state === 'waiting' && !error) return { tone: 'wait', word: 'Power cut, waits for silence', why: cause }
  if (state === 'waiting') return { tone: 'bad', word: `Waits for attempt ${attempt + 1}`, why: error }
  if (state === 'off') return { tone: 'warn', word: 'Confirmed off', why: proof }
  return { tone: 'idle', word: capital(state), why: [proof, ending].filter(Boolean).join('; ') }
}

/** @param {Fence} row */
const fence = (row) =>
  h(
    'li',
    { key: row.ID },
    h(
      'p',
      {},
      nodeLink(row.NodeID, row.NodeName),
      h('small', { class: 'line' }, `${row.Program}, `, ago(Date.parse(row.BegunAt ?? '') * 1e6)),
    ),
    stateOf(fenceState(row)),
  )

/** @param {FirstRows | undefined} fences @param {import('../address.js').Address} at */
export const fenceList = (fences, at) =>
  fences?.rows[0] && section('Fences', h('ul', { class: 'claims calls' }, fences.rows.map(fence)), showAll(fences, at))

/** @param {string} namespace @param {string} id @param {AbortSignal} signal @returns {Promise<OfVolume>} */
export async function loadFailover(namespace, id, signal) {
  const [standbys, setting] = await Promise.all([
    attempt(get('standbys', { namespace, volume_id: id }, signal)),
    attempt(get(`volume/csi/${segment(id)}/failover`, { namespace }, signal)),
  ])
  const automatic = setting.value?.Failover === 'automatic'
  const pause = automatic ? (await attempt(get('operator/failover', {}, signal))).value : undefined
  return { standbys: standbys.value ?? [], setting: setting.value, pause }
}

/** @param {Volume} volume @param {OfVolume} found @param {string} denied Why the token may not move it. */
export function failoverCard(volume, { standbys, setting, pause }, denied, isReplicated = false) {
  const fate = isReplicated ? 'can’t write any more' : 'is powered off'
  const automatic = setting?.Failover === 'automatic'
  if (!standbys.length && !automatic) return false
  const holders = standbys.filter((row) => row.State === 'holding')
  const waiting = standbys.filter((row) => row.State !== 'holding')
  const policy = automatic
    ? `Failover is automatic${setting.Own ? '' : ', by its class'}: a dead holder ${fate}, and the next standby takes over.`
    : 'Failover is manual: a dead holder keeps the volume until you fence its node.'
  return section(
    'Holder and standbys',
    // The brakes hold back only fences, and a replicated volume needs none.
    (!isReplicated || pause?.Paused) && pauseWarning(pause),
    h('p', { class: 'lead' }, policy, !waiting.length && ' No standby waits.'),
    standbys.length > 0 &&
      h(
        'ul',
        { class: 'entries' },
        holders.map((row) => standby(row, { tone: 'busy', word: 'Holder' })),
        waiting.map((row, place) =>
          standby(
            row,
            standbyState(row, place),
            row.State === 'waiting' &&
              action('Move here', denied || row.Obstacle, () => move(volume, row, sameVolume(volume))),
          ),
        ),
      ),
  )
}

/** @param {Standby} row @param {number} place @returns {State} */
export function standbyState({ State: state, Obstacle: obstacle, Difference: difference }, place) {
  const why = obstacle || difference
  if (state === 'called') return { tone: 'wait', word: 'Taking over' }
  return { tone: why ? 'warn' : 'idle', word: `Standby ${place + 1}`, why }
}

/** @param {Standby} row @param {State} state @param {import('../dom.js').Child} [button] */
const standby = (row, state, button) =>
  h(
    'li',
    { key: row.NodeID },
    stateOf(state),
    h('div', {}, nodeLink(row.NodeID, row.NodeName), h('small', { class: 'line' }, 'since ', ago(row.Since))),
    button,
  )

/**
 * @param {{ID: string, Namespace: string}} volume @param {Standby} target
 * @param {import('../parts/conditions.js').Condition} about The volume as the page shows it.
 */
export function move(volume, target, about) {
  const node = target.NodeName || short(target.NodeID)
  confirm({
    title: `Move ${volume.ID} to ${node}?`,
    consequence: [
      `Its holder stops its command and unmounts the volume. Then the command starts on ${node}.`,
      'If the holder’s host is down, nothing moves until that host is back or fenced.',
    ],
    does: 'Move',
    about,
    act: (_, write) =>
      write(`volume/csi/${segment(volume.ID)}/move`, {
        method: 'PUT',
        query: { namespace: volume.Namespace },
        body: { NodeID: target.NodeID },
      }),
  })
}
