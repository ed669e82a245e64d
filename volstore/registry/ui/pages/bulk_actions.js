/**
 * Actions on the volumes that are selected in the list.
 *
 * Each volume gets a request of its own, which applies only to the volume as it was selected. So one refusal doesn't
 * stop the others. A report then shows each volume's outcome, and keeps following the operations that have begun.
 * The volumes for which the action failed stay selected.
 */

import { attempt, get, segment } from '../api.js'
import { h, patch } from '../dom.js'
import { action, confirm, isUnderWay, modal, POLL_INTERVAL } from '../parts/action.js'
import { OWN, sameVolume, writeIf } from '../parts/conditions.js'
import { namespaceTag, stateOf } from '../parts/pieces.js'
import { inWords } from '../parts/refusals.js'
import { draw, show } from '../showing.js'
import { bytes, counted, period } from '../words.js'
import { beginSnapshot, DESPITE_SNAPSHOTS, keepOf, snapshotName, timeInName } from './lifecycle_actions.js'
import { scheduleFields, scheduleSetter } from './schedules.js'
import { removals, setProtected } from './volume_actions.js'

/** @typedef {import('../answers.js').FoundVolumeView} FoundVolume */
/** @typedef {import('../answers.js').OperationView} VolumeOperation */
/** @typedef {import('../words.js').State} State */
/** @typedef {Map<string, FoundVolume>} Selection */
/**
 * @typedef {(write: import('../parts/conditions.js').Write, volume: FoundVolume) => Promise<VolumeOperation | void>} Act
 *   Returns the operation that was begun.
 */

const pathOf = (/** @type {FoundVolume} */ volume) => `volume/csi/${segment(volume.ID)}`

/** Whether a plugin can act on the disk of any selected volume. @param {Selection} selection */
const hasDisks = (selection) => [...selection.values()].some((volume) => !volume.OnlyListed)

/**
 * @param {Selection} selection @param {string} denied Why the token may snapshot or delete no volume.
 * @param {string} readOnly Why the token may change no volume at all.
 */
export const selectionBar = (selection, denied, readOnly) =>
  selection.size > 0 &&
  h(
    'div',
    { class: 'actions selection', key: 'selection', role: 'group', 'aria-label': 'Selected volumes' },
    h('b', {}, `${selection.size} selected`),
    hasDisks(selection) && [
      action('Take snapshots', denied, () => snapshot(selection)),
      action('Set schedule', denied, () => schedule(selection)),
    ],
    action('Protect', readOnly, () => protect(selection, true)),
    action('Unprotect', readOnly, () => protect(selection, false)),
    action('Deregister', readOnly, () => deregister(selection)),
    hasDisks(selection) && action('Delete', denied, () => destroy(selection), 'careful'),
    action('Clear', '', () => {
      selection.clear()
      draw()
    }),
  )

/** @param {Iterable<[FoundVolume, State | undefined]>} rows */
const volumeList = (rows) =>
  h(
    'ul',
    { class: 'outcomes', tabindex: '0', 'aria-label': 'Volumes' },
    [...rows].map(([volume, state]) =>
      h('li', {}, h('span', {}, namespaceTag(volume.Namespace), h('code', {}, volume.ID)), state && stateOf(state)),
    ),
  )

/** @param {Selection} selection */
const names = (selection) => volumeList([...selection.values()].map((volume) => [volume, undefined]))

/** @param {Selection} selection */
const snapshot = (selection) =>
  confirm({
    title: `Take snapshots of ${counted(selection.size, 'volume')}`,
    consequence: ['The snapshots are taken one after another, not at the same moment.', names(selection)],
    fields: [
      {
        name: 'ending',
        label: 'End of each name',
        needed: true,
        value: timeInName(),
        hint: 'Each name begins with the ID of its volume.',
      },
    ],
    does: 'Take snapshots',
    danger: false,
    about: OWN,
    act: async ({ ending }) =>
      void report('Snapshots', selection, (write, volume) =>
        beginSnapshot(write, volume, snapshotName(volume, ending)),
      ),
  })

