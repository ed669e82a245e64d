/**
 * Requests to the cluster, and the token that they carry.
 *
 * The token is kept in memory, and in `sessionStorage` if its owner asks for it. It is never in an address or a cookie,
 * so other sites can't make this browser use it.
 */

const KEPT = 'volstore-token'
const MADE = 'volstore-token-is-made'
const AGAIN = 1000
/** Milliseconds until the event stream's script is requested again. */

/** An answer that isn't 200. The message is the server's text, and `reason` its code or ''. */
export class Refused extends Error {
  /** @param {number} status @param {string} text @param {string} [reason] */
  constructor(status, text, reason = '') {
    super(text || `The server answered ${status} without a word.`)
    this.status = status
    this.reason = reason
  }

  /** Whether the server failed, not the request: a later attempt may succeed. */
  get passes() {
    return this.status >= 500
  }
}

/** No answer came. */
export class Unreachable extends Error {}

/** Whether a later attempt may succeed. @param {unknown} error */
export const passes = (error) => error instanceof Unreachable || (error instanceof Refused && error.passes)

let token = sessionStorage.getItem(KEPT) ?? ''
/** Whether the console has had the token made for itself, instead of getting it from the user. */
let made = sessionStorage.getItem(MADE) !== null
let tokens = 0

export const signedIn = () => token !== ''

/** The tabs of this browser tell each other of a sign-out, with the token that it was about. */
const signOuts = new BroadcastChannel('volstore-sign-outs')

export const announceSignOut = () => signOuts.postMessage(token)

/** @param {() => void} listener Called when another tab has signed out of this tab's token. */
export function watchSignOuts(listener) {
  signOuts.onmessage = ({ data }) => signedIn() && data === token && listener()
}

/** Changes with each token, so that a page never shows one token's data to the next. */
export const session = () => tokens

/**
 * Use this token from now on. Returns the previous token if the console has made that one, and otherwise ''.
 * @param {string} secret @param {{keep?: boolean, isMade?: boolean}} [how]
 */
export function useToken(secret, { keep = false, isMade = false } = {}) {
  const previous = made ? token : ''
  ;[token, made] = [secret, isMade]
  tokens += 1
  for (const name of [KEPT, MADE]) sessionStorage.removeItem(name)
  if (keep) sessionStorage.setItem(KEPT, token)
  if (keep && made) sessionStorage.setItem(MADE, '')
  from = undefined
  join()
  return previous
}

const home = new URL('../v1/', document.baseURI).href

/** The API's address at a member, or at the server that served the page. @param {string} host */
export const baseOf = (host) => (host === location.host ? home : `${location.protocol}//${host}/v1/`)

/** The API's address: the server that served the page, until that fails. */
let base = home
/** Its abort sends the waiting reads again, because they would now go elsewhere or allow an old state. */
let rereading = new AbortController()
/** Its abort lets the waiting requests fail. */
let patience = new AbortController()

function readAgain() {
  rereading.abort()
  rereading = new AbortController()
}

/** The address at which commands reach the server that the page uses now. */
export const serverAddress = () => base.slice(0, -'/v1/'.length)

/** Use another member. @param {string} host */
export function moveTo(host) {
  if (baseOf(host) === base) return
  base = baseOf(host)
  readAgain()
  join()
}

/** Stop waiting for the requests that were sent so far: a silent server neither answers nor closes a connection. */
export function giveUp() {
  patience.abort()
  patience = new AbortController()
  port.postMessage({ token, base, index: from, anew: true })
}

/**
 * When the last answer came, and since when none comes (0: they come), in milliseconds since 1970. `led`: whether the
 * cluster has a leader, as far as is known; without one, stale reads are sent. `proxied`: a proxy has answered since
 * the last server did.
 */
export const contact = { last: Date.now(), lostSince: 0, led: true, proxied: false }

/** @param {boolean} led */
export function noteLeader(led) {
  const isLost = contact.led && !led
  contact.led = led
  if (isLost) readAgain()
}

/**
 * Send a request with a token. Throws an error if no server answers.
 * @param {string | URL} url @param {string} secret @param {RequestInit} init
 */
async function send(url, secret, init) {
  const headers = new Headers(secret ? { 'X-Nomad-Token': secret } : {})
  if (init.body !== undefined) headers.set('Content-Type', 'application/json')
  // No server redirects a request to the API. A proxy may, and the browser would take the token along to any host.
  const response = await fetch(url, { ...init, headers, cache: 'no-store', credentials: 'omit', redirect: 'error' })
  const text = await response.text()
  // A server always gives its reason in plain text. A proxy that has no server sends a page of HTML, or nothing.
  const isPlain = text !== '' && response.headers.get('Content-Type')?.startsWith('text/plain')
  if (response.status >= 502 && !isPlain) {
    contact.proxied = true
    throw new Unreachable()
  }
  return { response, text, isPlain }
}

/**
 * The Raft address of the leader that the server at `host` knows, or undefined. Every user may ask that, and a server
 * answers at once. Throws an error if it doesn't answer.
 * @param {string} host @param {AbortSignal} signal
 */
export async function leaderAt(host, signal) {
  const { response, text } = await send(`${baseOf(host)}status/leader`, token, { signal })
  return response.status === 503 ? undefined : text
}

/** @param {string} host @param {AbortSignal} signal */
export const isLed = async (host, signal) => (await leaderAt(host, signal)) !== undefined

/**
 * The members or the leader's name, as the server in use gives them; '' if it doesn't. A proxy's page of HTML must not
 * pass for the list of members, because the members get the token.
 * @param {'members' | 'leader'} what @param {AbortSignal} signal
 */
