/** The dialogs that send a draft: a register, which never replaces a volume, and a change of the volume that was read. */

import { to, volumeAddress } from '../address.js'
import { attempt, get, Refused, segment } from '../api.js'
import { h } from '../dom.js'
import { confirm, tell } from '../parts/action.js'
import { OWN } from '../parts/conditions.js'
import { inWords, isOutdated } from '../parts/refusals.js'
import { draw } from '../showing.js'
import { counted } from '../words.js'
import { ownersOf } from './disks.js'
import { differences, textOf } from './draft.js'

/** @typedef {import('./draft.js').Draft} Draft */
/** @typedef {import('./draft.js').Volume} Volume */
/** @typedef {{text: string, kept?: {Namespace: string, ID: string}}} DiskWarning `kept`: the disk's volume in the bin. */

/** The fields' names for people. @type {Record<string, string>} */
export const LABELS = {
  ExternalID: 'External ID',
  PluginID: 'Plugin',
  Capacity: 'Size',
  Modes: 'Access modes',
  FSType: 'File system',
  MountFlags: 'Mount flags',
  Meta: 'Labels',
  RequestedCapabilities: 'Access modes',
  MountOptions: 'Mount options',
  RequestedTopologies: 'Requested topologies',
  RequestedCapacityMin: 'Minimum size',
  RequestedCapacityMax: 'Maximum size',
}

/** @param {string[]} names */
const listed = (names) => names.map((name) => LABELS[name] ?? name).join(' and ')

/** @param {Volume} volume */
const placeOf = (volume) => ({ Namespace: volume.Namespace || 'default', ID: volume.ID })

/** @param {Volume} volume */
export const changeLink = (volume) =>
  h('a', { href: to(['register', placeOf(volume).Namespace, volume.ID]) }, `Change ${volume.ID}`)

/** The registered volume with this volume's ID. @param {Volume} volume @param {AbortSignal} [signal] */
export const read = (volume, signal) =>
  get(`volume/csi/${segment(volume.ID)}`, { namespace: placeOf(volume).Namespace }, signal)

/**
 * Warn if a volume's disk is registered already, is that of an earlier volume of the same file, or is in the bin.
 * @param {Volume[]} volumes @param {AbortSignal} [signal] @returns {Promise<DiskWarning[]>} One for each volume.
 */
export const diskWarnings = (volumes, signal) =>
  Promise.all(
    volumes.map(async (volume, place) => {
      const { ID: id, PluginID: plugin, ExternalID: disk } = volume
      const { registered, kept } = await ownersOf(volume, signal)
      const other =
        registered ?? volumes.slice(0, place).find((row) => disk && row.PluginID === plugin && row.ExternalID === disk)
      const which = (/** @type {Volume} */ owner) => `volume ${owner.ID} in namespace ${placeOf(owner).Namespace}`
      if (other) {
        const twice = `As ${id || 'a second volume'}, it would have the same data under two names.`
        return { text: `The disk ${disk} belongs to ${which(other)} already. ${twice}` }
      }
      const lost = 'A register doesn’t bring back its labels, context, mount options and secrets.'
      return kept ? { text: `The disk ${disk} is in the bin, as ${which(kept)}. ${lost}`, kept } : { text: '' }
    }),
  )

/** @param {DiskWarning} [warning] */
export const warningText = ({ text, kept } = { text: '' }) =>
  text && [text, kept && [' ', h('a', { href: volumeAddress(kept) }, `Restore ${kept.ID} instead`)]]

/** The words by which the server's refusals name the form's fields. The most specific come first. */
const NAMED = Object.entries({
  MountFlags: /mount ?(flag|option)/i,
  Meta: /\blabel|\bmeta\b/i,
  Secrets: /\bsecret/i,
  Parameters: /\bparameter/i,
  Context: /\bcontext/i,
  ExternalID: /external ?id/i,
  Modes: /capabilit|access mode/i,
  RequestedCapacityMax: /max requested capacity/i,
  Capacity: /\bcapacity/i,
  ID: /volume id/i,
  Name: /volume name|validation: name/i,
})

/**
 * Put a refusal beside the field that it names. The API has no codes for fields, and a wrong guess only moves the text.
 * @param {Draft} draft @param {unknown} error @returns {boolean} False if it names no field.
 */
function placed(draft, error) {
  if (!(error instanceof Refused && [400, 409].includes(error.status))) return false
  const words = error.message.replace(/"[^"]*"/g, '').replaceAll(` ${draft.text('ID')}:`, '')
  const shown = NAMED.filter(([name]) => document.getElementById(name))
  const [name] = shown.find(([, pattern]) => pattern.test(words)) ?? []
  if (!name) return false
  refuse(draft, name, inWords(error))
  return true
}

/** @param {Draft} draft @param {string} name @param {string} why */
function refuse(draft, name, why) {
  draft.refusals[name] = why
  draw()
  // The dialog gives the focus back to its button when it closes.
  document.querySelector('dialog')?.addEventListener('close', focusFault)
}

export const focusFault = () => /** @type {HTMLElement | null} */ (document.querySelector('[aria-invalid]'))?.focus()

/**
 * @param {Volume[]} volumes @param {DiskWarning[]} warnings @param {Draft | undefined} draft The form, unless a file has
 *   several volumes.
 * @param {() => void} done
 */
