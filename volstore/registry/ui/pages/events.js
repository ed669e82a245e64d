/** What is happening now? */

import { present, to } from '../address.js'
import { attempt, get, Refused, session, signedIn, streamed } from '../api.js'
import { h, madeOf } from '../dom.js'
import { icon } from '../icons.js'
import { chip, chips, failure, head, namespaceTag, nothing, warning } from '../parts/pieces.js'
import { searchField } from '../parts/listing.js'
import { signedOutBy } from '../parts/session.js'
import { clock } from '../parts/time_ago.js'
import { author, summary } from '../parts/timeline.js'
import { adjust, draw as redraw, follow, show } from '../showing.js'
import { counted, scheduleInWords, short } from '../words.js'

/** @typedef {{Topic: string, Type: string, Key: string, Namespace: string, Summary: string, Index: number, Time: string,
 *   number: number, about: Record<string, any>, change?: Change | null}} Event `about`: some fields of the row; see
 *   `stream.js`. `change`: a volume's event in its history, or null if the history lacks it. */
/** @typedef {import('../answers.js').ChangeView} Change */

const MOST = 500
/** Events that are kept on the page. */
const TOGETHER = 200
/** Milliseconds of events that are drawn at once. */
const UUIDS = /(?<=node )[0-9a-f-]{36}/g

/** @param {Event} event */
const ofVolume = ({ Namespace, about }) => ({ name: about.VolumeID, at: ['volumes', Namespace, about.VolumeID] })
/** The key is the namespace, the volume's ID, and maybe more. @param {Event} event */
const inKey = (event) => ofVolume({ ...event, about: { VolumeID: event.Key.split('/')[1] } })
/** @param {Event} event */
const ofNode = ({ about }) => ({ name: about.NodeName || short(about.NodeID), at: ['nodes', about.NodeID] })
/** @param {string} list @returns {(event: Event) => Subject} */
const named = (list) => (event) => ({ name: event.about.Name || short(event.Key), at: [list, event.Key] })
/** @param {Event} event */
const isRemoval = (event) => event.Type.endsWith('Deleted')
/** @type {Record<string, string>} */
const DONE_TO = { made: 'created', removed: 'deleted' }
/** @param {Event} event */
const doneTo = (event) => DONE_TO[event.Summary] ?? event.Summary

/** A topic whose events say only that an object was made, changed or removed. @param {string} label @param {string} noun */
const plain = (label, noun, sign = 'access') => ({
  label,
  sign,
  subject: (/** @type {Event} */ event) => ({ name: event.about.Name || short(event.Key) }),
  words: (/** @type {Event} */ event) => `${noun} ${doneTo(event)}`,
})

/**
 * `subject`: what a line is about, if not its key. `words`: the rest of the line, if not its summary.
 * @typedef {{name: string, at?: string[]}} Subject
 * @type {Record<string, {label: string, sign: string, subject?: (event: Event) => Subject,
 *   words?: (event: Event) => string}>}
 */
