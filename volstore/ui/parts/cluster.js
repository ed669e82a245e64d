/**
 * The cluster's state on every page, as its server sees it: the leader, and members that are behind or down.
 *
 * One visible tab requests it twice a second for all, which is cheaper than reading a volume. Its index shows
 * whether the page must be loaded again.
 */

import { askForAll, contact, fromOtherTab, moveTo, Refused } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { counted, duration } from '../words.js'
import { clock } from './time_ago.js'

/** @typedef {import('../answers.js').ServerStatus} Member */
/** @typedef {import('../answers.js').PeerView} Peer */

const EVERY = 500
const YIELD = 120
/** A tab that received the state waits one to two times as many milliseconds longer. So the same tab goes on asking. */
const LATE = 300
/** The asked member counts as silent if its state takes so many milliseconds longer than the last one did. */
const CUT_OFF = 1000
const SOON = 200
/** Milliseconds without an answer until another member is asked. */
const EVERY_WITHOUT_INDEX = 5000
/** Milliseconds between two loads if the token may not see the index. */
const LEADERLESS = 5000
/** Milliseconds without a leader until others are asked. */
const AWAY = 5000
/** Milliseconds between two tries to go back to the server that the page came from. */
const FAR_BEHIND = 1000
/** Log entries. */

/** @type {Member | undefined} */
let own
/** The members' HTTP addresses by name, with those that are down: the page supplies them until a server does. */
const members = new Map(
  (document.documentElement.dataset.members ?? '')
    .split(' ')
    .filter(Boolean)
    .map((pair) => /** @type {[string, string]} */ (pair.split('='))),
)
/** The member that is asked. */
let asked = location.host
let index = -1
let silent = false

/** The newest known index of the state. */
export const lastIndex = () => index

/**
 * @param {(seen: {changed: boolean, reworded: boolean}) => void} tell Called after each request. `changed`: the
 *   state or a member has changed; `reworded`: the frame's text has changed.
 */
export async function watchCluster(tell) {
  let words = ''
  /** @type {Member | undefined} */
  let told
  let [heard, overdue, led, tried] = [Date.now(), 0, Date.now(), Date.now()]
  function fallSilent() {
    silent = !document.hidden
    words = ''
    tell({ changed: false, reworded: silent })
  }
  for (;;) {
    let pause = told ? EVERY + YIELD * (1 + Math.random()) : EVERY
    if (document.visibilityState === 'visible') {
      const [before, were] = [index, memberWords()]
      try {
        own = told ?? (await askForAll(AbortSignal.timeout(3000)))
        Object.assign(contact, { last: Date.now(), lostSince: 0 })
        clearTimeout(overdue)
        overdue = setTimeout(fallSilent, Math.max(contact.last - heard, EVERY) + LATE)
        ;[heard, silent] = [contact.last, false]
        index = own.fsm_index
        contact.led = own.leader !== ''
        if (contact.led) led = heard
        else if (heard - led > LEADERLESS) {
          led = heard
          members.forEach(moveIfLed)
        }
        if (asked === location.host) tried = heard
        else if (heard - tried > AWAY) {
          tried = heard
          goBackIfLed()
        }
        for (const { server } of own.peers) if (server.http_address) members.set(server.name, server.http_address)
      } catch (error) {
        if (error instanceof Refused) {
          ;[own, index, pause] = [undefined, index + 1, EVERY_WITHOUT_INDEX]
          contact.led = true // Unknown, so the next read tries.
        } else {
          contact.lostSince ||= Date.now()
          askNext()
          pause = Math.min(Date.now() - contact.lostSince, SOON)
        }
      }
      const said = words
      words = memberWords() + amiss()
      tell({ changed: before !== -1 && (before !== index || were !== memberWords()), reworded: said !== words })
    }
    told = await fromOtherTab(pause)
  }
}