export function askToRegister(volumes, warnings, draft, done) {
  confirm({
    title: `Register ${draft ? volumes[0].ID : counted(volumes.length, 'volume')}?`,
    consequence: [
      ...warnings.map((warning) => warning.text && h('b', {}, warningText(warning))),
      `Namespace: ${[...new Set(volumes.map((volume) => placeOf(volume).Namespace))].join(', ')}.`,
      'What is registered can be claimed and mounted. No disk is made or changed.',
    ],
    does: 'Register now',
    danger: false,
    about: OWN,
    act: async (_, write) => {
      const query = { namespace: placeOf(volumes[0]).Namespace, cas: volumes.map(() => 0).join(',') }
      const body = { Volumes: volumes.map((volume) => ({ ...volume, ...placeOf(volume) })) }
      const { error } = await attempt(write('volumes', { method: 'PUT', query, body }))
      if (isOutdated(error)) throw await taken(volumes)
      if (error && draft && placed(draft, error)) return
      if (error) throw error
      done()
      location.hash = draft ? volumeAddress(placeOf(volumes[0])) : to(['volumes'], { sort: 'changed', order: 'down' })
    },
  })
}

/** The error for volumes of which some exist. @param {Volume[]} volumes */
async function taken(volumes) {
  const found = await Promise.all(volumes.map((volume) => attempt(read(volume))))
  const there = found.flatMap(({ value }) => value ?? [])
  const which = there.map((volume) => volume.ID).join(', ') || 'a volume with this ID'
  const error = new Error(`Nothing was registered, because ${which} ${there[1] ? 'exist' : 'exists'} already.`)
  return Object.assign(error, { link: there[0] && changeLink(there[0]) })
}

/** @param {Draft} draft @param {() => void} done */
export function askToChange(draft, done) {
  const place = placeOf(draft.volume())
  const edited = [...new Set([...draft.edited(), ...(draft.dropsSecrets ? ['Secrets'] : [])])]
  const secrets = draft.text('Secrets').trim()
    ? 'The new secrets replace all present ones.'
    : 'Its secrets are removed.'
  confirm({
    title: `Change ${place.ID}?`,
    consequence: [
      edited.length ? `You have changed: ${listed(edited)}.` : 'You have changed nothing.',
      edited.includes('Secrets') ? secrets : 'Its secrets stay.',
      raisesMinimum(draft)
        ? h('b', {}, 'If a plugin can grow its disk, the disk grows to the minimum size, and can never shrink again.')
        : 'No disk is made or changed.',
    ],
    does: 'Change now',
    danger: false,
    about: OWN,
    act: async (_, write) => {
      // The body is a single volume, which is the form that even a server with strict_register takes for a change.
      const send = () => {
        const query = {
          namespace: place.Namespace,
          keep_secrets: !draft.dropsSecrets,
          empty_removes: true,
          cas: draft.registered?.ModifyIndex,
        }
        return attempt(write(`volume/csi/${segment(place.ID)}`, { method: 'PUT', query, body: draft.volume() }))
      }
      let { value, error } = await send()
      if (isOutdated(error)) {
        await catchUp(draft)
        ;({ value, error } = await send())
      }
      if (isOutdated(error)) throw new Error('The volume has just changed again. Confirm again to try once more.')
      if (error && placed(draft, error)) return
      if (error) throw error
      if (edited.includes('Topologies') && (await keptItsTopologies(draft))) return refuse(draft, 'Topologies', KEPT)
      done()
      location.hash = volumeAddress(place)
      // The server says only in a warning that it couldn't grow the disk.
      const warned = raisesMinimum(draft) && value?.value?.Warnings
      if (warned) addEventListener('hashchange', () => tell(`${place.ID} is changed`, warned), { once: true })
    },
  })
}

/** @param {Draft} draft */
const raisesMinimum = (draft) => draft.volume().RequestedCapacityMin > draft.registered?.RequestedCapacityMin

const KEPT =
  'All else is changed, but the volume hasn’t taken these topologies. They change only while it is free and has the ' +
  'access mode with which it was registered, and a volume that requires topologies can’t be without them.'

/** The API ignores topologies that it can't take. The draft then goes on from the changed volume. @param {Draft} draft */
async function keptItsTopologies(draft) {
  const sent = draft.volume()
  const now = await read(sent)
  if (textOf(now, 'Topologies') === textOf(sent, 'Topologies')) return false
  draft.rebase(now)
  return true
}

/** Go on from the volume as it is now. Throws if the user must know of that first. @param {Draft} draft */
async function catchUp(draft) {
  const before = /** @type {Volume} */ (draft.registered)
  const { value: now, error } = await attempt(read(before))
  if (error && !(error instanceof Refused && error.status === 404)) throw error
  if (now?.CreateIndex !== before.CreateIndex) {
    const since = now ? ', and another volume has its ID now' : ''
    throw new Error(`Nothing was changed, because this volume has been removed${since}.`)
  }
  const [changed, edited] = [differences(before, now), draft.edited()]
  draft.rebase(now)
  // A claim moves the index too. No read shows whether it was a claim or a change of the secrets.
  if (!changed.length && !draft.dropsSecrets && !edited.includes('Secrets') && !edited.includes('MountFlags')) return
  const both = edited.filter((name) => textOf(before, name) !== textOf(now, name))
  throw new Error(
    `Somebody has just changed ${changed.length ? listed(changed) : 'or claimed this volume'}. ` +
      both
        .map((name) => `${listed([name])} is now: ${textOf(now, name).replaceAll('\n', ', ') || 'empty'}. `)
        .join('') +
      'Confirm again to write your changes over that; the fields and lines that you haven’t edited keep their new values.',
  )
}