const TOPICS = {
  CSIVolume: {
    label: 'Volumes',
    sign: 'volumes',
    subject: (event) => ({ name: event.Key, at: ['volumes', event.Namespace, event.Key] }),
  },
  HostVolume: { label: 'Host volumes', sign: 'hostVolumes', subject: named('host-volumes') },
  VolumeOperation: {
    label: 'Operations',
    sign: 'operations',
    subject: ofVolume,
    words: (event) => {
      const { Kind: kind, Name: name, State: state, Step: step, Error: error } = event.about
      const what = kind.endsWith('snapshot') && name ? `${kind} ${name}` : kind
      if (isRemoval(event)) return `${what} is taken off the list of operations`
      return `${state === step ? `${what} ${state}` : step}${error && state !== 'done' ? ` (${error})` : ''}`
    },
  },
  VolumeSnapshot: {
    label: 'Snapshots',
    sign: 'snapshots',
    subject: ofVolume,
    words: (event) => `snapshot ${event.about.Name} ${doneTo(event)}`,
  },
  SnapshotSchedule: {
    label: 'Schedules',
    sign: 'snapshots',
    subject: ofVolume,
    words: (event) => {
      const { Every, Keep } = event.about
      return `snapshots ${(!isRemoval(event) && scheduleInWords({ Every, Keep })) || 'have no schedule'}`
    },
  },
  VolumeBackup: { label: 'Backups', sign: 'snapshots', subject: ofVolume },
  BackupTarget: plain('Backup targets', 'backup target', 'snapshots'),
  KeptVolume: {
    label: 'Bin',
    sign: 'bin',
    subject: inKey,
    words: (event) => `its disk is ${isRemoval(event) ? 'no longer in the bin' : 'in the bin'}`,
  },
  VolumeFacts: {
    label: 'Facts',
    sign: 'volumes',
    subject: inKey,
    words: () => 'its protection or another fact changed',
  },
  Class: { label: 'Classes', sign: 'classes', subject: named('classes'), words: (event) => `class ${doneTo(event)}` },
  Standby: {
    label: 'Standbys',
    sign: 'failover',
    subject: ofVolume,
    words: (event) => {
      const { State: state, Obstacle: obstacle } = event.about
      const node = ofNode(event).name
      if (isRemoval(event)) return `${node} left its queue`
      if (state === 'holding') return `${node} holds it`
      return state === 'called' ? `${node} takes over` : `${node} waits as a standby${obstacle && ` (${obstacle})`}`
    },
  },
  Fence: {
    label: 'Fences',
    sign: 'failover',
    subject: ofNode,
    words: (event) => {
      if (isRemoval(event)) return 'fence taken off the list'
      return `fence ${event.about.State}: ${event.Summary.replace(/^node .*?: /, '')}`
    },
  },
  FenceDevice: {
    label: 'Fence devices',
    sign: 'failover',
    subject: ofNode,
    words: (event) => `fence device ${doneTo(event)}`,
  },
  CSIPlugin: { label: 'Plugins', sign: 'plugins', subject: named('plugins') },
  Node: { label: 'Nodes', sign: 'nodes', subject: named('nodes') },
  Allocation: {
    label: 'Allocations',
    sign: 'allocations',
    subject: (event) => ({ name: short(event.Key), at: ['allocations', event.Key] }),
  },
  Namespace: plain('Namespaces', 'namespace', 'namespaces'),
  ACLToken: plain('Tokens', 'token'),
  ACLPolicy: plain('Policies', 'policy'),
  ACLRole: plain('Roles', 'role'),
  ACLAuthMethod: plain('Auth methods', 'auth method'),
  ACLBindingRule: plain('Binding rules', 'binding rule'),
  NodePool: plain('Node pools', 'node pool', 'nodes'),
  Operator: { label: 'Servers', sign: 'overview' },
}

/** @type {Event[]} The newest first. */
let seen = []
let lost = ''
let refused = false
/** Whether the token may read no volume, so that the stream has only other topics. */
let lacksVolumes = false
/** The session whose events these are. */
let following = -1
/** The events that are shown while new ones wait. @type {Event[] | null} */
let held = null
let numbered = 0
let drawing = 0

/** @type {import('../showing.js').Page} */
export const events = { title: 'Events', load, draw }

/** @param {unknown} _ @param {AbortSignal} signal */
async function load(_, signal) {
  if (following === session()) return addHistory(signal)
  seen = []
  held = null
  lost = ''
  refused = false
  // Ask for a sign-in here: a refused stream shows no error page.
  if (!signedIn()) await get('volumes/find', { namespace: '*', per_page: 1 }, signal)
  const { fsm_index: index } = await get('operator/node', {}, signal).catch(() => ({ fsm_index: 0 }))
  const { error } = await attempt(get('volumes/history', { namespace: '*', reverse: true, per_page: 1 }, signal))
  if (signal.aborted) return null
  lacksVolumes = error instanceof Refused && error.status === 403
  following = session()
  streamed(index, (message) => {
    if (message.lost !== undefined) [lost, refused] = [message.lost, message.refused ?? false]
    if (lost && signedOutBy(new Refused(403, lost))) show()
    for (const event of message.events ?? []) event.number = numbered += 1
    if (message.events) seen = [...message.events.toReversed(), ...(message.whole ? [] : seen)].slice(0, MOST)
    drawing ||= setTimeout(() => {
      drawing = 0
      if (!location.hash.startsWith('#/events')) return
      // The first events don't wait for the page's rest.
      follow({ changed: seen.some(lacksHistory), reworded: true, urgent: seen.every((event) => !event.change) })
    }, TOGETHER)
  })
  return null
}

