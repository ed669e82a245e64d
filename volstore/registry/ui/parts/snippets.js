/** A volume as commands and files to copy, with the quoting that each needs. */

import { serverAddress } from '../api.js'
import { h } from '../dom.js'
import { codePoint, UNPRINTABLE } from '../words.js'
import { copying, section } from './pieces.js'

/** @typedef {import('../answers.js').AttachedVolumeView} Volume */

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
const forJson = (value) =>
  JSON.stringify(value, null, 2).replace(UNPRINTABLE, (character) =>
    character === '\n' ? character : character.split('').map(escaped).join(''),
  )

/** @param {Volume} volume */
export function snippets(volume) {
  const { ID: id, Namespace: namespace } = volume
  const elsewhere = namespace === 'default' ? '' : ` --namespace=${forShell(namespace)}`
  const address = serverAddress()
  const url = `${address}/v1/volume/csi/${encodeURIComponent(id)}?namespace=${encodeURIComponent(namespace)}`
  return section(
    'Copy as',
    snippet('volstore', `volstore volume status --address=${forShell(address)}${elsewhere} -- ${forShell(id)}`),
    snippet('curl', `curl -H "X-Nomad-Token: $VOLSTORE_TOKEN" ${forShell(url)}`),
    snippet('Terraform', terraform(volume)),
    snippet('JSON', forJson(volume)),
  )
}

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

/** As `nomad_csi_volume_registration` takes it. It doesn't contain secrets and mount flags. @param {Volume} volume */
function terraform(volume) {
  const name = volume.ID.replace(/[^A-Za-z0-9_-]/g, '_').replace(/^(?![A-Za-z_])/, '_')
  const lines = [
    ['volume_id', volume.ID],
    ['name', volume.Name],
    ['namespace', volume.Namespace],
    ['plugin_id', volume.PluginID],
    ['external_id', volume.ExternalID],
  ].map(([field, value]) => `  ${field.padEnd(11)} = ${forHcl(value)}`)
  const capabilities = (volume.RequestedCapabilities ?? []).map(
    (capability) =>
      `\n  capability {\n    access_mode     = ${forHcl(capability.AccessMode)}\n    attachment_mode = ${forHcl(capability.AttachmentMode)}\n  }`,
  )
  const maps = Object.entries({ parameters: volume.Parameters, context: volume.Context }).flatMap(([field, map]) => {
    const pairs = Object.entries(map).map(([key, value]) => `    ${forHcl(key)} = ${forHcl(value)}`)
    return pairs.length ? [`\n  ${field} = {`, ...pairs, '  }'] : []
  })
  const system = volume.MountOptions?.FSType
  if (system) lines.push(`\n  mount_options {\n    fs_type = ${forHcl(system)}\n  }`)
  return [`resource "nomad_csi_volume_registration" "${name}" {`, ...lines, ...capabilities, ...maps, '}'].join('\n')
}
