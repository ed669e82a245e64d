/** `Ctrl-K`: find any object, page or action by keyboard. */

import { hostVolumeAddress, to, volumeAddress } from '../address.js'
import { ask, attempt, get } from '../api.js'
import { h, patch } from '../dom.js'
import { icon } from '../icons.js'
import { short } from '../words.js'
import { modal } from './action.js'
import { filter, LONGEST_SEARCH } from './listing.js'

/**
 * @typedef {{label: string, kind: string, sign: string, act: string | (() => void), denied?: () => Promise<string>}}
 *   Entry `act` is an address or a function. An entry with `denied` is listed only once that has given no reason.
 */

const EACH = 6
/** The most results of a kind: a job's allocations would hide its volumes. */
const LEAST = 2
/** Ask the cluster from this number of letters on. */

/**
 * The search's contexts; first those that are searched for most.
 * @type {Record<string, {kind: string, sign: string, list: string, at: (id: string, scope: string[]) => string}>}
 */
const KINDS = {
  volumes: {
    kind: 'Volume',
    sign: 'volumes',
    list: 'volumes',
    at: (id, [namespace = 'default']) => volumeAddress({ Namespace: namespace, ID: id }),
  },
  host_volumes: {
    kind: 'Host volume',
    sign: 'hostVolumes',
    list: 'host-volumes',
    at: (id, scope) => hostVolumeAddress({ ID: scope.at(-1) ?? id }),
  },
  classes: { kind: 'Class', sign: 'classes', list: 'classes', at: (id) => to(['classes', id]) },
  nodes: { kind: 'Node', sign: 'nodes', list: 'nodes', at: (id, scope) => to(['nodes', scope.at(-1) ?? id]) },
  plugins: { kind: 'Plugin', sign: 'plugins', list: 'plugins', at: (id) => to(['plugins', id]) },
  allocs: {
    kind: 'Allocation',
    sign: 'allocations',
    list: 'allocations',
    at: (id, scope) => to(['allocations', scope.at(-1) ?? id]),
  },
  namespaces: {
    kind: 'Namespace',
    sign: 'namespaces',
    list: 'namespaces',
    at: (id) => to(['volumes'], { namespace: id }),
  },
}

let open = false

/** @param {Entry[]} given Pages and actions. */
export function palette(given) {
  if (open) return
  open = true
  const unlisted = new Set(given.filter((entry) => entry.denied))
  /** What the cluster has found. @type {Entry[]} */
  let found = []
  /** @type {Entry[]} */
  let entries = []
  let chosen = 0
  let asking = new AbortController()
  const status = h('p', { role: 'status' })
  const list = h('ul', { role: 'listbox', id: 'found', 'aria-label': 'Found' })
  const field = /** @type {HTMLInputElement} */ (
    h('input', {
      type: 'text',
      role: 'combobox',
      'aria-expanded': 'true',
      'aria-controls': 'found',
      'aria-label': 'Find anything',
      placeholder: 'Find anything, or go anywhere',
      autocomplete: 'off',
      spellcheck: 'false',
      autofocus: true,
      maxlength: LONGEST_SEARCH,
      oninput: find,
      onkeydown: move,
    })
  )
  const close = modal(
    h('h2', { class: 'unseen' }, 'Find anything'),
    h(
      'div',
      { class: 'palette' },
      field,
      h('button', { class: 'quiet', type: 'button', 'aria-label': 'Close', onclick: () => close() }, icon('close')),
      list,
      status,
    ),
  )
  const dialog = /** @type {HTMLDialogElement} */ (field.closest('dialog'))
  dialog.setAttribute('closedby', 'any') // A phone has no Escape, so a touch beside the palette closes it too.
  dialog.addEventListener('close', () => (open = false))
  for (const entry of unlisted) entry.denied?.().then((why) => !why && unlisted.delete(entry) && show())
  show()

  async function find() {
    const text = field.value.trim()
    found = []
    chosen = 0
    status.textContent = ''
    show()
    asking.abort()
    const { signal } = (asking = new AbortController())
    if (text.length < LEAST) return
    const [{ value, error }, disks, classes] = await Promise.all([
      attempt(
        ask('search/fuzzy', {
          method: 'POST',
          query: { namespace: '*' },
          body: { Text: text, Context: 'all' },
          signal,
        }),
      ),
      attempt(get('volumes/find', { namespace: '*', search: text, per_page: EACH + 1 }, signal)),
      attempt(get('classes', { filter: filter(['Name'], text), per_page: EACH + 1 }, signal)),
    ])
    if (signal.aborted) return
    // Only the second search knows external IDs and labels, and takes several words.
    const volumes = disks.value?.Volumes.map((/** @type {any} */ volume) => ({
      ID: volume.ID,
      Scope: [volume.Namespace],
    }))
    const named = classes.value?.map((/** @type {any} */ row) => ({ ID: row.Name }))
    const matches = { classes: named, ...value?.value.Matches, ...(volumes?.length && { volumes }) }
    found = Object.keys(KINDS).flatMap((context) => [...matched(context, matches[context]), ...others(context)])
    show()
    status.textContent = error?.message ?? (entries.length ? '' : 'Nothing found.')

    /** The way to the matches that don't fit. @param {string} context @returns {Entry[]} */
    function others(context) {
      const { kind, sign, list: place } = KINDS[context]
      if ((matches[context]?.length ?? 0) <= EACH) return []
      return [{ label: `All that contain “${text}”`, kind, sign, act: to([place], { search: text }) }]
    }
  }

  function show() {
    const text = field.value.trim().toLowerCase()
    entries = [...given.filter((entry) => !unlisted.has(entry) && entry.label.toLowerCase().includes(text)), ...found]
    field.setAttribute('aria-activedescendant', entries.length ? `found-${chosen}` : '')
    patch(list, entries.map(option))
    list.querySelector('[aria-selected="true"]')?.scrollIntoView({ block: 'nearest' })
  }

  /** @param {Entry} entry @param {number} place */
  function option(entry, place) {
    return h(
      'li',
      { id: `found-${place}`, role: 'option', 'aria-selected': String(place === chosen), onclick: () => go(entry) },
      icon(entry.sign),
      h('span', {}, entry.label),
      h('small', {}, entry.kind),
    )
  }

  /** @param {KeyboardEvent} event */
  function move(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key]
    const entry = entries[chosen]
    if (step && entries.length) chosen = (chosen + step + entries.length) % entries.length
    else if (event.key === 'Enter' && entry) go(entry)
    else return
    event.preventDefault()
    if (open) show()
  }

  /** @param {Entry} entry */
  function go({ act }) {
    close()
    if (typeof act === 'string') location.hash = act
    else act()
  }
}

/** @param {string} context @param {any} matches @returns {Entry[]} */
function matched(context, matches) {
  const known = KINDS[context]
  if (!known) return []
  return (matches ?? []).slice(0, EACH).map((/** @type {{ID: string, Scope: string[] | null}} */ match) => {
    const scope = match.Scope ?? []
    // Many allocations may have one name, and so may volumes of several namespaces.
    const id = ` ${short(scope.at(-1) ?? '')}`
    const which = { allocs: id, host_volumes: id, volumes: ` in ${scope[0]}` }[context] ?? ''
    return { label: match.ID, kind: known.kind + which, sign: known.sign, act: known.at(match.ID, scope) }
  })
}
