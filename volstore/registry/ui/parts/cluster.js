/**
 * The cluster's state on every page, as its server sees it: the leader, and members that are behind or down.
 *
 * One visible tab requests it twice a second for all, which is cheaper than reading a volume. Its index shows
 * whether the page must be loaded again. A token that may not see the members learns only who leads.
 *
 * The page uses the server that it came from while that server knows a leader. Otherwise it asks all members at once,
 * and uses one that knows a leader, or at least one that answers.
 */

import * as api from '../api.js'
import { contact } from '../api.js'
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
/** Milliseconds without an answer until the page says so. */
const PATIENCE = 3000
/** Milliseconds until a silent server is given up. */
const SOON = 200
/** Milliseconds until the next request after one that has failed. */
const EVERY_WITHOUT_INDEX = 5000
/** Milliseconds between two loads if the token may not see the index. */
const DENIED = 30_000
/** Milliseconds until such a token asks again: it may get the right later. */
const LOOK_AROUND = 5000
/** Milliseconds between two looks for new members, and for a better server than the one in use. */
const FAR_BEHIND = 1000
/** Log entries. */
const LEARNER_BEHIND = 10
/** Seconds. */

/** @type {Member | undefined} */
let own
/** @param {string} list `NAME=HOST:PORT` for each member. */
const parsed = (list) => new Map([...list.matchAll(/(\S+)=(\S+)/g)].map(([, name = '', host = '']) => [name, host]))
/** The members' HTTP addresses by name, with those that are down. */
let members = parsed(document.documentElement.dataset.members ?? '')
/** The names and addresses of the other members that were up at the last look. @type {[string, string][]} */
let living = []
/** Whether the registry is alone. The console then has nothing about hosts, copies, snapshots or failover. */
export let isAlone = document.documentElement.dataset.alone === 'true'
/** The leader's name, for a token that may not see the members. */
let leader = ''
/** The name of the leader that had this address at the last look. */
let named = { address: '', name: '' }
/** The member that is asked. */
let asked = location.host
let index = -1
let silent = false
/** Whether a session may see the members. A denial holds until `until`. */
let sight = { session: -1, allowed: false, until: 0 }

/** The URL of each member. */
export const memberAddresses = () => [...members.values()].map((host) => `${location.protocol}//${host}`)

/** The newest known index of the state. */
export const lastIndex = () => index

/**
 * @param {(seen: {changed: boolean, reworded: boolean, urgent?: boolean}) => void} tell Called after each request.
 *   `changed`: the state or a member has changed; `reworded`: the frame's text has changed; `urgent`: the leader or a
 *   member has gone or come.
 */
export async function watchCluster(tell) {
  let [words, present] = ['', presence()]
  /** @type {api.ClusterState | undefined} */
  let told
  let [heard, overdue, ticked, looked] = [Date.now(), 0, 0, Date.now()]
  function fallSilent() {
    silent = !document.hidden
    words = ''
    tell({ changed: false, reworded: silent })
  }
  for (;;) {
    let pause = told ? EVERY + YIELD * (1 + Math.random()) : EVERY
    if (document.visibilityState === 'visible') {
      const [before, were, host] = [index, memberWords(), asked]
      const { value: state } = told ? { value: told } : await api.attempt(api.askForAll(survey))
      if (state) {
        api.noteAnswer()
        clearTimeout(overdue)
        overdue = setTimeout(fallSilent, Math.max(contact.last - heard, EVERY) + LATE)
        ;[own, leader, heard, silent] = [state.node, state.leader ?? '', contact.last, false]
        api.noteLeader(state.led)
        if (own) index = own.fsm_index
        else if (heard - ticked > EVERY_WITHOUT_INDEX) [index, ticked] = [index + 1, heard]
      } else if (host === asked) {
        contact.lostSince ||= Date.now()
        await leaveSilent()
        pause = SOON
      }
      if (Date.now() - looked > LOOK_AROUND) {
        looked = Date.now()
        lookAround()
      }
      const said = words
      words = memberWords() + amiss() + waysOn() + isAlone
      const urgent = before !== -1 && present !== presence()
      present = presence()
      const changed = urgent || (before !== -1 && (before !== index || were !== memberWords()))
      tell({ changed, reworded: said !== words, urgent })
    }
    told = await api.fromOtherTab(pause)
  }
}

const inTime = () => AbortSignal.timeout(PATIENCE)

/** Request the cluster's state. Throws an error if the server doesn't answer. @returns {Promise<api.ClusterState>} */
async function survey() {
  if (sight.session !== api.session()) sight = { session: api.session(), allowed: false, until: 0 }
  const mine = sight
  // A server waits for a leader before it refuses a token. That wait must not look like silence.
  const address = mine.allowed ? '' : await api.leaderAt(asked, inTime())
  const led = address !== undefined
  if (Date.now() < mine.until) return { led, leader: await nameOf(address) }
  const { value: node, error } = await api.attempt(
    api.get('operator/node', {}, AbortSignal.timeout(led ? PATIENCE : CUT_OFF)),
  )
  mine.allowed = !error
  if (node) return { led: node.leader !== '', node }
  const isRefused = error instanceof api.Refused
  if (led && !isRefused) throw error
  mine.until = Date.now() + (isRefused && error.status === 403 ? DENIED : LOOK_AROUND)
  return { led, leader: await nameOf(address) }
}

/** @param {string} [address] The leader's. */
async function nameOf(address = '') {
  if (address !== named.address || (address && !named.name))
    named = { address, name: address && (await api.fromServer('leader', inTime())) }
  return named.name
}

/** The page's own address is among them: behind a proxy no other may be in reach. */
const hosts = () => [...new Set([asked, location.host, ...members.values()])]

