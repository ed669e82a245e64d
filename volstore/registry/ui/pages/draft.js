/**
 * The volume that somebody writes in the form, and what is wrong with it.
 *
 * A draft keeps what the user has typed apart from its base, which is the volume of a file or the registered volume. So
 * the base can change under the form, and neither the typed text nor a field that the form doesn't show is lost.
 *
 * @typedef {Record<string, any>} Volume A volume with the API's fields.
 */

import { bytes, parseSize, visible } from '../words.js'

/** The form's fields that are maps, with a line for each entry. */
export const MAPS = ['Meta', 'Secrets', 'Parameters', 'Context']
const TEXTS = ['ID', 'Name', 'Namespace', 'ExternalID', 'PluginID']
export const BOUNDS = ['RequestedCapacityMin', 'RequestedCapacityMax']
const SIZES = ['Capacity', ...BOUNDS]
const FIELDS = [...TEXTS, ...SIZES, 'Modes', 'Topologies', 'FSType', 'MountFlags', ...MAPS]

/** A read shows this in place of the mount flags. Sent back alone, it keeps them. */
export const REDACTED = '[REDACTED]'

const BLANK = {
  Namespace: 'default',
  RequestedCapabilities: [{ AccessMode: 'single-node-writer', AttachmentMode: 'file-system' }],
}

/** The fields that a change must repeat. The server knows redacted mount flags again. */
const REPEATED = 'ID Name Namespace ExternalID PluginID Context MountOptions RequestedCapabilities RequestedTopologies'

/** Whether a line can hold this entry of a map. The others aren't shown, and stay. @param {[string, string]} entry */
const fitsALine = ([name, value]) => name === name.trim() && !name.includes('=') && !/[\r\n]/.test(name + value)

/** @param {string} text */
const filledLines = (text) => text.split('\n').filter((line) => line.trim())

/**
 * Blanks around a name or a value don't count. Only a stored value keeps its blanks, while its line is left alone.
 * @param {string} text @param {Record<string, string>} [stored] @returns {[string, string][]}
 */
const entriesOf = (text, stored) =>
  filledLines(text).map((line) => {
    const [name, value] = [line.slice(0, line.indexOf('=')).trim(), line.slice(line.indexOf('=') + 1)]
    return [name, value === stored?.[name] ? value : value.trim()]
  })

/** The access mode and the attachment mode in each line of the field Modes. @param {string} text */
export const modesOf = (text) => filledLines(text).map((line) => line.split(' '))

/** @param {string[][]} modes */
export const textOfModes = (modes) => modes.map((mode) => mode.join(' ')).join('\n')

/** @param {[string, string][]} entries */
const linesOf = (entries) => entries.map((entry) => entry.join('=')).join('\n')

/** A topology's segments are at its top, or in a field of their own. @param {Volume} topology */
const isFlat = (topology) => typeof topology.Segments !== 'object'

/** @param {Volume} topology @returns {[string, string][]} */
const segmentsOf = (topology) => Object.entries((isFlat(topology) ? topology : topology.Segments) ?? {})

/** A line of the field Topologies, with a line for each segment. @param {string} line */
const segmentLines = (line) => line.replaceAll(',', '\n')

/**
 * The API changes the topologies only of a free volume that was registered with its modes at its top, which is the only
 * kind that shows an access mode while it is free. The form also needs a line to hold each topology.
 * @param {Volume} volume
 */
export const hasOpenTopologies = ({ AccessMode, ReadAllocs, WriteAllocs, Topologies }) =>
  Boolean(AccessMode) &&
  Object.keys({ ...ReadAllocs, ...WriteAllocs }).length === 0 &&
  /** @type {Volume[]} */ (Topologies ?? [])
    .flatMap(segmentsOf)
    .every(([name, value]) => fitsALine([name, value]) && value === value.trim() && !(name + value).includes(','))

