/**
 * A table with one page of rows. The server sorts and pages, as the address says.
 *
 * @typedef {import('../dom.js').Child} Child
 */

import { to } from '../address.js'
import { h, madeOf } from '../dom.js'
import { icon } from '../icons.js'
import { draw } from '../showing.js'
import { grouped } from '../words.js'
import { isAlone } from './cluster.js'

/**
 * `sort`: the server's name of this order. `wide`: shown from a width on: 1 tablets, 3 laptops, 2 desks.
 * `hidden`: only if chosen. `ofHosts`: a registry alone doesn't have it.
 * @template Row
 * @typedef {{name: string, cell: (row: Row) => Child, sort?: string, right?: boolean, wide?: number, always?: boolean,
 *   hidden?: boolean, ofHosts?: boolean, buttons?: boolean, width?: string}} Column
 */

/**
 * @template Row
 * @typedef {{label: string, columns: Column<Row>[], rows: Row[], key: (row: Row) => string,
 *   query?: Record<string, string>, address?: (change: Record<string, string>) => string, kind?: string,
 *   selection?: {rows: Map<string, Row>, name: (row: Row) => string}}} Table `address` returns the address of this view
 *   with some changes; a table without it can't be sorted. With a `selection` each row has a checkbox, which puts the
 *   row into `selection.rows` under its key.
 */

/** @param {Column<any>[]} all */
const useful = (all) => all.filter((column) => !(isAlone && column.ofHosts))

/** The columns that are shown. @param {Column<any>[]} all @param {string | undefined} chosen */
function shownOf(all, chosen) {
  const columns = useful(all)
  if (!chosen) return columns.filter((column) => !column.hidden)
  const names = chosen.split(',')
  return columns.filter((column) => column.always || names.includes(column.name))
}

/** @template Row @param {Table<Row>} given */
export function table({ label, columns, rows, key, query = {}, address, kind, selection }) {
  const shown = shownOf(columns, query.columns)
  const sort = query.sort ?? columns.find((column) => column.sort)?.sort
  const down = query.order === 'down'
  return h(
    'table',
    { 'aria-label': label, class: [query.columns && 'chosen', kind].filter(Boolean).join(' ') || null },
    h('thead', {}, h('tr', {}, checkbox('Select all on this page', rows), shown.map(heading))),
    madeOf(h('tbody'), [rows, shown.length, query.columns, rows.map(isSelected).join()], () =>
      rows.map((row) =>
        h(
          'tr',
          { key: key(row) },
          checkbox(`Select ${selection?.name(row)}`, [row]),
          shown.map((column) => cell(column, row)),
        ),
      ),
    ),
  )

  /** @param {Row} row */
  function isSelected(row) {
    return selection?.rows.has(key(row))
  }

  /** @param {string} name @param {Row[]} some */
  function checkbox(name, some) {
    if (!selection) return false
    const onchange = (/** @type {Event} */ event) => {
      for (const row of some) {
        if (/** @type {HTMLInputElement} */ (event.target).checked) selection.rows.set(key(row), row)
        else selection.rows.delete(key(row))
      }
      draw()
    }
    const box = h('input', { type: 'checkbox', 'aria-label': name, checked: some.every(isSelected), onchange })
    return h('td', { key: 'select', class: 'select' }, h('label', {}, box))
  }

  /** @param {Column<Row>} column @param {Row} row */
  function cell(column, row) {
    return h('td', { key: column.name, class: classes(column) }, column.cell(row))
  }

  /** @param {Column<Row>} column */
  function heading(column) {
    const sorted = address && column.sort && column.sort === sort
    const order = sorted ? (down ? '' : 'down') : column.right ? 'down' : ''
    const arrow = sorted && h('span', { 'aria-hidden': 'true' }, down ? ' ↓' : ' ↑')
    const link =
      address && column.sort && h('a', { href: address({ sort: column.sort, order, page: '' }) }, column.name, arrow)
    return h(
      'th',
      {
        key: column.name,
        class: classes(column),
        scope: 'col',
        vars: column.width ? { '--width': column.width } : null,
        'aria-sort': sorted ? (down ? 'descending' : 'ascending') : null,
      },
      link || column.name,
    )
  }
}

/** @param {Column<any>} column */
const classes = ({ right, wide, buttons }) =>
  [right && 'right', buttons && 'right acts', wide && `wide${wide}`].filter(Boolean).join(' ') || null

export const DEEPEST = 10_000
/** The server begins no page after this number of rows. */

/**
 * The position among all rows, with links to other pages.
 * @param {(change: Record<string, string>) => string} address @param {number} page @param {number} size @param {number} total @returns {Child}
 */
export function pager(address, page, size, total, deepest = DEEPEST) {
  if (total <= size) return false
  const first = (page - 1) * size + 1
  const last = Math.min(page * size, total)
  return h(
    'nav',
    { class: 'pager', 'aria-label': 'More rows' },
    h('span', {}, `${grouped(first)} to ${grouped(last)} of ${grouped(total)}`),
    page > 1 &&
      h(
        'a',
        { class: 'button', href: address({ page: page > 2 ? String(page - 1) : '' }), rel: 'prev' },
        icon('back'),
        'Before',
      ),
    last < total && last > deepest && h('small', {}, 'Search, or turn the order round, to see the others.'),
    last < total &&
      last <= deepest &&
      h('a', { class: 'button', href: address({ page: String(page + 1) }), rel: 'next' }, 'Next', icon('on')),
  )
}

/**
 * The address's page of rows that came in one answer, and its pager.
 * @template Row @param {Row[]} all @param {number} size @param {import('../address.js').Address} at
 */
export function paged(all, size, { path, query }) {
  const page = Math.max(1, Math.min(parseInt(query.page ?? '') || 1, Math.ceil(all.length / size)))
  const links = pager((change) => to(path, { ...query, ...change }), page, size, all.length, Infinity)
  return { rows: all.slice((page - 1) * size, page * size), links }
}

/**
 * The choice of columns.
 * @param {Column<any>[]} given @param {string | undefined} chosen @param {(chosen: string) => void} choose
 */
export function columns(given, chosen, choose) {
  const all = useful(given)
  const shown = shownOf(all, chosen)
  const usual = all.filter((column) => !column.hidden)
  return h(
    'details',
    { class: 'choice', onkeydown: escape, onfocusout: left },
    h('summary', { 'aria-label': 'Columns' }, icon('columns'), 'Columns'),
    // It is focusable, so that a press on a label doesn't close it.
    h(
      'div',
      { tabindex: '-1' },
      all
        .filter((column) => !column.always)
        .map((column) =>
          h(
            'label',
            { key: column.name },
            h('input', { type: 'checkbox', checked: shown.includes(column), onchange: () => turn(column) }),
            column.name,
          ),
        ),
    ),
  )

  /** @param {KeyboardEvent} event */
  function escape({ key, currentTarget }) {
    const choice = /** @type {HTMLDetailsElement} */ (currentTarget)
    if (key !== 'Escape' || !choice.open) return
    choice.open = false
    choice.querySelector('summary')?.focus()
  }

  /** @param {FocusEvent} event */
  function left({ relatedTarget: to, currentTarget }) {
    const choice = /** @type {HTMLDetailsElement} */ (currentTarget)
    if (to instanceof Node && !choice.contains(to)) choice.open = false
  }

  /** @param {Column<any>} column */
  function turn(column) {
    const names = all
      .filter((other) => (other === column ? !shown.includes(other) : shown.includes(other)))
      .map((other) => other.name)
    choose(names.join() === usual.map((other) => other.name).join() ? '' : names.join())
  }
}