/** @param {Selection} selection */
const schedule = (selection) =>
  confirm({
    title: `Schedule of ${counted(selection.size, 'volume')}`,
    consequence: [names(selection)],
    fields: scheduleFields(),
    does: 'Save',
    danger: false,
    about: OWN,
    act: async (chosen) => {
      const set = scheduleSetter(chosen)
      void report('Schedules', selection, async (write, volume) => void (await set(write, volume)))
    },
  })

/** @param {Selection} selection @param {boolean} wanted */
const protect = (selection, wanted) =>
  confirm({
    title: `${wanted ? 'Protect' : 'Unprotect'} ${counted(selection.size, 'volume')}?`,
    consequence: [
      `Afterwards, these volumes can${wanted ? '’t' : ''} be ${removals(hasDisks(selection))}.`,
      names(selection),
    ],
    does: wanted ? 'Protect them' : 'Lift the protection',
    danger: !wanted,
    about: OWN,
    act: async () => void report('Protection', selection, (write, volume) => setProtected(write, volume, wanted)),
  })

/** @param {Selection} selection */
const deregister = (selection) =>
  confirm({
    title: `Deregister ${counted(selection.size, 'volume')}?`,
    consequence: [
      'Nobody can claim these volumes until they are restored or registered again. Their disks and data stay.',
      'A volume that is protected or in use is refused.',
      names(selection),
    ],
    does: 'Deregister them',
    typed: `deregister ${counted(selection.size, 'volume')}`,
    about: OWN,
    act: async () =>
      void report('Deregister', selection, async (write, volume) => {
        await write(pathOf(volume), { method: 'DELETE', query: { namespace: volume.Namespace } })
      }),
  })

/**
 * What a delete would do to the volume now. If the volume must not be deleted, this throws an error with the reason.
 * @param {FoundVolume} volume @returns {Promise<string>} Its time in the bin; empty if its data are destroyed at once.
 */
async function timeInBin(volume) {
  const query = { namespace: volume.Namespace }
  const [present, facts, disk] = await Promise.all(
    ['', '/facts', '/disk'].map((part) => get(pathOf(volume) + part, query)),
  )
  if (present.ExternalID !== volume.ExternalID) throw new Error('It has another disk than when you selected it.')
  if (volume.OnlyListed || disk.CanDelete === false)
    throw new Error('Its plugin can’t delete its disk. Deregister it instead.')
  if (facts.Protected) throw new Error('It is protected.')
  if ([present.ReadClaims, present.WriteClaims, present.PastClaims].some((claims) => Object.keys(claims).length)) {
    throw new Error('It is in use.')
  }
  return keepOf(facts)
}

/** @param {FoundVolume} volume @param {{value?: string, error?: Error}} plan @returns {State} */
function fate(volume, { value: keep, error }) {
  const size = volume.Capacity ? bytes(volume.Capacity) : ''
  if (error) return { tone: 'idle', word: 'Not deleted', why: error.message }
  if (keep) return { tone: 'warn', word: `In the bin for ${period(keep)}, then destroyed`, why: size }
  return { tone: 'bad', word: 'Destroyed at once', why: size }
}

/** Whether the selected volumes are being read for a delete: a second click must not open a second dialog. */
let planning = false

/**
 * Ask, and then delete. The dialog says for each volume whether it goes to the bin or is destroyed at once. A volume
 * for which that has changed by the time of its delete is left alone.
 * @param {Selection} selection
 */
