/** Commands and files to copy, with the quoting that each needs. */

import { h } from '../dom.js'
import { codePoint, UNPRINTABLE } from '../words.js'
import { copying } from './pieces.js'

/** One word for a shell. A control character is spelled by its bytes, which works in any locale. @param {string} text */
export function forShell(text) {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text
  return `'${text.replaceAll("'", "'\\''").replace(UNPRINTABLE, (character) => `'$'${asBytes(character)}''`)}'`
}

/** @param {string} character */
const asBytes = (character) =>
  [...new TextEncoder().encode(character)].map((byte) => `\\x${byte.toString(16).padStart(2, '0')}`).join('')

/** @type {Record<string, string>} */
const ESCAPES = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }

/** @param {string} character */
const escaped = (character) => ESCAPES[character] ?? codePoint(character)

/** A string in HCL. It lacks JSON's `\b` and `\f`, and `${` and `%{` begin templates. @param {string} text */
export function forHcl(text) {
  const inner = text.replace(/["\\]/g, '\\$&').replace(UNPRINTABLE, escaped)
  return `"${inner.replace(/[$%](?=\{)/g, '$&$&')}"`
}

/** JSON escapes a character beyond U+FFFF as its two halves. @param {unknown} value */
export const forJson = (value) =>
  JSON.stringify(value, null, 2).replace(UNPRINTABLE, (character) =>
    character === '\n' ? character : character.split('').map(escaped).join(''),
  )

/**
 * It names the namespace `default` too, because a context or a variable may choose another.
 * @param {string} verb @param {{Namespace: string, ID: string}} volume
 */
export const volumeCommand = (verb, volume) =>
  `volstore volume ${verb} --namespace=${forShell(volume.Namespace)} -- ${forShell(volume.ID)}`

const LONGEST = 50_000

/** @param {string} text */
const cut = (text) => (text.length > LONGEST ? `${text.slice(0, LONGEST)}\n… Copy it to get the rest.` : text)

/** @param {string} name @param {string} text */
export const snippet = (name, text, open = false) =>
  h(
    'details',
    { class: 'snippet', key: name, open },
    h('summary', {}, name),
    h('div', {}, copying(text, name), h('pre', { tabindex: '0', 'aria-label': name }, cut(text))),
  )