/** A volume's field as the form shows it. @param {Volume} volume @param {string} name @returns {string} */
export function textOf(volume, name) {
  if (MAPS.includes(name)) return linesOf(Object.entries(volume[name] ?? {}).filter(fitsALine))
  if (SIZES.includes(name)) return volume[name] ? bytes(volume[name]) : ''
  if (name === 'Topologies')
    return /** @type {Volume[]} */ (volume.Topologies ?? [])
      .map((topology) => linesOf(segmentsOf(topology).sort()).replaceAll('\n', ', '))
      .join('\n')
  if (name === 'FSType') return volume.MountOptions?.FSType ?? ''
  if (name === 'MountFlags') return (volume.MountOptions?.MountFlags ?? []).join('\n')
  if (name !== 'Modes') return volume[name] ?? ''
  /** @type {Volume[]} */
  const modes = volume.RequestedCapabilities?.length ? volume.RequestedCapabilities : [volume]
  return textOfModes(modes.filter((mode) => mode.AccessMode).map((mode) => [mode.AccessMode, mode.AttachmentMode]))
}

export class Draft {
  /** @type {Volume} */
  #base
  /** What the user has typed or chosen, by field. @type {Map<string, string>} */
  #typed = new Map()
  /** The fields whose typed text a file has covered. The text comes back when the file goes. @type {Set<string>} */
  #covered = new Set()
  /** The last volume that the file had. @type {Volume} */
  #filed = {}
  #hasFile = false

  /** The server's refusals by field, until the field changes. @type {Record<string, string>} */
  refusals = {}
  /** Whether the volume shall have no secrets, not even those of a volume in the bin that has its disk. */
  dropsSecrets = false

  /** @param {Volume} [registered] The volume to change. Without it, the draft is of a new volume. */
  constructor(registered) {
    this.registered = registered
    this.#base = registered ?? BLANK
  }

