/** The changes of volumes and their authors, the newest first. */

import { volumeAddress } from '../address.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { bytes, capital } from '../words.js'
import { withCode } from './pieces.js'
import { ago, clock } from './time_ago.js'

/** @typedef {import('../answers.js').ChangeView} Change */

/** @param {Change[]} changes @param {boolean} [named] Whether each names its volume; a restore has none. */
export const timeline = (changes, named = false) =>
  h(
    'ol',
    { class: 'timeline' },
    changes.map((change) => entry(change, named)),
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
      change.ID ? withCode(summary(change)) : h('b', {}, capital(change.Summary)),
      change.By && !isSaidTwice(change) && h('small', {}, ` by ${change.PlainBy ?? change.By}`),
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
              h('dt', {}, field.Name),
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

/** "by container pg on db-a by node db-a" would name the host twice. @param {Change} change */
const isSaidTwice = ({ PlainBy: caller = '', PlainSummary: words = '' }) =>
  caller.startsWith('node ') && `${words} `.includes(` on ${caller.slice('node '.length)} `)

const isSize = (/** @type {string} */ name) => name.includes('capacity')

/** The server's words, but a growth has units. @param {Change} change */
function summary({ Summary: released, PlainSummary: words = released, Failover: failover, Fields: fields }) {
  if (failover) return `${failover}; ${words}`
  const grown = fields.every((field) => isSize(field.Name)) && fields.find((field) => field.Name === 'capacity')
  return grown && grown.Old && grown.New ? `capacity ${bytes(Number(grown.Old))} → ${bytes(Number(grown.New))}` : words
}

/** @param {string} name @param {unknown} value */
function shown(name, value) {
  if (value === null || value === '') return 'nothing'
  if (typeof value === 'number' && isSize(name)) return bytes(value)
  return typeof value === 'string' ? value : JSON.stringify(value)
}