/** Use another member. The page's own address stays among them: behind a proxy no other may be in reach. */
function askNext() {
  const all = [...new Set([location.host, ...members.values()])]
  asked = all[(all.indexOf(asked) + 1) % all.length] ?? asked
  moveTo(asked)
}

/** @param {string} host */
async function moveIfLed(host) {
  const answer = await fetch(`//${host}/v1/status/leader`).catch(() => null)
  if (answer?.ok && !contact.led) moveTo((asked = host))
}

/** Go back to the server that the page came from once it knows a leader again. That also ends the notice. */
async function goBackIfLed() {
  const answer = await fetch(new URL('../v1/status/leader', document.baseURI), {
    signal: AbortSignal.timeout(CUT_OFF),
  }).catch(() => null)
  if (answer?.ok) moveTo((asked = location.host))
}

/** @param {Peer} peer @returns {import('../words.js').State} */
export function memberState(peer) {
  if (peer.server.status !== 'alive') return { tone: 'bad', word: 'gone' }
  if (peer.server.leader) return { tone: 'ok', word: 'leads' }
  if (!peer.server.voter) return { tone: 'wait', word: 'joins' }
  if ((peer.lag ?? 0) > FAR_BEHIND) return { tone: 'warn', word: `${peer.lag} behind` }
  return { tone: 'ok', word: 'follows' }
}

/** The frame's text about the members, to be compared. */
const memberWords = () =>
  JSON.stringify(own && [own.name, own.leader, own.peers.map((peer) => [peer.server.name, memberState(peer)])])

/** Whether no server answers. Usually another member answers at once. */
const cutOff = () => contact.lostSince > 0 && Date.now() - contact.lostSince >= CUT_OFF

/** The members in the frame. */
export function clusterStrip() {
  if (!own) return false
  const alive = own.peers.filter((peer) => peer.server.status === 'alive').length
  return h(
    'section',
    { class: 'strip', 'aria-label': 'Cluster' },
    h(
      'h2',
      {},
      cutOff() ? 'No server answers' : own.leader ? `${alive} of ${counted(own.peers.length, 'server')}` : 'No leader',
    ),
    h(
      'ul',
      {},
      own.peers.map((peer) => {
        const known = silent && peer.server.name === own?.name ? { tone: 'warn', word: 'silent' } : memberState(peer)
        const { tone, word } = cutOff() ? { tone: 'idle', word: 'unknown' } : known
        return h(
          'li',
          { key: peer.server.name, class: tone },
          icon(tone),
          h('span', {}, peer.server.name),
          h('small', {}, word),
        )
      }),
    ),
  )
}

/** The member in use, if it isn't the one that served the page. */
const elsewhere = () => asked !== location.host && own?.name

/** The problem in words: how old the page is, or which member it uses now. */
function amiss() {
  const { lostSince: lost, last } = contact
  if (lost && !cutOff()) return ''
  if (lost) {
    return `No server has answered for ${duration((Date.now() - lost) / 1000)}. This is how it was at ${clock(new Date(last))}.`
  }
  if (own && !own.leader)
    return `${own.name} knows of no leader. Writes wait until there is one, and what is shown may be old.`
  const moved = elsewhere()
  return moved ? `The server that this page came from is cut off. It goes on with ${moved}.` : ''
}

/**
 * Links to members that can serve the page: the one that answers, or those that may know a leader.
 * @returns {[string, string][]}
 */
function waysOn() {
  if (contact.lostSince || !own) return []
  if (!own.leader) return [...members].filter(([name]) => name !== own?.name)
  return elsewhere() ? [[own.name, asked]] : []
}

/** The notice of a problem, with links to other members. */
export function lostContact() {
  const text = amiss()
  if (!text) return false
  const ways = waysOn().map(([name, host]) =>
    h('a', { key: name, href: `${location.protocol}//${host}/ui/${location.hash}` }, `Open it at ${name}`),
  )
  return h('div', { class: 'banner', role: 'status' }, icon('warn'), h('span', {}, text), ways)
}