  /** @param {string} name */
  text(name) {
    const typed = this.#hasFile && this.#covered.has(name) ? undefined : this.#typed.get(name)
    return typed ?? textOf(this.#base, name)
  }

  /** @param {string} name @param {string} text */
  type(name, text) {
    this.#typed.set(name, text)
    this.#covered.delete(name)
    delete this.refusals[name]
  }

  /** The fields that differ from the base. */
  edited() {
    return FIELDS.filter((name) => this.text(name).trim() !== textOf(this.#base, name).trim())
  }

  /** The entries of a map that no line can hold. @param {string} name @returns {[string, string][]} */
  unshown(name) {
    return Object.entries(this.#base[name] ?? {}).filter((entry) => !fitsALine(entry))
  }

  /** Fill the form from a file's volume, or take the file out of it again. @param {Volume} [volume] */
  file(volume) {
    this.#hasFile = volume !== undefined
    this.#base = volume ? { ...volume, Namespace: volume.Namespace || 'default' } : BLANK
    this.refusals = {}
    if (!volume) return
    for (const name of FIELDS) {
      if (!textOf(volume, name)) this.#covered.delete(name)
      else if (textOf(volume, name) !== textOf(this.#filed, name)) this.#covered.add(name)
    }
    this.#filed = volume
  }

  /**
   * Go on from the volume as it is now. The user's edits stay, and in a map so do the entries that somebody else has
   * changed and the user hasn't.
   * @param {Volume} now
   */
  rebase(now) {
    const edited = this.edited()
    for (const name of FIELDS) {
      if (!edited.includes(name)) this.#typed.delete(name)
      else if (MAPS.includes(name)) {
        const before = new Map(entriesOf(textOf(this.#base, name), this.#base[name]))
        const mine = new Map(entriesOf(this.text(name), this.#base[name]))
        const merged = new Map(entriesOf(textOf(now, name), now[name]))
        for (const key of before.keys()) if (!mine.has(key)) merged.delete(key)
        for (const [key, value] of mine) if (before.get(key) !== value) merged.set(key, value)
        this.#typed.set(name, linesOf([...merged]))
      }
    }
    this.#base = this.registered = now
  }

  /** The volume to send. What a change leaves out, such as labels and secrets, stays as it is. @returns {Volume} */
  volume() {
    const base = this.#base
    // A volume that was registered with modes at its top keeps that form only if they are sent back.
    const repeated = [...REPEATED.split(' '), 'AccessMode', 'AttachmentMode']
    const made = this.registered ? Object.fromEntries(repeated.map((name) => [name, base[name]])) : { ...base }
    // The API takes the minimum and the maximum size as a pair.
    if (this.edited().some((name) => BOUNDS.includes(name))) for (const name of BOUNDS) made[name] = base[name]
    for (const name of this.edited()) {
      const text = this.text(name)
      if (TEXTS.includes(name)) made[name] = text.trim()
      else if (MAPS.includes(name))
        made[name] = Object.fromEntries([...this.unshown(name), ...entriesOf(text, base[name])])
      else if (SIZES.includes(name)) made[name] = text.trim() && !sizeFault(text) ? parseSize(text) : 0
      else if (name === 'Topologies')
        made.Topologies = filledLines(text)
          .map((line) => Object.fromEntries(entriesOf(segmentLines(line))))
          .map((Segments) => (base.Topologies?.some(isFlat) ? Segments : { Segments }))
      else if (name === 'FSType') made.MountOptions = { ...made.MountOptions, FSType: text.trim() }
      else if (name === 'MountFlags')
        made.MountOptions = { ...made.MountOptions, MountFlags: filledLines(text).map((flag) => flag.trim()) }
      else {
        made.RequestedCapabilities = modesOf(text).map(([AccessMode, AttachmentMode]) => ({
          AccessMode,
          AttachmentMode,
        }))
        delete made.AccessMode
        delete made.AttachmentMode
      }
    }
    if (this.dropsSecrets) made.Secrets ??= {}
    return made
  }

  /** The draft's errors, by field. @returns {Record<string, string>} */
  faults() {
    const found = this.registered ? {} : identityFaults(this.volume())
    for (const name of this.edited()) {
      const text = this.text(name)
      const isLastBound = BOUNDS.includes(name) && BOUNDS.every((bound) => !this.text(bound).trim())
      const staysSet = this.registered && (['Name', 'Capacity'].includes(name) || isLastBound)
      const fault = staysSet && !text.trim() ? 'This can be replaced, but not emptied.' : CHECKS[name]?.(text)
      if (fault) found[name] = fault
    }
    return { ...this.refusals, ...found }
  }
}

/** The errors, by field, in what a volume keeps for life. @param {Volume} volume @returns {Record<string, string>} */
export function identityFaults({ ID: id = '', ExternalID: disk = '', PluginID: plugin }) {
  /** @type {Record<string, string>} */
  const found = {}
  const odd = /[\s/?#%\p{Cc}]/u.exec(id)
  if (!id) found.ID = 'Every volume needs an ID.'
  else if (odd) found.ID = `An ID can’t contain ${odd[0].trim() ? odd[0] : 'white space'}.`
  else if (id === '.' || id === '..') found.ID = 'This would mean another place in an address.'
  if (!disk.trim()) found.ExternalID = 'Give the ID by which the provider knows the disk. It can’t be added later.'
  else if (disk !== disk.trim()) found.ExternalID = 'An external ID can’t begin or end with white space.'
  else if (disk !== visible(disk)) found.ExternalID = `This has an invisible character: ${disk}`
  if (!plugin) found.PluginID = 'Choose the plugin that mounts it.'
  return found
}

/** @param {string} text */
function linesFault(text) {
  const wrong = text.split('\n').find((line) => line.trim() && !/^[^=]+=/.test(line.trim()))
  if (wrong) return `“${wrong.trim().slice(0, 40)}” is no name=value.`
  const names = entriesOf(text).map(([name]) => name)
  const twice = names.find((name, place) => names.indexOf(name) < place)
  return twice && `“${twice.slice(0, 40)}” is given twice.`
}

/** @param {string} text */
function sizeFault(text) {
  try {
    if (text.trim()) parseSize(text)
    return undefined
  } catch (error) {
    return /** @type {Error} */ (error).message
  }
}

/** The error in a field's text, by field. @type {Record<string, (text: string) => string | false | undefined>} */
const CHECKS = {
  ...Object.fromEntries(MAPS.map((name) => [name, linesFault])),
  ...Object.fromEntries(SIZES.map((name) => [name, sizeFault])),
  Topologies: (text) => filledLines(text).map(segmentLines).map(linesFault).find(Boolean),
  Modes: (text) => new Set(filledLines(text)).size < filledLines(text).length && 'A mode is given twice.',
  MountFlags: (text) =>
    text.includes(REDACTED) &&
    text.trim() !== REDACTED &&
    `${REDACTED} stands for all present flags. To change any, write all flags in its place.`,
}

/** The fields in which two readings of a volume differ. @param {Volume} one @param {Volume} other */
export const differences = (one, other) =>
  [...REPEATED.split(' '), 'Meta', 'Parameters', 'Topologies', ...SIZES].filter(
    (name) => JSON.stringify(one[name]) !== JSON.stringify(other[name]),
  )
