/**
 * A page with one list. The server filters it by text and pages it by tokens.
 *
 * @typedef {import('../dom.js').Child} Child
 * @typedef {import('../address.js').Address} Address
 */

/**
 * @template Row
 * @typedef {{title: string, path: string, answer: (rows: Row[], more: boolean) => Child, key: (row: Row) => string,
 *   columns: import('./table.js').Column<Row>[], search?: string[], query?: Record<string, string | boolean>,
 *   states?: Record<string, string>, empty: [string, ...Child[]], hint?: string, actions?: () => Child,
 *   from?: string, kind?: string, fades?: boolean, above?: (rows: Row[], signal: AbortSignal) => Promise<() => Child>,
 *   completed?: (rows: any[], signal: AbortSignal) => Promise<Row[]>}} List
 *   `path` is the page's own, and the API's unless `from` is; `completed` adds to rows what other requests know;
 *   `search`: the fields in which a text is looked for; `states`: by what is said
 *   of rows, the expression that takes those; `empty`: what is said where there is nothing.
 *   `above` loads what is shown above the list.
 */

import { present, to } from '../address.js'
import { ask } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { adjust } from '../showing.js'
import { chip, chips, head, nothing } from './pieces.js'
import { table } from './table.js'

const PAGE = 100

/** @template Row @param {List<Row>} list @returns {import('../showing.js').Page} */
export function listing(list) {
  const { title, path, answer, key, columns, search = [], query: always = {}, states = {}, empty, hint, actions } = list
  return { title, load, draw, fades: list.fades }

  /** @param {Address} at @param {AbortSignal} signal */
  async function load({ query }, signal) {
    const both = [filter(search, query.search), states[query.state ?? '']].filter(Boolean)
    const { value, next } = await ask(list.from ?? path, {
      query: { ...always, per_page: PAGE, next_token: query.from, filter: both.join(' and ') },
      signal,
    })
    const above = await list.above?.(value, signal)
    return { above, rows: (await list.completed?.(value, signal)) ?? value, next }
  }

  /** @param {{rows: Row[], next: string, above?: () => Child}} data @param {Address} at */
  function draw({ rows, next, above }, { query }) {
    const address = (/** @type {Record<string, string>} */ change) => to([path], { ...present().query, ...change })
    const narrowed = query.search || query.state
    return [
      head(
        title,
        rows.length || narrowed ? answer(rows, next !== '' || Boolean(query.from)) : (hint ?? ''),
        actions?.(),
      ),
      above?.(),
      search.length > 0 &&
        (rows.length > 0 || narrowed) &&
        searchField(title, query.search, (text) => adjust(address({ search: text, from: '' }))),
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

/** An expression that takes rows with a text in one of the fields, in any case. @param {string[]} fields @param {string | undefined} text */
export function filter(fields, text) {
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
        value: value ?? '',
        spellcheck: 'false',
        oninput: (/** @type {Event} */ event) => search(/** @type {HTMLInputElement} */ (event.target).value),
      }),
    ),
  )
