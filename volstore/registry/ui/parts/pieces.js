/** Small parts that all pages use. */

import { to } from '../address.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { Refused, Unreachable } from '../api.js'
import { grouped, modeInWords, short, visible } from '../words.js'
import { inWords } from './refusals.js'

/** @typedef {import('../dom.js').Child} Child */

/** A state: a sign, a word, and the reason. @param {import('../words.js').State} state */
export const stateOf = ({ tone, word, why }) =>
  h('span', { class: `state ${tone}` }, icon(tone), h('span', {}, h('b', {}, word), why && h('small', {}, why)))

/**
 * A page's head: its title, a summary in one sentence, and the actions.
 * @param {Child} title @param {Child} answer @param {Child[]} actions
 */
export const head = (title, answer, ...actions) =>
  h(
    'header',
    { class: 'head' },
    h('div', {}, h('h1', {}, title), h('p', { role: 'status' }, answer)),
    h('div', { class: 'actions' }, actions),
  )

/** @param {string} title @param {Child[]} content */
export const section = (title, ...content) => h('section', { class: 'card', key: title }, h('h2', {}, title), content)

/** @param {Child} label @param {Child} value @param {Child[]} details */
export const figure = (label, value, ...details) =>
  h('section', {}, h('h2', {}, label), h('b', {}, value), h('p', {}, details))

/** A count that leads to its rows; nothing if it is 0. @param {number} count @param {string} words @param {string} address */
export const some = (count, words, address, tone = '') =>
  count > 0 && h('a', { href: address, class: tone }, `${grouped(count)} ${words}`)

/** Names and values. Empty values are left out. @param {[string, Child][]} pairs @param {string} [kind] */
export const facts = (pairs, kind = '') =>
  h(
    'dl',
    { class: `facts ${kind}` },
    pairs
      .filter(([, value]) => (Array.isArray(value) ? value.length : value))
      .map(([name, value]) => h('div', { key: name }, h('dt', {}, name), h('dd', {}, value))),
  )

/** An empty list: the reason, and what to do. @param {string} title @param {Child[]} text */
export const nothing = (title, ...text) => h('div', { class: 'nothing' }, h('h2', {}, title), h('p', {}, text))

/** Explain why a part is missing. A missing right isn't shown as an error. @param {Error} error */
export function failure(error) {
  const status = error instanceof Refused ? error.status : 0
  const away = error instanceof Unreachable
  const title =
    { 403: 'Your token doesn’t allow this', 404: 'Not found' }[status] ?? (away ? 'No answer' : 'This didn’t work')
  const next =
    status === 403
      ? 'Sign in with another token, or ask for a policy that grants it.'
      : away && 'The page keeps trying.'
  return h(
    'div',
    { class: status === 403 ? 'failure refused' : 'failure', role: 'alert' },
    icon(status === 403 ? 'access' : 'bad'),
    h('div', {}, h('h2', {}, title), h('p', {}, withCode(inWords(error))), next && h('p', { class: 'next' }, next)),
  )
}

/**
 * The first failure among the parts of a page. A part that is forbidden or doesn't exist is simply left out, but a page
 * that hid any other failure would look as if there were nothing to show.
 * @param {{error?: Error}[]} parts
 */
export function brokenPart(parts) {
  const { error } = parts.find(({ error }) => error && !(error instanceof Refused && !isFault(error))) ?? {}
  return error && failure(error)
}

/** @param {Refused} refusal */
const isFault = ({ status }) => status === 429 || (status >= 500 && status !== 501)

/** Says that a list is cut, and leads to the rest. @param {string} text @param {string} label @param {string} address */
export const rest = (text, label, address) =>
  h('p', { class: 'rest', key: text }, `${text} `, h('a', { href: address }, label))

/** A filter that a link has set. A press takes it off. @param {string} label @param {string} without */
export const setFilter = (label, without) =>
  h(
    'a',
    { class: 'chip', key: label, 'aria-current': 'true', href: without, title: 'Take this filter off' },
    label,
    icon('close'),
  )