/** @param {Event} event */
const lacksHistory = (event) => event.Topic === 'CSIVolume' && event.change === undefined

/** Give volumes' events their entries in the history, which has the values and the author. @param {AbortSignal} signal */
async function addHistory(signal) {
  const waiting = seen.filter(lacksHistory)
  if (!waiting.length) return null
  const since = Math.min(...waiting.map((event) => event.Index)) - 1
  const query = { namespace: '*', since, reverse: true, per_page: 2 * MOST }
  /** @type {{value?: Change[]}} */
  const { value = [] } = await attempt(get('volumes/history', query, signal))
  signal.throwIfAborted()
  const changes = new Map(value.map((change) => [`${change.Index} ${change.Namespace}/${change.ID}`, change]))
  for (const event of waiting) event.change = changes.get(`${event.Index} ${event.Namespace}/${event.Key}`) ?? null
  return null
}

/** @param {null} _ @param {import('../address.js').Address} at */
function draw(_, { query }) {
  const address = (/** @type {Record<string, string>} */ change) => to(['events'], { ...present().query, ...change })
  const text = (query.search ?? '').trim().toLowerCase()
  const shown = (held ?? seen).filter(
    (event) =>
      (!query.topic || event.Topic === query.topic) &&
      (!text ||
        `${event.Namespace} ${event.Key} ${line(event).name} ${line(event).words}`.toLowerCase().includes(text)),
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
          ? 'Paused: new ones wait.'
          : 'Each change that you may see shows here at once, the newest first.',
      h('button', { type: 'button', onclick: hold }, held ? 'Resume' : 'Pause'),
    ),
    lacksVolumes && warning('Your token may not read volumes, so their changes don’t show here.'),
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
        : nothing('Waiting for events', !lacksVolumes && 'Register or claim a volume, and see it come.'),
    (held ?? seen).length >= MOST &&
      h(
        'p',
        { class: 'rest' },
        `Only the latest ${MOST} are kept here. `,
        h('code', {}, 'volstore events'),
        ' follows all, and each volume has its history.',
      ),
  ]
}

function hold() {
  held = held ? null : seen
  redraw()
}

/** @param {Event} event @returns {Subject & {words: string}} */
function line(event) {
  const { subject, words } = TOPICS[event.Topic] ?? {}
  const text = words?.(event) ?? (event.change ? summary(event.change) + author(event.change) : event.Summary)
  // A volume's words may have a holder's name or a label, which must stay as it is.
  const shortened = event.Topic === 'CSIVolume' ? text : text.replace(UUIDS, short)
  return { ...(subject?.(event) ?? { name: short(event.Key ?? '') }), words: shortened }
}

/** @param {Event} event */
function row(event) {
  const { label = event.Topic, sign = 'warn' } = TOPICS[event.Topic] ?? {}
  const { name, at, words } = line(event)
  return madeOf(h('li', { key: event.number }), [event, event.change], () => [
    h('time', { datetime: event.Time }, event.Time ? clock(new Date(event.Time)) : ''),
    h('span', { class: 'topic', title: label }, icon(sign)),
    h(
      'span',
      {},
      at ? h('a', { href: to(at) }, name) : h('b', {}, name),
      TOPICS[event.Topic]?.words ? ': ' : ' ',
      words,
      event.Namespace && event.Topic !== 'Namespace' && [' ', namespaceTag(event.Namespace)],
    ),
    h('small', {}, event.Index),
  ])
}
