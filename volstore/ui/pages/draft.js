/** The volume that somebody writes. It has the API's fields, so those that the form doesn't show aren't lost. */

import { to, volumeAddress } from '../address.js'
import { ask, attempt, get, Refused, segment } from '../api.js'
import { confirm } from '../parts/action.js'
import { OWN } from '../parts/conditions.js'
import { draw } from '../showing.js'
import { counted } from '../words.js'

/** @typedef {Record<string, any>} Draft */

export const MAPS = ['Secrets', 'Parameters', 'Context']

/** The draft, and the session and address that it belongs to. */
export const writing = {
  of: '',
  /** @type {Draft} */ draft: {},
  /** The maps as typed text, one line for each entry. @type {Record<string, string>} */ lines: {},
  /** Volumes of a file with more than one. @type {Draft[]} */ many: [],
  /** The registered volume with the draft's ID. @type {Draft | null} */ there: null,
  source: '',
  sourceProblem: '',
  tried: false,
}

// A change begins with the volume as it is now, not as it was at the last visit.
addEventListener('hashchange', () => writing.there && (writing.of = ''))

/** @param {Record<string, string> | null} map */
const asLines = (map) =>
  Object.entries(map ?? {})
    .map((pair) => pair.join('='))
    .join('\n')

/** Only these maps are read from their lines, which can't hold values of several lines. */
const edited = () => MAPS.filter((name) => writing.lines[name] !== asLines(writing.draft[name]))

/** @param {Draft} draft */
export function begin(draft) {
  const lines = Object.fromEntries(MAPS.map((name) => [name, asLines(draft[name])]))
  Object.assign(writing, { draft, lines, many: [], tried: false })
}

/** The fields that a change must repeat, or may set. The server knows redacted mount flags again. */
const REPEATED = 'ID Name Namespace ExternalID PluginID Context MountOptions RequestedCapabilities RequestedTopologies'

/** @param {Draft} volume */
export const settable = (volume) => Object.fromEntries(REPEATED.split(' ').map((name) => [name, volume[name]]))

/** The draft's errors, by field. */
export function faults() {
  const { draft, lines } = writing
  /** @type {Record<string, string>} */
  const found = {}
  const id = draft.ID ?? ''
  const odd = /[\s/?#%\p{Cc}]/u.exec(id)
  if (!id) found.ID = 'Every volume needs an ID.'
  else if (odd) found.ID = `An ID can’t contain ${odd[0].trim() ? odd[0] : 'white space'}.`
  else if (id === '.' || id === '..') found.ID = 'This would mean another place in an address.'
  if (!draft.PluginID) found.PluginID = 'Choose the plugin that mounts it.'
  for (const name of edited()) {
    const wrong = (lines[name] ?? '').split('\n').find((line) => line.trim() && !/^[^=]+=/.test(line))
    if (wrong) found[name] = `“${wrong.trim().slice(0, 40)}” is no name=value.`
  }
  if (writing.there?.Context && edited().includes('Context') && !lines.Context.trim())
    found.Context = 'A context can be replaced, but not emptied.'
  return found
}

export function submit() {
  const { draft, lines, many, there } = writing
  writing.tried = true
  if (!many.length && Object.keys(faults()).length) {
    draw()
    return /** @type {HTMLElement} */ (document.querySelector('[aria-invalid]')).focus()
  }
  const maps = Object.fromEntries(edited().map((name) => [name, entries(lines[name])]))
  // This is a function, because the draft takes over what somebody else changes before the user confirms again.
  const volumes = () => (many.length ? many : [{ ...draft, ...maps }])
  // Only a file can remove secrets, with an empty block.
  const isFile = Boolean(writing.source.trim())
  const removes = isFile && volumes().some(({ Secrets }) => Secrets && !Object.keys(Secrets).length)
  const verb = there ? 'Change' : 'Register'
  confirm({
    title: `${verb} ${many.length ? counted(many.length, 'volume') : draft.ID}?`,
    consequence: [
      there
        ? 'Later mounts use the new values.'
        : 'Allocations can claim what is registered. A volume with the same ID is changed.',
      removes ? 'An empty block of secrets removes the secrets.' : 'Its secrets stay unless you gave new ones.',
      'No disk is made or changed.',
    ],
    does: `${verb} now`,
    danger: false,
    about: OWN,
    act: async () => {
      /** @param {number} [cas] */
      const send = (cas) =>
        ask('volumes', {
          method: 'PUT',
          query: { namespace: draft.Namespace, keep_secrets: !removes, cas },
          body: { Volumes: volumes() },
        })
      // A file isn't based on a read, so there is no index to compare.
      await (isFile ? send() : sendIfUnchanged(send))
      writing.of = ''
      location.hash = many.length
        ? to(['volumes'], { sort: 'changed', order: 'down' })
        : volumeAddress({ Namespace: draft.Namespace || 'default', ID: draft.ID })
    },
  })
}

/**
 * Send the draft, unless somebody has changed the volume since the form was filled.
 * @param {(cas: number) => Promise<unknown>} send
 */
async function sendIfUnchanged(send) {
  const { draft, there } = writing
  const { error } = await attempt(send(there?.ModifyIndex ?? 0))
  if (!error) return
  const reason = error instanceof Refused ? error.reason : ''
  if (reason !== 'changed') throw error
  const { value: now } = await attempt(get(`volume/csi/${segment(draft.ID)}`, { namespace: draft.Namespace }))
  if (!now) throw error
  writing.there = now
  if (!there) throw new Error('A volume with this ID exists. Confirm again to change that volume.')
  const changed = REPEATED.split(' ').filter((name) => !isSame(now[name], there[name]))
  const typed = edited()
  // A claim moves the index too. No read shows whether it was a claim or a change of the secrets.
  if (!changed.length && !typed.includes('Secrets')) return send(now.ModifyIndex)
  for (const name of changed.filter((name) => !typed.includes(name) && isSame(draft[name], there[name]))) {
    draft[name] = now[name]
    if (MAPS.includes(name)) writing.lines[name] = asLines(now[name])
  }
  throw new Error(
    `Somebody has just changed ${changed.length ? changed.join(' and ') : 'or claimed this volume'}. ` +
      'Confirm again to write your changes over that; the fields that you haven’t edited keep their new values.',
  )
}

/** @param {unknown} one @param {unknown} other */
const isSame = (one, other) => JSON.stringify(one) === JSON.stringify(other)

/** @param {string} lines */
const entries = (lines) =>
  Object.fromEntries(
    lines
      .split('\n')
      .filter((line) => line.trim())
      .map((line) => [line.slice(0, line.indexOf('=')).trim(), line.slice(line.indexOf('=') + 1)]),
  )