/** The first of these servers to say that it knows a leader, or else any that answers. @param {string[]} among */
async function best(among) {
  const answers = among.map(async (host) => ({ host, led: await api.isLed(host, inTime()) }))
  const led = answers.map(async (answer) => ((await answer).led ? answer : Promise.reject()))
  return (await api.attempt(Promise.any(led).catch(() => Promise.any(answers)))).value
}

/** The server in use has failed to answer. Unless it answers now, nothing waits for it any longer. */
async function leaveSilent() {
  const [failed, found] = [asked, await best(hosts())]
  if (found) api.moveTo((asked = found.host))
  if (found?.host !== failed) api.giveUp()
}

/** Learn the present members, and go back to the page's own server, or on to a server that knows a leader. */
async function lookAround() {
  if (contact.led) api.attempt(api.get('status/alone', {}, inTime())).then(({ value = isAlone }) => (isAlone = value))
  const list = await api.fromServer('members', inTime())
  if (list) members = parsed(list)
  const troubled = contact.lostSince > 0 || !contact.led
  const better = (troubled ? hosts() : [location.host]).filter((host) => host !== asked)
  const [found, up] = await Promise.all([best(better), troubled ? membersThatAreUp() : []])
  if (found?.led) api.moveTo((asked = found.host))
  living = up
}

/** These include members that refuse this page, such as a proxy's page. A link to them still works. */
async function membersThatAreUp() {
  const others = [...members].filter(([name, host]) => host !== asked && (contact.lostSince || name !== own?.name))
  const answers = await Promise.allSettled(
    others.map(([, host]) =>
      fetch(`${api.baseOf(host)}status/leader`, { mode: 'no-cors', credentials: 'omit', signal: inTime() }),
    ),
  )
  return others.filter((_, place) => answers[place]?.status === 'fulfilled')
}

/** @param {Peer} peer @returns {import('../words.js').State} */
export function memberState(peer) {
  if (peer.server.status !== 'alive') return { tone: 'bad', word: 'gone' }
  if (peer.server.leader) return { tone: 'ok', word: 'leads' }
  if (peer.server.learner) return learnerState(peer)
  if (!peer.server.voter) return { tone: 'wait', word: 'joins' }
  if (!contact.led) return { tone: 'wait', word: 'waits' }
  if ((peer.lag ?? 0) > FAR_BEHIND) return { tone: 'warn', word: `${peer.lag} behind` }
  return { tone: 'ok', word: 'follows' }
}

/** Only the leader knows a learner's lag. @param {Peer} peer @returns {import('../words.js').State} */
function learnerState({ lag_seconds: lag }) {
  if (lag === null || lag === undefined) return { tone: contact.led ? 'ok' : 'wait', word: 'learns' }
  return { tone: lag > LEARNER_BEHIND ? 'warn' : 'ok', word: `learns, ${lag.toFixed(1)} s behind` }
}

/** The frame's text about the members, to be compared. */
const memberWords = () =>
  JSON.stringify([
    contact.led,
    leader,
    own?.name,
    own?.leader,
    own?.peers.map((peer) => [peer.server.name, memberState(peer)]),
  ])

/** The names of the members that the frame shows as gone. */
export const goneMembers = () =>
  (own?.peers ?? []).filter((peer) => peer.server.status !== 'alive').map(({ server }) => server.name)

/** Whether there is a leader, and which members are gone, to be compared. */
const presence = () => [contact.led, ...goneMembers()].join()

/** Whether no server answers. Usually another member answers at once. */
const cutOff = () => contact.lostSince > 0 && Date.now() - contact.lostSince >= CUT_OFF

/** The members in the frame. */
export function clusterStrip() {
  if (!own) return leaderStrip()
  const alive = own.peers.filter((peer) => peer.server.status === 'alive').length
  const sites = new Set(own.peers.map((peer) => peer.server.site).filter(Boolean))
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
          h('span', {}, sites.size > 1 ? `${peer.server.name} (${peer.server.site || '?'})` : peer.server.name),
          h('small', {}, word),
        )
      }),
    ),
  )
}

/** All that a token without the operator's rights may know. */
function leaderStrip() {
  const title = cutOff() ? 'No server answers' : contact.led ? leader && counted(members.size, 'server') : 'No leader'
  const leads = h('li', { class: 'ok' }, icon('ok'), h('span', {}, leader), h('small', {}, 'leads'))
  return (
    title &&
    h(
      'section',
      { class: 'strip', 'aria-label': 'Cluster' },
      h('h2', {}, title),
      leader && !cutOff() && h('ul', {}, leads),
    )
  )
}

/** The name of the member in use. */
const inUse = () => [...members].find(([, host]) => host === asked)?.[0] ?? own?.name ?? asked

/** The problem in words: how old the page is, or which member it uses now. */
function amiss() {
  const { lostSince: lost, last } = contact
  if (lost && !cutOff()) return ''
  if (lost) {
    const why = contact.proxied ? ' The proxy has no server that is ready, as when the cluster has no leader.' : ''
    const seconds = (Date.now() - lost) / 1000
    return `No server has answered for ${duration(seconds)}.${why} This is how it was at ${clock(new Date(last))}.`
  }
  if (!contact.led)
    return `${inUse()} knows of no leader. Writes wait until there is one, and what is shown may be old.`
  return asked === location.host ? '' : `The server that this page came from is cut off. It goes on with ${inUse()}.`
}

/** The names and addresses of the members at which the page could be opened instead. @returns {[string, string][]} */
function waysOn() {
  if (contact.lostSince || !contact.led) return living
  return asked === location.host ? [] : [[inUse(), asked]]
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