async function destroy(selection) {
  if (planning) return
  planning = true
  const volumes = [...selection.values()]
  const plans = new Map(
    await Promise.all(volumes.map(async (volume) => /** @type {const} */ ([volume, await attempt(timeInBin(volume))]))),
  )
  planning = false
  const doomed = [...plans.values()].filter((plan) => !plan.error)
  const atOnce = doomed.filter((plan) => !plan.value).length
  // A long list scrolls, so the volumes whose data are destroyed come first, and those that are spared last.
  const mildness = (/** @type {{value?: string, error?: Error}} */ plan) => (plan.error ? 2 : plan.value ? 1 : 0)
  const worstFirst = [...plans].sort(([, plan], [, other]) => mildness(plan) - mildness(other))
  const fates = volumeList(worstFirst.map(([volume, plan]) => [volume, fate(volume, plan)]))
  if (!doomed.length) return closable(h('h2', {}, 'None of these volumes can be deleted'), fates)
  confirm({
    title: `Delete ${counted(doomed.length, 'volume')} with all data?`,
    consequence: [
      atOnce > 0 && h('b', {}, `The data of ${counted(atOnce, 'volume')} are destroyed at once. This can’t be undone.`),
      fates,
    ],
    options: [{ ...DESPITE_SNAPSHOTS, label: 'Despite their snapshots' }],
    does: 'Delete volumes and data',
    typed: `delete ${counted(doomed.length, 'volume')}`,
    about: OWN,
    act: async ({ despite }) =>
      void report('Delete', selection, async (write, volume) => {
        const plan = plans.get(volume) ?? { error: new Error('It wasn’t selected when you confirmed.') }
        if (plan.error) throw plan.error
        const about = { KeepDeleted: plan.value }
        const query = { namespace: volume.Namespace, detach: true, despite_snapshots: despite }
        return (await write(`${pathOf(volume)}/delete`, { method: 'DELETE', query, about })).value.Operations[0]
      }),
  })
}

/** @param {import('../dom.js').Child[]} content */
function closable(...content) {
  const button = h('button', { type: 'button', class: 'main', autofocus: true, onclick: () => close() }, 'Close')
  const close = modal(content, h('div', { class: 'buttons' }, button))
}

/** @param {string} why @returns {State} */
const failed = (why) => ({ tone: 'bad', word: 'Failed', why })

/** @param {VolumeOperation | void} operation @returns {State} */
function outcomeOf(operation) {
  if (!operation || operation.State === 'done') return { tone: 'ok', word: 'Done' }
  if (isUnderWay(operation)) return { tone: 'wait', word: 'Under way', why: operation.Error }
  return failed(operation.Error || `The operation is ${operation.State}.`)
}

/**
 * Act on each volume in turn, and show the outcomes until the report is closed. Closing it stops the action: the
 * volumes whose turn hasn't come stay selected.
 * @param {string} title @param {Selection} selection @param {Act} act
 */
async function report(title, selection, act) {
  const rows = [...selection].map(([key, volume]) => ({
    key,
    volume,
    state: /** @type {State} */ ({ tone: 'idle', word: 'Not begun' }),
    operation: /** @type {VolumeOperation | void} */ (undefined),
  }))
  const body = h('div', { class: 'form' })
  const having = (/** @type {string} */ tone) => rows.filter((row) => row.state.tone === tone)
  function drawReport() {
    const [done, bad, waiting, left] = ['ok', 'bad', 'wait', 'idle'].map(having)
    const counts = [
      `${done.length} of ${rows.length} done${bad.length ? `, ${bad.length} failed` : ''}.`,
      left.length > 0 && ' If you close this now, the volumes marked “Not begun” are left alone.',
      waiting.length > 0 && ' Operations that are under way continue, and are listed under Operations.',
    ]
    const inOrder = [...bad, ...waiting, ...left, ...done]
    patch(body, h('p', { role: 'status' }, counts), volumeList(inOrder.map((row) => [row.volume, row.state])))
  }
  closable(h('h2', {}, title), body)
  for (const row of rows) {
    if (!body.isConnected) break
    drawReport()
    /** @type {import('../parts/conditions.js').Write} */
    const write = (path, request) =>
      writeIf(path, { ...request, about: { ...sameVolume(row.volume), ...request.about } })
    const { value: operation, error } = await attempt(act(write, row.volume))
    Object.assign(row, { operation, state: error ? failed(inWords(error)) : outcomeOf(operation) })
    if (row.state.tone !== 'bad') selection.delete(row.key)
  }
  drawReport()
  await show()
  while (body.isConnected && having('wait').length) {
    await new Promise((resume) => setTimeout(resume, POLL_INTERVAL))
    for (const row of having('wait')) {
      const query = { namespace: row.volume.Namespace }
      const { value, error } = await attempt(get(`operation/${segment(row.operation?.ID ?? '')}`, query))
      row.state = error ? { ...row.state, why: error.message } : outcomeOf(value)
      if (row.state.tone === 'bad') selection.set(row.key, row.volume)
    }
    drawReport()
    draw()
  }
}
