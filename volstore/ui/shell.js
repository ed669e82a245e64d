/**
 * The frame around every page, and a page's life cycle: it is loaded, drawn, and loaded again after changes.
 *
 * @typedef {import('./address.js').Address} Address
 * @typedef {{title: string | ((at: Address) => string),
 *   load: (at: Address, signal: AbortSignal) => Promise<any>, draw: (data: any, at: Address) =>
 *   import('./dom.js').Child, fades?: boolean}} Page `load` fetches the data, and `draw` makes the page from them.
 *   `fades`: some of it changes without the state.
 * @typedef {{name: string, icon: string, title: string, page: Page, one?: Page}} Place
 *   `page` is at `#/name`, `one` at anything below it. Without an icon it isn't in the navigation.
 */

import { read, to } from './address.js'
import { Refused, signedIn, watchVolumes } from './api.js'
import { h, patch } from './dom.js'
import { icon } from './icons.js'
import { clusterStrip, lostContact, watchCluster } from './parts/cluster.js'
import { palette } from './parts/palette.js'
import { failure, head, linkButton } from './parts/pieces.js'
import { access, account, learnAccess, notice, signedOutBy, signInPage } from './parts/session.js'

const REST = 10
/**
 * A page waits this many times as long as its last load took before it is loaded again. This limits the cost of an open
 * page.
 */
const SHORTEST_REST = 200
const LONGEST_REST = 10_000
/** Milliseconds. */
const FADED = 5000
/** Milliseconds after which a page that fades is loaded again. */

/** The document contains an empty frame, which is visible while the modules load. */
const root = /** @type {HTMLElement} */ (document.querySelector('.frame'))
/** @type {Place[]} */
let places = []
/** The address that is shown. The browser's changes a moment earlier, while `shown` still has the last page's data. */
let at = read(location.hash)
let running = new AbortController()
/**
 * The page's present data; `of` identifies the view that they belong to.
 * @type {{of: string, data?: any, error?: Error}}
 */
let shown = { of: '' }
let loading = false
/** Whether something has changed since the page was loaded. */
let stale = false
/** When the last load ended, and how long it took, in milliseconds. */
let loaded = { at: 0, took: 0 }
let resting = 0
let menuOpen = false

/** @param {Place[]} given */
export async function open(given) {
  places = given
  patch(root, frame())
  addEventListener('keydown', keys)
  addEventListener('hashchange', ({ oldURL }) => {
    menuOpen = access.asking = false
    show()
    if (samePlace(read(new URL(oldURL).hash), read(location.hash))) return
    document.querySelector('main')?.focus({ preventScroll: true })
    scrollTo(0, 0)
  })
  await learnAccess()
  watchCluster(follow)
  watchVolumes(() => follow({ changed: true, reworded: false }))
  show()
}

/**
 * Whether two addresses differ only in filters or order. Then the scroll position and focus stay.
 * @param {Address} one @param {Address} other
 */
const samePlace = (one, other) =>
  one.path.join('/') === other.path.join('/') &&
  one.query.page === other.query.page &&
  one.query.from === other.query.from

/**
 * Called when a volume has changed, and after each request for the cluster's state.
 * @param {{changed: boolean, reworded: boolean}} seen
 */
function follow({ changed, reworded }) {
  const age = performance.now() - loaded.at
  const faded = presentPage()?.fades && age > FADED
  stale ||= changed || faded || (shown.error !== undefined && !final(shown.error))
  refresh()
  if (reworded) draw()
}

/** Load a stale page once it has rested. */
function refresh() {
  clearTimeout(resting)
  if (!stale || loading || document.hidden) return
  const due = loaded.at + Math.min(SHORTEST_REST + REST * loaded.took, LONGEST_REST)
  resting = setTimeout(() => load(running.signal), due - performance.now())
}

/**
 * Go to an address that differs only in details, without a new entry in the browser's history.
 * @param {string} address
 */
export function adjust(address) {
  history.replaceState(null, '', address)
  return show()
}

/** Load the page of the present address, and abort other loads. The old content stays until the new data have come. */
export function show() {
  running.abort()
  running = new AbortController()
  loading = false
  at = read(location.hash)
  const of = at.path.join('/')
  if (shown.of !== of) shown = { of }
  const loads = load(running.signal) // first, so that the server works while the page is drawn
  draw()
  return loads
}

/** @param {AbortSignal} signal */
async function load(signal) {
  const page = presentPage()
  if (!page) return
  clearTimeout(resting)
  loading = true
  stale = false
  const begun = performance.now()
  const of = at.path.join('/')
  try {
    const data = await page.load(at, signal)
    if (!signal.aborted) shown = { of, data }
  } catch (error) {
    if (!signal.aborted) signedOutBy(error)
    // Keep the old content after an error, unless the object is gone or may not be seen.
    const last = final(error) ? undefined : shown.data
    if (!signal.aborted) shown = { of, data: last, error: /** @type {Error} */ (error) }
  }
  if (signal.aborted) return
  loading = false
  loaded = { at: performance.now(), took: shown.error ? 0 : performance.now() - begun }
  refresh()
  draw()
}

