/** The time since an event, updated while the page is open. */

import { duration } from '../words.js'
import { h } from '../dom.js'

const STEP = 5
/** Seconds. Finer steps would redraw a list each second, and nobody could read it. */

/** @param {number} at Milliseconds since 1970. */
function elapsed(at) {
  const seconds = (Date.now() - at) / 1000
  return seconds < STEP ? 'just now' : `${duration(seconds < 60 ? seconds - (seconds % STEP) : seconds)} ago`
}

setInterval(() => {
  for (const time of /** @type {NodeListOf<HTMLTimeElement>} */ (document.querySelectorAll('time.ago'))) {
    const text = elapsed(Date.parse(time.dateTime))
    if (time.textContent !== text) time.textContent = text
  }
}, STEP * 1000)

/**
 * A time as in logs, in the reader's time zone: 2026-12-21 15:40:42. Formatted by hand, because loading a locale takes
 * longer than a page.
 * @param {Date} at
 */
export const local = (at) =>
  new Date(at.getTime() - at.getTimezoneOffset() * 60_000).toISOString().slice(0, 19).replace('T', ' ')

/** The time, to find the event in a log; with the date if it wasn't today. @param {Date} at */
export function clock(at) {
  const whole = local(at)
  return at.toDateString() === new Date().toDateString() ? whole.slice(-8) : whole.slice(0, -3)
}

/** Nanoseconds since 1970; 0 if unknown. @param {number | undefined} nanoseconds */
export function ago(nanoseconds) {
  if (!nanoseconds) return h('span', { class: 'none' }, 'unknown')
  const at = new Date(nanoseconds / 1e6)
  return h('time', { class: 'ago', datetime: at.toISOString(), title: local(at) }, elapsed(at.getTime()))
}
