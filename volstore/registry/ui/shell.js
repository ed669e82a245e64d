/**
 * The frame around every page: the menu, the cluster's state, the account, and the keys that work everywhere.
 *
 * @typedef {import('./address.js').Address} Address
 * @typedef {import('./showing.js').Page} Page
 * @typedef {import('./showing.js').Place} Place
 */

import { read, to } from './address.js'
import { contact, passes, Refused, signedIn, watchVolumes } from './api.js'
import { h, keepFocus, patch } from './dom.js'
import { icon } from './icons.js'
import { clusterStrip, isAlone, lostContact, watchCluster } from './parts/cluster.js'
import { palette } from './parts/palette.js'
import { failure, head, linkButton } from './parts/pieces.js'
import { access, account, isSignInLink, learnAccess, notice, signedOutBy, signInPage } from './parts/session.js'
import { at, begin, draw, follow, places, presentPage, show, shown } from './showing.js'
import { visible } from './words.js'

/** The document contains an empty frame, which is visible while the modules load. */
const root = /** @type {HTMLElement} */ (document.querySelector('.frame'))
let menuOpen = false

/** @param {Place[]} given */
export async function open(given) {
  begin(given, { draw: drawFrame, failed: signedOutBy })
  learnAccess()
  addEventListener('keydown', keys)
  addEventListener('hashchange', ({ oldURL }) => {
    menuOpen = access.asking = false
    if (isSignInLink()) return learnAccess()
    show()
    if (samePlace(read(new URL(oldURL).hash), read(location.hash))) return
    document.querySelector('main')?.focus({ preventScroll: true })
    scrollTo(0, 0)
  })
  watchCluster(follow)
  watchVolumes(() => follow({ changed: true, reworded: false }))
}

/**
 * Whether two addresses differ only in filters or order. Then the scroll position and focus stay.
 * @param {Address} address @param {Address} other
 */
const samePlace = (address, other) =>
  address.path.join('/') === other.path.join('/') &&
  address.query.page === other.query.page &&
  address.query.from === other.query.from

function drawFrame() {
  const [focused, hadForm] = [document.activeElement, root.querySelector('#secret')]
  patch(root, frame())
  // The page of one object has that object's name as its heading.
  const page = presentPage()
  const title =
    (at.path[1] && shown.data !== undefined && root.querySelector('h1')?.textContent) || (page && titleOf(page))
  document.title = title ? `${visible(title)} · volstore` : 'volstore'
  const form = root.querySelector('#secret')
  if (form instanceof HTMLElement && !hadForm) form.focus()
  else if (focused && !focused.isConnected) keepFocus()
}

function frame() {
  const page = presentPage()
  return [
    h(
      'header',
      { class: menuOpen ? 'side open' : 'side', onclick: chosen },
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
      h(
        'nav',
        { 'aria-label': 'Pages' },
        offered()
          .filter((place) => !place.under)
          .map(navigation),
      ),
      h('div', { class: 'foot' }, clusterStrip(), account()),
    ),
    h('main', { id: 'main', tabindex: '-1' }, lostContact(), notice(), tabs(), content(page)),
  ]
}

/** The places that this cluster has a use for. A tab whose entry of the menu is missing becomes an entry itself. */
function offered() {
  const some = places.filter((place) => !(isAlone && place.ofHosts))
  return some.map((place) => (some.some(({ name }) => name === place.under) ? place : { ...place, under: undefined }))
}

/** The name of the menu's entry to which the present page belongs. */
function presentEntry() {
  const name = at.path[0] ?? ''
  return offered().find((place) => place.name === name)?.under ?? name
}

/** The lists that share the present entry of the menu. The page of a single object links to its list instead. */
function tabs() {
  const entry = presentEntry()
  const lists = offered().filter((place) => !place.unlisted && (place.under ?? place.name) === entry)
  const isHere = (/** @type {Place} */ place) => place.name === at.path.join('/')
  if (lists.length < 2 || !lists.some(isHere) || needsSignIn()) return false
  return h(
    'nav',
    { class: 'tabs', key: 'tabs', 'aria-label': 'Related pages' },
    lists.map((place) => h('a', { href: to([place.name]), 'aria-current': isHere(place) && 'page' }, place.title)),
  )
}

/** In an outage, no server says whether a visitor may see a page. */
function needsSignIn() {
  if (access.asking) return true
  if (access.open || signedIn()) return false
  if (shown.error instanceof Refused && shown.error.status === 403) return true
  return shown.data === undefined && (!contact.led || passes(shown.error))
}

/** @param {Place} place */
function navigation(place) {
  const here = place.name === presentEntry()
  const exactly = at.path.join('/') === place.name
  return h(
    'a',
    { href: to(place.name ? [place.name] : []), 'aria-current': here && (exactly ? 'page' : 'true') },
    icon(place.icon),
    place.title,
  )
}

/** @param {Page | undefined} page */
function content(page) {
  if (access.busy) return loading(access.busy)
  if (needsSignIn()) return signInPage()
  if (!page) return instead(head('There is no such page', location.hash, linkButton('To the overview', to([]))))
  if (shown.data !== undefined) {
    const problem = shown.error instanceof Refused && failure(shown.error)
    return h('div', { class: 'page', key: at.path.join('/') }, problem, page.draw(shown.data, at))
  }
  if (shown.error) return instead(up(at), head(titleOf(page), ''), failure(shown.error))
  return loading('Loading…')
}

const loading = (/** @type {string} */ text) => h('div', { class: 'loading', 'aria-busy': 'true' }, text)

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
  const pages = offered().map((place) => ({
    label: place.title,
    kind: place.icon ? 'Page' : 'Action',
    sign: place.icon || 'plus',
    act: to(place.name ? [place.name] : []),
    denied: place.denied,
  }))
  const looks = [
    ['System theme', ''],
    ['Light theme', 'light'],
    ['Dark theme', 'dark'],
  ]
  // The actions on the object that is shown, with its name.
  const allowed = document.querySelectorAll('.head .actions button:not([aria-disabled])')
  const here = [.../** @type {NodeListOf<HTMLElement>} */ (allowed)].map((button) => ({
    label: button.textContent ?? '',
    kind: document.querySelector('h1')?.textContent ?? '',
    sign: 'on',
    act: () => button.click(),
  }))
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
  if (event.key === 'Escape' && menuOpen) {
    toggleMenu()
    ;/** @type {HTMLElement | null} */ (root.querySelector('.burger'))?.focus()
  } else if ((event.ctrlKey || event.metaKey) && event.key.toLowerCase() === 'k') find()
  else if (event.key === '/' && !typing)
    /** @type {HTMLElement | null} */ (document.querySelector('main [type=search]'))?.focus()
  else return
  event.preventDefault()
}

/** On a phone the menu covers the page, so each choice closes it. @param {Event} event */
function chosen({ target }) {
  const control = target instanceof Element && target.closest('a, button')
  if (menuOpen && control && !control.matches('.burger')) toggleMenu()
}

function toggleMenu() {
  menuOpen = !menuOpen
  draw()
}