/** Whether another attempt would fail in the same way. @param {unknown} error */
const final = (error) => error instanceof Refused && !error.passes

function presentPage() {
  const place = places.find((one) => one.name === (at.path[0] ?? ''))
  return at.path.length > 1 ? place?.one : place?.page
}

/** Draw the page again from its present data. */
export function draw() {
  patch(root, frame())
}

function frame() {
  const page = presentPage()
  const title = page && titleOf(page)
  document.title = title ? `${title} · volstore` : 'volstore'
  return [
    h(
      'header',
      { class: menuOpen ? 'side open' : 'side' },
      h('a', { class: 'skip', href: location.hash || '#/', onclick: skip }, 'Skip to the page'),
      h('a', { class: 'brand', href: to([]) }, icon('volumes'), 'volstore'),
      access.open && h('a', { class: 'unguarded', href: to(['access']) }, icon('warn'), 'No access control'),
      h(
        'button',
        { class: 'everything', type: 'button', onclick: find, 'aria-keyshortcuts': 'Control+K' },
        icon('search'),
        h('span', {}, 'Find anything'),
        h('kbd', {}, 'Ctrl K'),
      ),
      h(
        'button',
        {
          class: 'quiet burger',
          type: 'button',
          'aria-expanded': String(menuOpen),
          'aria-label': 'Menu',
          onclick: toggleMenu,
        },
        icon(menuOpen ? 'close' : 'menu'),
      ),
      h('nav', { 'aria-label': 'Pages' }, places.filter((place) => place.icon).map(navigation)),
      h('div', { class: 'foot' }, clusterStrip(), account()),
    ),
    h('main', { id: 'main', tabindex: '-1' }, lostContact(), notice(), content(page)),
  ]
}

/** @param {Place} place */
function navigation(place) {
  const here = place.name === (at.path[0] ?? '')
  return h(
    'a',
    { href: to(place.name ? [place.name] : []), 'aria-current': here && (at.path.length > 1 ? 'true' : 'page') },
    icon(place.icon),
    place.title,
  )
}

/** @param {Page | undefined} page */
function content(page) {
  const closed = shown.error instanceof Refused && shown.error.status === 403
  if (access.asking || (closed && !signedIn())) return signInPage()
  if (!page) return instead(head('There is no such page', location.hash, linkButton('To the overview', to([]))))
  if (shown.data !== undefined) {
    const problem = shown.error instanceof Refused && failure(shown.error)
    return h('div', { class: 'page', key: at.path.join('/') }, problem, page.draw(shown.data, at))
  }
  if (shown.error) return instead(up(at), head(titleOf(page), ''), failure(shown.error))
  return h('div', { class: 'loading', 'aria-busy': 'true' }, 'Loading…')
}

/** @param {Page} page */
const titleOf = ({ title }) => (typeof title === 'string' ? title : title(at))

/** A link to the list that contains this object. @param {Address} at */
function up({ path: [name = '', ...rest] }) {
  const list = places.find((place) => place.name === name)
  return rest.length > 0 && h('a', { class: 'up', href: to([name]) }, icon('back'), list?.title)
}

/** A message in place of the page. @param {import('./dom.js').Child[]} content */
const instead = (...content) => h('div', { class: 'page', key: 'instead' }, content)

/** @param {Event} event */
function skip(event) {
  event.preventDefault()
  document.querySelector('main')?.focus()
}

function find() {
  const pages = places.map((place) => ({
    label: place.title,
    kind: place.icon ? 'Page' : 'Action',
    sign: place.icon || 'plus',
    act: to(place.name ? [place.name] : []),
  }))
  const looks = [
    ['System theme', ''],
    ['Light theme', 'light'],
    ['Dark theme', 'dark'],
  ]
  // The actions on the object that is shown, with its name.
  const here = [.../** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll('.head .actions button'))].map(
    (button) => ({
      label: button.textContent ?? '',
      kind: document.querySelector('h1')?.textContent ?? '',
      sign: 'on',
      act: () => button.click(),
    }),
  )
  palette([
    ...pages,
    ...here,
    ...looks.map(([label = '', theme = '']) => ({ label, kind: 'Action', sign: 'theme', act: () => look(theme) })),
  ])
}

/** @param {string} theme */
function look(theme) {
  localStorage.setItem('volstore-theme', theme)
  document.documentElement.dataset.theme = theme
}

/** @param {KeyboardEvent} event */
function keys(event) {
  const typing = event.target instanceof Element && event.target.closest('input, textarea, select, dialog')
  if ((event.ctrlKey || event.metaKey) && event.key.toLowerCase() === 'k') find()
  else if (event.key === '/' && !typing)
    /** @type {HTMLElement | null} */ (document.querySelector('main [type=search]'))?.focus()
  else return
  event.preventDefault()
}

function toggleMenu() {
  menuOpen = !menuOpen
  draw()
}
