/**
 * Loads and draws the page that is shown, and loads it again after changes. Pages and their parts import this module,
 * and the frame (shell.js) imports those parts. To avoid a cycle, this module doesn't import the frame: the frame
 * passes its functions to `begin`.
 *
 * @typedef {import('./address.js').Address} Address
 * @typedef {{title: string | ((at: Address) => string),
 *   load: (at: Address, signal: AbortSignal) => Promise<any>, draw: (data: any, at: Address) =>
 *   import('./dom.js').Child, fades?: boolean}} Page `load` fetches the data, and `draw` makes the page from them.
 *   `fades`: the page has figures, such as a volume's use, that change without a change of the registry.
 * @typedef {{name: string, icon: string, title: string, page: Page, detail?: Page, under?: string,
 *   unlisted?: boolean, ofHosts?: boolean, denied?: () => Promise<string>}} Place
 *   `page` is at `#/name`, `detail` at anything below it. A place `under` another is a tab of that entry of the menu.
 *   An `unlisted` place has no tab either: links and "Find anything" lead to it. "Find anything" leaves out
 *   a place whose `denied` gives a reason. In a registry alone, only its address leads to a place `ofHosts`.
 * @typedef {{draw: () => void, failed: (error: unknown) => void}} Frame
 *   `draw` draws the frame with the page in it, and `failed` hears of each load that has failed.
 */

import { read } from './address.js'
import { Refused, session } from './api.js'

/** Between two loads, a page rests this many times as long as its last load took. That limits its cost to a server. */
const REST = 10
/** The bounds of that rest, in milliseconds. */
const SHORTEST_REST = 200
const LONGEST_REST = 10_000
/** Milliseconds after which a page that `fades` is loaded again. */
const FADED = 5000

/** @type {Frame} */
let frame
/** @type {Place[]} */
export let places = []
/** The address that `shown` belongs to. `location` changes a moment earlier, so pages must not draw from `location`. */
export let at = read(location.hash)
let running = new AbortController()
/**
 * The page's present data; `of` identifies the view that they belong to.
 * @type {{of: string, data?: any, error?: Error}}
 */
export let shown = { of: '' }
let loading = false
/** Whether something has changed since the page was loaded. */
let stale = false
/** When the last load ended, and how long it took, in milliseconds. */
let loaded = { at: 0, took: 0 }
let resting = 0
/** Whether the next load skips the rest. */
let hurried = false

/** @param {Place[]} givenPlaces @param {Frame} givenFrame */
export function begin(givenPlaces, givenFrame) {
  places = givenPlaces
  frame = givenFrame
}

/**
 * Called when a volume has changed, and after each request for the cluster's state.
 * @param {{changed: boolean, reworded: boolean, urgent?: boolean}} seen `urgent`: the page gets no rest. A silent server
 *   makes loads slow, and the page would then show the time before the next failure for longest.
 */
export function follow({ changed, reworded, urgent }) {
  hurried ||= Boolean(urgent)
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
  const due = hurried ? 0 : loaded.at + Math.min(SHORTEST_REST + REST * loaded.took, LONGEST_REST)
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
  const of = view()
  if (shown.of !== of) shown = { of }
  const loads = load(running.signal) // first, so that the server works while the page is drawn
  draw()
  return loads
}

/** What `shown` belongs to. It includes the session, so that nobody sees the data of the previous token. */
const view = () => `${session()} ${at.path.join('/')}`

/** @param {AbortSignal} signal */
async function load(signal) {
  const page = presentPage()
  if (!page) return
  clearTimeout(resting)
  loading = true
  stale = hurried = false
  const begun = performance.now()
  const of = view()
  try {
    const data = await page.load(at, signal)
    if (!signal.aborted) shown = { of, data }
  } catch (error) {
    if (!signal.aborted) frame.failed(error)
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

export function presentPage() {
  const place = places.find((candidate) => candidate.name === (at.path[0] ?? ''))
  return at.path.length > 1 ? place?.detail : place?.page
}

/** Draw the page again from its present data. */
export function draw() {
  frame.draw()
}
