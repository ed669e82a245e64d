/** The changes of volumes and their authors, the newest first. */

import { volumeAddress } from '../address.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { bytes, capital, modeInWords } from '../words.js'
import { namespaceTag } from './pieces.js'
import { ago, clock } from './time_ago.js'

/** @typedef {import('../answers.js').ChangeView} Change */

const GAP = 'Earlier changes may be missing here, because a history keeps only a volume’s latest changes.'

/** @param {Change[]} changes @param {boolean} [named] Whether each names its volume; a restore has none. */
export const timeline = (changes, named = false) =>
  h(
    'ol',
    { class: 'timeline' },
    changes.map((change) => [entry(change, named), change.GapBefore && h('li', { key: 'gap', class: 'lead' }, GAP)]),
  )

/** @param {Change} change @param {boolean} named */
function entry(change, named) {
  const fields = change.Fields.filter((field) => field.Old !== null || field.New !== null)
  return h(
    'li',
    { key: `${change.Index} ${change.Namespace}/${change.ID}`, class: change.Incident ? 'incident' : null },
    change.Incident && icon('warn'),
    h(
      'span',
      {},
      named && change.ID && [h('a', { href: volumeAddress(change) }, change.ID), change.Incident ? ': ' : ' '],
      change.ID ? summary(change) : h('b', {}, capital(change.Summary)),
      author(change) && h('small', {}, author(change)),
      named && change.ID && [' ', namespaceTag(change.Namespace)],
    ),
    h('span', { class: 'when' }, ago(Date.parse(change.Time) * 1e6), h('small', {}, clock(new Date(change.Time)))),
    fields.length > 0 &&
      h(
        'details',
        {},
        h('summary', {}, 'What changed'),
        h(
          'dl',
          { class: 'facts long' },
          fields.map((field) =>
            h(
              'div',
              {},
              h('dt', {}, capital(nameOf(field.Name))),
              h(
                'dd',
                {},
                h('del', {}, shown(field.Name, field.Old)),
                ' → ',
                h('ins', {}, shown(field.Name, field.New)),
              ),
            ),
          ),
        ),
      ),
  )
}

/** The words that follow a change's summary, if its author is known. @param {Change} change */
export const author = (change) => (change.By && !isSaidTwice(change) ? ` by ${change.PlainBy ?? change.By}` : '')

/** "by container pg on db-a by node db-a" would name the host twice. @param {Change} change */
const isSaidTwice = ({ PlainBy: caller = '', PlainSummary: words = '' }) =>
  caller.startsWith('node ') && `${words} `.includes(` on ${caller.slice('node '.length)} `)

const isSize = (/** @type {string} */ name) => name.includes('capacity')

/** The fields whose stored names say little. @type {Record<string, string>} */
const NAMES = {
  external_id: 'disk',
  meta: 'labels',
  requested_capabilities: 'access modes',
  requested_capacity_min: 'least requested size',
  requested_capacity_max: 'largest requested size',
  access_mode: 'current mode',
}

/** @param {string} name */
const nameOf = (name) => NAMES[name] ?? name.replaceAll('_', ' ')

/** A text shows values of at most so many characters; longer ones are only under "What changed". */
const BRIEF = 60

/** The server's words. For changed fields those have the stored values, so these are worded here. @param {Change} change */
export function summary({
  Summary: released,
  PlainSummary: words = released,
  Failover: failover,
  Fields: fields,
  Cause: cause,
}) {
  if (failover) return `${failover}; ${words}`
  if (!words.startsWith('updated: ') || !fields.length) return words
  const grown = fields.every((field) => isSize(field.Name)) && fields.find((field) => field.Name === 'capacity')
  const each = (grown ? [grown] : fields).map(({ Name: name, Old: old, New: now }) => {
    const values = `${shown(name, old)} → ${shown(name, now)}`
    return `${nameOf(name)} ${(old === null && now === null) || values.length > BRIEF ? 'changed' : values}`
  })
  return `${each.join('; ')}${cause ? ` (${cause})` : ''}`
}

/** A stored value in words. @param {string} name @param {any} value @returns {string} */
function shown(name, value) {
  if (value === null || value === '') return name === 'protected' ? 'by default' : 'nothing'
  if (typeof value === 'number' && isSize(name)) return value ? bytes(value) : 'nothing'
  if (typeof value === 'boolean' || name === 'protected') return String(value) === 'true' ? 'yes' : 'no'
  if (name === 'access_mode') return modeInWords(value)
  if (name === 'requested_capabilities') return value.map(capability).join(', ') || 'nothing'
  if (name === 'mount_options')
    return [value.FSType, value.MountFlags && 'hidden flags'].filter(Boolean).join(' with ') || 'nothing'
  return typeof value === 'object' ? listed(value) || 'nothing' : String(value)
}

/** @param {any} stored A capability's two modes. */
function capability(stored) {
  const [access, attachment] = Object.values(stored)
  return `${modeInWords(access)}${attachment === 'block-device' ? ' as a block device' : ''}`
}

/** The texts of lists and maps, however they are nested. @param {any} value @returns {string} */
function listed(value) {
  if (value === null || typeof value !== 'object') return String(value ?? '')
  const each = Object.entries(value).map(([key, inner]) =>
    Array.isArray(value) || typeof inner === 'object' ? listed(inner) : `${key}=${inner}`,
  )
  return each.filter(Boolean).join(', ')
}