export async function fromServer(what, signal) {
  const { value } = await attempt(send(`${base}../ui/${what}`, token, { signal }))
  return value?.response.ok && value.isPlain ? value.text : ''
}

/**
 * `secret`: a token to send instead of the present one.
 * @typedef {{method?: string, query?: Record<string, string | number | boolean | undefined>, body?: unknown,
 *   signal?: AbortSignal, secret?: string}} Options
 */

/**
 * The answer's JSON (null for an empty one), with the token of the next page. `path` is below /v1 and encoded.
 * Throws Refused and Unreachable; the signal's reason when it was aborted.
 * @param {string} path @param {Options} [options] @returns {Promise<{value: any, next: string}>}
 */
export async function ask(path, options = {}) {
  const { method = 'GET', query = {}, body, signal, secret = token } = options
  const url = new URL(base + path) // So no path can lead the token to another host.
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined && value !== '' && value !== false) url.searchParams.set(name, String(value))
  }
  const reads = method === 'GET'
  const stale = reads && !contact.led
  if (stale) url.searchParams.set('stale', 'true')
  const again = reads ? rereading.signal : undefined
  const ends = AbortSignal.any([patience.signal, again, signal].filter((one) => one !== undefined))
  const content = body === undefined || typeof body === 'string' ? body : JSON.stringify(body)
  const { value: answer, error } = await attempt(send(url, secret, { method, body: content, signal: ends }))
  if (!answer) {
    if (signal?.aborted) throw signal.reason
    if (again?.aborted) return ask(path, options)
    if (url.href.startsWith(base)) contact.lostSince ||= Date.now()
    const who = error instanceof Unreachable ? `No server answers behind ${url.host}.` : `${url.host} does not answer.`
    const writes = method === 'PUT' || method === 'DELETE'
    throw new Unreachable(writes ? `${who} It may have been done all the same: look before you try again.` : who)
  }
  const { response, text } = answer
  noteAnswer()
  if (reads && !stale && response.headers.get('X-Volstore-Reason') === 'no-leader') {
    noteLeader(false)
    return ask(path, options)
  }
  if (!response.ok) throw new Refused(response.status, text, response.headers.get('X-Volstore-Reason') ?? '')
  return { value: text ? JSON.parse(text) : null, next: response.headers.get('X-Nomad-NextToken') ?? '' }
}

export const noteAnswer = () => Object.assign(contact, { last: Date.now(), lostSince: 0, proxied: false })

/** @param {string} path @param {Options['query']} [query] @param {AbortSignal} [signal] @returns {Promise<any>} */
export const get = async (path, query, signal) => (await ask(path, { query, signal })).value

/**
 * The answer or the error, for a part of a page that may fail without the others.
 * @template T @param {Promise<T>} promise @returns {Promise<{value?: T, error?: Error}>}
 */
export async function attempt(promise) {
  try {
    return { value: await promise }
  } catch (error) {
    return { error: /** @type {Error} */ (error) }
  }
}

export const segment = encodeURIComponent

/** @typedef {{led: boolean, leader?: string, node?: import('./answers.js').ServerStatus}} ClusterState */
/** @typedef {{events?: any[], whole?: boolean, lost?: string, refused?: boolean}} StreamMessage */

const file = new URL('stream.js', import.meta.url).href
/** The policy lets a page start only this script, a file of this build. */
const policy = /** @type {any} */ (window).trustedTypes?.createPolicy('volstore', { createScriptURL: () => file })
const script = policy ? policy.createScriptURL('') : file

/** @type {(message: StreamMessage) => void} */
let tell = () => {}
let changed = () => {}
/** The index from which this tab wants events, if it wants any. @type {number | undefined} */
let from

/** Tell the worker the token and the server. */
const join = () => port.postMessage({ token, base, index: from })

/** @param {() => void} listener Called when a volume has changed. */
export function watchVolumes(listener) {
  changed = listener
  join()
}

/** @type {(state: ClusterState) => void} */
let passed = () => {}

/** Request the cluster's state, for the other tabs too. @param {() => Promise<ClusterState>} request */
export async function askForAll(request) {
  const seen = { token, base, state: await request() }
  port.postMessage(seen)
  return seen.state
}

/**
 * The state that another tab gets within a time.
 * @param {number} milliseconds @returns {Promise<ClusterState | undefined>}
 */
export const fromOtherTab = (milliseconds) =>
  new Promise((done) => {
    passed = done
    setTimeout(done, milliseconds)
  })

/** Start it with the page, while the server still answers with its script. */
let port = connected()

/**
 * Follow all changes after an index, over one connection for all tabs of this browser (`stream.js`). Call it again
 * after the token has changed.
 * @param {number} index @param {(message: StreamMessage) => void} listener
 */
export function streamed(index, listener) {
  tell = listener
  from = index
  join()
}

/** The port to the worker that all tabs share. Some phones can't share one: there each tab has its own. */
function connected() {
  const worker = new (window.SharedWorker ?? Worker)(script, { type: 'module', name: 'volstore' })
  const mine = worker.port ?? worker
  mine.onmessage = ({ data }) => {
    if (data.changed) changed()
    else if (!data.state) tell(data)
    else if (data.token === token && data.base === base) passed(data.state)
  }
  worker.onerror = () => {
    tell({ lost: `${location.host} did not send the stream's script.` })
    setTimeout(() => {
      port = connected()
      join()
    }, AGAIN)
  }
  return mine
}
addEventListener('pagehide', () => port.postMessage({ leave: true }))
addEventListener('pageshow', (event) => event.persisted && join())
