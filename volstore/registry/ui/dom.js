/**
 * Make elements from values, and update the page in place.
 *
 * Values from the cluster become text or attributes, never markup: no function here parses markup. Each drawing makes
 * the whole page, and `patch` changes only the differences, so focus, scrolling and selection stay. All text passes
 * through `visible`, so no control character in a name can reorder or hide the text around it.
 *
 * @typedef {Node | string | number | false | null | undefined | Child[]} Child
 * @typedef {Record<string, any>} Props
 * @typedef {Element & {key?: string, own?: Props, live?: boolean, of?: unknown[], make?: () => Child}} Made
 *   `live`: it or a descendant has handlers or properties, not only attributes. `of`, `make`: see `madeOf`.
 */

import { visible } from './words.js'

const SVG = 'http://www.w3.org/2000/svg'
/** The attributes that people read or hear. */
const SPOKEN = new Set(['title', 'placeholder', 'aria-label', 'aria-description'])

/**
 * Make an element. In `props`, `on…` are handlers, `key` identifies a row that moves, `value` and `checked` are a
 * field's state, and `vars` are CSS variables. The others are attributes; false and null ones are left out.
 * @param {string} name @param {Props} [props] @param {Child[]} children
 * @returns {HTMLElement}
 */
export function h(name, props = {}, ...children) {
  return /** @type {HTMLElement} */ (filled(document.createElement(name), props, children))
}

/**
 * The same for SVG.
 * @param {string} name @param {Props} [props] @param {Child[]} children
 * @returns {SVGElement}
 */
export function s(name, props = {}, ...children) {
  return /** @type {SVGElement} */ (filled(document.createElementNS(SVG, name), props, children))
}

/** @param {Made} element @param {Props} props @param {Child[]} children */
function filled(element, props, children) {
  /** @type {Props} */
  const own = {}
  for (const [name, value] of Object.entries(props)) {
    if (value === undefined || value === null || (value === false && name !== 'checked')) continue
    if (name === 'key') element.key = String(value)
    else if (name === 'vars') own.vars = value
    else if (name.startsWith('on') || name === 'value' || name === 'checked') own[name] = value
    else if (SPOKEN.has(name)) element.setAttribute(name, visible(String(value)))
    else element.setAttribute(name, value === true ? '' : String(value))
  }
  const inside = nodes(children)
  element.append(...inside)
  // A select takes its value only once it has its options.
  element.own = own
  for (const name of Object.keys(own)) set(element, name, own[name])
  element.live = Object.keys(own).length > 0 || inside.some((child) => /** @type {any} */ (child).live)
  return element
}

/** Elements of this drawing that have no children yet. @type {Set<Made>} */
const unmade = new Set()

/**
 * The element, whose children are made only if `of` has changed since the last drawing. A table's rows are most of a
 * page, and most drawings change none.
 * @param {Made} element @param {unknown[]} of @param {() => Child} make
 */
export function madeOf(element, of, make) {
  Object.assign(element, { of, make, live: true })
  unmade.add(element)
  return element
}

/** @param {Made} element */
function complete(element) {
  if (element.make) element.append(...nodes([element.make()]))
  element.make = undefined
  unmade.delete(element)
}

/** @param {Child[]} children @param {(Node | string)[]} [found] */
function nodes(children, found = []) {
  for (const child of children) {
    if (Array.isArray(child)) nodes(child, found)
    else if (child || child === 0) found.push(child instanceof Node ? child : visible(String(child)))
  }
  return found
}

/** @param {any} element @param {string} name @param {any} value */
function set(element, name, value) {
  if (name === 'vars') for (const [variable, to] of Object.entries(value)) element.style.setProperty(variable, to)
  else element[name] = value
}

/**
 * Give `parent` these children, and reuse the existing elements.
 * @param {Element} parent @param {Child[]} children
 */
export function patch(parent, ...children) {
  const wanted = document.createDocumentFragment()
  wanted.append(...nodes(children))
  become(parent, wanted)
  unmade.clear()
}

/** @param {Node} parent @param {Node} wanted */
function become(parent, wanted) {
  /** @type {Map<string, Node>} */
  const keyed = new Map()
  for (const child of parent.childNodes) {
    const key = /** @type {Made} */ (child).key
    if (key !== undefined) keyed.set(key, child)
  }
  let place = parent.firstChild
  for (const next of [...wanted.childNodes]) {
    const key = /** @type {Made} */ (next).key
    const there = key === undefined ? place : keyed.get(key)
    if (!there || there.parentNode !== parent || !alike(there, next)) {
      for (const element of unmade) if (next.contains(element)) complete(element)
      parent.insertBefore(next, place)
      continue
    }
    if (there === place) place = place.nextSibling
    else move(parent, there, place)
    update(there, next)
  }
  while (place) {
    const gone = place
    place = place.nextSibling
    parent.removeChild(gone)
  }
}

/**
 * A browser takes the focus from whatever is moved, as the page is when a banner above it goes.
 * @param {Node} parent @param {Node} child @param {Node | null} place
 */
function move(parent, child, place) {
  const focused = document.activeElement
  parent.insertBefore(child, place)
  if (focused instanceof HTMLElement && child.contains(focused)) focused.focus({ preventScroll: true })
}

/** @param {Node} node @param {Node} other */
function alike(node, other) {
  return node.nodeName === other.nodeName && /** @type {Made} */ (node).key === /** @type {Made} */ (other).key
}

/** @param {Node} there @param {Node} next */
function update(there, next) {
  if (!(there instanceof Element && next instanceof Element)) {
    if (there.nodeValue !== next.nodeValue) there.nodeValue = next.nodeValue
    return
  }
  const [old, made] = /** @type {Made[]} */ ([there, next])
  if (!old.live && !made.live && there.isEqualNode(next)) return
  if (made.of) {
    if (made.of.every((value, place) => value === old.of?.[place])) return
    complete(made)
    old.of = made.of
  }
  for (const { name } of [...there.attributes]) {
    // Keep open what the reader has opened.
    if (!next.hasAttribute(name) && name !== 'style' && name !== 'open') there.removeAttribute(name)
  }
  for (const { name, value } of next.attributes) {
    if (name !== 'style' && name !== 'open' && there.getAttribute(name) !== value) there.setAttribute(name, value)
  }
  become(there, next)
  const { own = {}, live } = made
  for (const name of Object.keys(old.own ?? {})) if (!(name in own) && name.startsWith('on')) set(there, name, null)
  for (const name of Object.keys(own)) {
    // Don't overwrite what somebody is typing.
    if (name.startsWith('on') || name === 'vars' || there !== document.activeElement) set(there, name, own[name])
  }
  Object.assign(old, { own, live })
}

/** If the element with the focus has gone, let the keyboard go on from the page, and not from the top of the frame. */
export function keepFocus() {
  if (document.activeElement === document.body) document.querySelector('main')?.focus({ preventScroll: true })
}
