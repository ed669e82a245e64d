/** What is happening now? */

import { to } from '../address.js'
import { get, Refused, session, signedIn, streamed } from '../api.js'
import { h, madeOf } from '../dom.js'
import { icon } from '../icons.js'
import { chip, chips, failure, head, nothing } from '../parts/pieces.js'
import { searchField } from '../parts/listing.js'
import { signedOutBy } from '../parts/session.js'
import { clock } from '../parts/time_ago.js'
import { adjust, draw as redraw, show } from '../shell.js'
import { counted, short } from '../words.js'

/** @typedef {{Topic: string, Type: string, Key: string, Namespace: string, Summary: string, Index: number, Time: string,
 *   number: number}} Event */

const MOST = 500
/** Events that are kept on the page. */
const TOGETHER = 200
/** Milliseconds of events that are drawn at once. */

/** @type {Record<string, {label: string, sign: string, place?: (event: Event) => string[]}>} */
const TOPICS = {
  CSIVolume: { label: 'Volumes', sign: 'volumes', place: (event) => ['volumes', event.Namespace, event.Key] },
  CSIPlugin: { label: 'Plugins', sign: 'plugins', place: (event) => ['plugins', event.Key] },
  Node: { label: 'Nodes', sign: 'nodes', place: (event) => ['nodes', event.Key] },
  Allocation: { label: 'Allocations', sign: 'allocations', place: (event) => ['allocations', event.Key] },
  Namespace: { label: 'Namespaces', sign: 'namespaces', place: () => ['namespaces'] },
  ACLToken: { label: 'Tokens', sign: 'access' },
  ACLPolicy: { label: 'Policies', sign: 'access' },
  ACLRole: { label: 'Roles', sign: 'access' },
  ACLAuthMethod: { label: 'Auth methods', sign: 'access' },
  ACLBindingRule: { label: 'Binding rules', sign: 'access' },
  HostVolume: { label: 'Host volumes', sign: 'volumes' },
  NodePool: { label: 'Node pools', sign: 'nodes' },
  Operator: { label: 'Servers', sign: 'overview' },
}

/** @type {Event[]} The newest first. */
let seen = []
let lost = ''
let refused = false
/** The session whose events these are. */
let following = -1
/** The events that are shown while new ones wait. @type {Event[] | null} */
let held = null
let numbered = 0
let drawing = 0

/** @type {import('../shell.js').Page} */
export const events = { title: 'Events', load, draw }

/** @param {unknown} _ @param {AbortSignal} signal */
async function load(_, signal) {
  if (following === session()) return null
  seen = []
  held = null
  lost = ''
  refused = false
  // Ask for a sign-in here: a refused stream shows no error page.
  if (!signedIn()) await get('volumes/find', { namespace: '*', per_page: 1 }, signal)
  const { fsm_index: index } = await get('operator/node', {}, signal).catch(() => ({ fsm_index: 0 }))
  if (signal.aborted) return null
  following = session()
  streamed(index, (message) => {
    if (message.lost !== undefined) [lost, refused] = [message.lost, message.refused ?? false]
    if (lost && signedOutBy(new Refused(403, lost))) show()
    for (const event of message.events ?? []) event.number = numbered += 1
    if (message.events) seen = [...message.events.toReversed(), ...(message.whole ? [] : seen)].slice(0, MOST)
    drawing ||= setTimeout(() => {
      drawing = 0
      if (location.hash.startsWith('#/events')) redraw()
    }, TOGETHER)
  })
  return null
}

/** @param {null} _ @param {import('../address.js').Address} at */
function draw(_, { query }) {
  const address = (/** @type {Record<string, string>} */ change) => to(['events'], { ...query, ...change })
  const text = (query.search ?? '').toLowerCase()
  const shown = (held ?? seen).filter(
    (event) =>
      (!query.topic || event.Topic === query.topic) &&
      (!text || `${event.Key} ${event.Summary}`.toLowerCase().includes(text)),
  )
  const topics = Object.keys(TOPICS).filter(
    (topic) => topic === query.topic || seen.some((event) => event.Topic === topic),
  )
  if (refused && !seen.length) return [head('Events', ''), failure(new Refused(403, lost))]
  return [
    head(
      'Events',
      lost
        ? `The stream is interrupted: ${lost}`
        : held
          ? 'Held: new ones wait.'
          : 'Everything that changes shows here at once, the newest first.',
      h('button', { type: 'button', onclick: hold }, held ? 'Go on' : 'Hold'),
    ),
    searchField('events', query.search, (search) => adjust(address({ search }))),
    chips(
      'Topic',
      ['', ...topics].map((topic) =>
        chip(topic ? (TOPICS[topic]?.label ?? topic) : 'All', address({ topic }), (query.topic ?? '') === topic),
      ),
    ),
    shown.length
      ? h('ol', { class: 'card events', 'aria-label': counted(shown.length, 'event') }, shown.map(row))
      : seen.length
        ? nothing('No event is like that', h('a', { href: to(['events']) }, 'Show all'))
        : nothing('Waiting for events', 'Register or claim a volume, and see it come.'),
  ]
}

function hold() {
  held = held ? null : seen
  redraw()
}

/** @param {Event} event */
function row(event) {
  const { label = event.Topic, sign = 'warn', place: at } = TOPICS[event.Topic] ?? {}
  const name = short(event.Key ?? '')
  return madeOf(h('li', { key: event.number }), [event], () => [
    h('time', { datetime: event.Time }, event.Time ? clock(new Date(event.Time)) : ''),
    h('span', { class: 'topic', title: label }, icon(sign)),
    h('span', {}, at ? h('a', { href: to(at(event)) }, name) : h('b', {}, name), ' ', event.Summary),
    h('small', {}, event.Index),
  ])
}
