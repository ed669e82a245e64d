/** The programs that wait in line for a named claim on a volume. */

import { attempt, contact, get, segment } from '../api.js'
import { h } from '../dom.js'
import { section, stateOf } from '../parts/pieces.js'
import { counted } from '../words.js'

/** @typedef {import('../answers.js').WaitersView} Waiters */

/**
 * Only the leader knows them, and the page must not wait for a leader.
 * @param {string} namespace @param {string} id @param {AbortSignal} signal @returns {Promise<{value?: Waiters, error?: Error}>}
 */
export const loadWaiters = async (namespace, id, signal) =>
  contact.led ? attempt(get(`volume/csi/${segment(id)}/waiters`, { namespace }, signal)) : {}

/** @param {Waiters} [waiters] */
export const waitersCard = ({ Count: count, First: first } = { Count: 0, First: [] }) =>
  count > 0 &&
  section(
    'Waiting for a claim',
    h(
      'ul',
      { class: 'claims' },
      first.map(({ Holder: holder, Mode: mode }, place) =>
        h('li', {}, stateOf({ tone: 'wait', word: holder, why: `number ${place + 1} in line, to ${mode}` })),
      ),
    ),
    count > first.length && h('p', { class: 'rest' }, `${counted(count - first.length, 'more waits', 'more wait')}.`),
  )
