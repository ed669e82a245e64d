/**
 * A page with one list. The server filters it by text and pages it by tokens.
 *
 * @typedef {import('../dom.js').Child} Child
 * @typedef {import('../address.js').Address} Address
 * @typedef {{rows: any[], more: boolean}} FirstRows
 */

/**
 * @template Row
 * @typedef {{title: string, path: string, answer: (rows: Row[]) => Child, key: (row: Row) => string,
 *   columns: import('./table.js').Column<Row>[], search?: string[] | true, query?: Record<string, string | boolean>,
 *   exact?: Record<string, string>, states?: Record<string, string>, empty: [string, ...Child[]], hint?: string, actions?: (rows: Row[]) => Child,
 *   from?: string, kind?: string, fades?: boolean, above?: (rows: Row[], signal: AbortSignal) => Promise<() => Child>,
 *   completed?: (rows: any[], signal: AbortSignal) => Promise<Row[]>}} List
 *   `path` is the page's own, and the API's unless `from` is; `completed` adds to rows what other requests know;
 *   `search`: the fields in which a text is looked for, or true if the API has the parameter `search`; `states`: by what is said
 *   of rows, the expression that takes those; `empty`: what is said where there is nothing.
 *   `exact`: the API's parameters that a link may set, with their labels. `answer` sums up the rows of one page.
 *   `above` loads what is shown above the list.
 */

import { present, to } from '../address.js'
import { ask } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { adjust } from '../showing.js'
import { chip, chips, head, nothing, rest, setFilter } from './pieces.js'
import { table } from './table.js'

const PAGE = 100
/** The server takes searches of at most so many characters. */
export const LONGEST_SEARCH = 256

/** @template Row @param {List<Row>} list @returns {import('../showing.js').Page} */
export function listing(list) {
  const { title, path, answer, key, columns, search = [], query: always = {}, states = {}, empty, hint, actions } = list
  const exact = Object.entries(list.exact ?? {})
  return { title, load, draw, fades: list.fades }

  /** @param {Address} at @param {AbortSignal} signal */
  async function load({ query }, signal) {
    const both = [search !== true && filter(search, query.search), states[query.state ?? '']].filter(Boolean)
    const only = Object.fromEntries(exact.flatMap(([name]) => (query[name] ? [[name, query[name]]] : [])))
    const wanted = { ...always, ...only, search: search === true && query.search, filter: both.join(' and ') }
    const { value, next } = await ask(list.from ?? path, {
      query: { ...wanted, per_page: PAGE, next_token: query.from },
      signal,
    })
    // The rows of a later page may be gone, while the first page still has some.
    if (query.from && !value.length) return adjust(to([path], { ...query, from: '' }))
    const above = await list.above?.(value, signal)
    return { above, rows: (await list.completed?.(value, signal)) ?? value, next }
  }

  /** @param {{rows: Row[], next: string, above?: () => Child}} data @param {Address} at */
  function draw({ rows, next, above }, { query }) {
    const address = (/** @type {Record<string, string>} */ change) => to([path], { ...present().query, ...change })
    const set = exact.filter(([name]) => query[name])
    const narrowed = query.search || query.state || set.length > 0
    const summary = next || query.from ? ['On this page: ', answer(rows), next && ' More follow.'] : answer(rows)
    return [
      head(title, rows.length ? summary : narrowed ? '' : (hint ?? ''), actions?.(rows)),
      above?.(),
      (search === true || search.length > 0) &&
        (rows.length > 0 || narrowed) &&
        searchField(title, query.search, (text) => adjust(address({ search: text, from: '' }))),
      set.length > 0 &&
        chips(
          'Filters',
          set.map(([name, label]) => setFilter(`${label} ${query[name]}`, address({ [name]: '', from: '' }))),
        ),
      Object.keys(states).length > 0 &&
        (rows.length > 0 || narrowed) &&
        chips(
          'State',
          ['', ...Object.keys(states)].map((state) =>
            chip(state || 'All', address({ state, from: '' }), state === (query.state ?? '')),
          ),
        ),
      rows.length
        ? table({ label: title, kind: list.kind, columns, rows, key, query, address })
        : narrowed
          ? nothing('Nothing found', h('a', { href: to([path]) }, 'Show all'))
          : nothing(...empty),
      (next || query.from) &&
        h(
          'nav',
          { class: 'pager', 'aria-label': 'More rows' },
          h('span', {}, `${PAGE} at a time`),
          query.from && h('a', { class: 'button', href: address({ from: '' }) }, icon('back'), 'First'),
          next && h('a', { class: 'button', href: address({ from: next }) }, 'Next', icon('on')),
        ),
    ]
  }
}

/**
 * The first rows of a list on a page that has other things too, or all of them after a press on `showAll`.
 * @param {string} path @param {import('../api.js').Options['query']} query @param {number} most @param {Address} at
 * @param {AbortSignal} signal @returns {Promise<FirstRows>}
 */
export async function firstRows(path, query, most, at, signal) {
  const { value, next } = await ask(path, { query: { ...query, per_page: at.query.all ? undefined : most }, signal })
  return { rows: value, more: next !== '' }
}

/** Says that `firstRows` has left rows out. @param {FirstRows | undefined} first @param {Address} at */
export const showAll = (first, { path, query }) =>
  first?.more && rest(`Only ${first.rows.length} are shown.`, 'Show all', to(path, { ...query, all: 'true' }))

/** An expression that takes rows with a text in one of the fields, in any case. @param {string[]} fields @param {string} [typed] */
export function filter(fields, typed = '') {
  const text = typed.trim()
  if (!text) return ''
  // In a raw string nothing is escaped, so it can't hold its own quote: the pattern names that by its number.
  const pattern = `\`(?i)${text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&').replaceAll('`', '\\x60')}\``
  return `(${fields.map((field) => `${field} matches ${pattern}`).join(' or ')})`
}

/** @param {string} what @param {string | undefined} value @param {(text: string) => void} search */
export const searchField = (what, value, search) =>
  h(
    'div',
    { class: 'find', role: 'search' },
    h(
      'span',
      { class: 'field' },
      icon('search'),
      h('input', {
        type: 'search',
        'aria-label': `Find in ${what}`,
        placeholder: 'Find',
        maxlength: LONGEST_SEARCH,
        value: value ?? '',
        spellcheck: 'false',
        oninput: (/** @type {Event} */ event) => search(/** @type {HTMLInputElement} */ (event.target).value),
      }),
    ),
  )