/** A volume's labels. Each leads to the volumes that have it. @param {Record<string, string> | null} [all] */
export const labels = (all) =>
  Object.entries(all ?? {})
    .map((label) => label.join('='))
    .map((label) => h('a', { class: 'tag label', href: to(['volumes'], { label }) }, label))

/** A filter with several choices. @param {string} label @param {Child[]} all */
export const chips = (label, ...all) => h('div', { class: 'chips', role: 'group', 'aria-label': label }, all)

/** @param {string} label @param {string} address @param {boolean} on @param {number} [count] */
export const chip = (label, address, on, count) =>
  h(
    'a',
    { class: 'chip', key: label, href: address, 'aria-current': on ? 'true' : null },
    label,
    count !== undefined && h('b', {}, grouped(count)),
  )

/** @param {string} label @param {string} address @param {string} [sign] */
export const linkButton = (label, address, sign) =>
  h('a', { class: 'button', href: address }, sign && icon(sign), label)

/** A name that may wrap after its dots, because names of hosts and plugins are long. @param {string} name */
export const dotted = (name) => name.split(/(?<=\.)/).map((part, place) => [place > 0 && h('wbr'), part])

/** @param {string} id @param {string | null} [name] */
export const nodeLink = (id, name) => h('a', { href: to(['nodes', id]) }, dotted(name || short(id)))

/** Marks what isn't in the default namespace. @param {string} namespace */
export const namespaceTag = (namespace) => namespace !== 'default' && h('span', { class: 'tag' }, namespace)

/** A link to a class. @param {string} name */
export const classLink = (name) => h('a', { href: to(['classes', name]) }, name)

/**
 * A text of the server, which puts commands between backticks. A backtick inside a word is part of somebody's name.
 * @param {string} text
 */
export const withCode = (text) =>
  text.split(/(?<=^|[\s(])`(.+?)`(?=$|[\s.,;:)])/s).map((part, place) => (place % 2 ? h('code', {}, part) : part))

/** A value that is missing. */
export const dash = () => h('span', { class: 'none' }, '–')

/** Settings for a plugin, as they are; nothing if there are none. @param {string} title @param {Record<string, string>} [values] */
export const settings = (title, values = {}) =>
  Object.keys(values).length > 0 && section(title, facts(Object.entries(values), 'long'))

/** The modes in which a volume may be used. @param {{AccessMode: string, AttachmentMode: string}[] | null} [all] */
export const modes = (all) =>
  (all ?? []).map((capability) =>
    h(
      'span',
      { class: 'line' },
      modeInWords(capability.AccessMode),
      capability.AttachmentMode === 'block-device' && ', as a block device',
    ),
  )

/** A warning about all of a page. @param {Child[]} text */
export const warning = (...text) => h('p', { class: 'warning' }, icon('warn'), h('span', {}, text))

/**
 * A button that copies. Browsers offer the clipboard only over HTTPS and on localhost; otherwise the text is selected.
 * It copies the text as the page shows it, so that no control character reaches a terminal.
 * @param {string} text @param {string} what
 */
export function copying(text, what) {
  const label = `Copy ${what}`
  return h('button', { class: 'quiet', type: 'button', 'aria-label': label, title: label, onclick: copy }, icon('copy'))

  /** @param {MouseEvent} event */
  async function copy(event) {
    const button = /** @type {HTMLElement} */ (event.currentTarget)
    if (navigator.clipboard) await navigator.clipboard.writeText(visible(text))
    else copyBySelection(visible(text))
    button.classList.add('done')
    setTimeout(() => button.classList.remove('done'), 1200)
  }
}

/** @param {string} text */
function copyBySelection(text) {
  const field = h('textarea', { value: text, class: 'unseen' })
  document.body.append(field)
  ;/** @type {HTMLTextAreaElement} */ (field).select()
  document.execCommand('copy')
  field.remove()
}
