/**
 * Requests to the cluster, and the token that they carry.
 *
 * The token is kept in memory, and in `sessionStorage` if its owner asks for it. It is never in an address or a cookie,
 * so other sites can't make this browser use it.
 */

const KEPT = 'volstore-token'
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

let token = sessionStorage.getItem(KEPT) ?? ''
let tokens = 0

export const signedIn = () => token !== ''

/** Changes with each token, so that a page never shows one token's data to the next. */
export const session = () => tokens

/** @param {string} secret @param {boolean} keep */
export function signIn(secret, keep) {
  token = secret.trim()
  tokens += 1
  sessionStorage.removeItem(KEPT)
  if (keep && token) sessionStorage.setItem(KEPT, token)
  from = undefined
  join()
}

export function signOut() {
  signIn('', false)
}

const home = new URL('../v1/', document.baseURI).href
/** The API's address: the server that served the page, until that fails. */
let base = home
/** Ends the reads that wait for a member that the page has left: a silent one never answers. */
let leaving = new AbortController()

/** Use another member. @param {string} host */
export function moveTo(host) {
  const next = host === location.host ? home : `${location.protocol}//${host}/v1/`
  if (next === base) return
  base = next
  leaving.abort()
  leaving = new AbortController()
  join()
}

/**
 * When the last answer came, and since when none comes (0: they come), in milliseconds since 1970. `led`: whether the
 * cluster has a leader, as far as is known; without one, stale reads are sent.
 */
export const contact = { last: Date.now(), lostSince: 0, led: true }

/**
 * @typedef {{method?: string, query?: Record<string, string | number | boolean | undefined>, body?: unknown,
 *   signal?: AbortSignal}} Options
 */

/**
 * The answer's JSON (null for an empty one), with the token of the next page. `path` is below /v1 and encoded.
 * Throws Refused and Unreachable; the signal's reason when it was aborted.
 * @param {string} path @param {Options} [options] @returns {Promise<{value: any, next: string}>}
 */
export async function ask(path, { method = 'GET', query = {}, body, signal } = {}) {
  const url = new URL(path, base)
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined && value !== '' && value !== false) url.searchParams.set(name, String(value))
  }
  const reads = method === 'GET'
  const stale = reads && !contact.led
  if (stale) url.searchParams.set('stale', 'true')
  /** @type {Record<string, string>} */
  const headers = token ? { 'X-Nomad-Token': token } : {}
  if (body !== undefined) headers['Content-Type'] = 'application/json'
  let response, text
  try {
    const content = body === undefined ? undefined : typeof body === 'string' ? body : JSON.stringify(body)
    const ends = reads ? AbortSignal.any([leaving.signal, signal ?? leaving.signal]) : signal
    response = await fetch(url, {
      method,
      headers,
      body: content,
      signal: ends,
      cache: 'no-store',
      credentials: 'omit',
    })
    text = await response.text()
  } catch (error) {
    if (signal?.aborted) throw signal.reason
    contact.lostSince ||= Date.now()
    const writes = method === 'PUT' || method === 'DELETE'
    const doubt = writes ? ' It may have been done all the same: look before you try again.' : ''
    throw new Unreachable(`${url.host} does not answer.${doubt}`)
  }
  contact.last = Date.now()
  contact.lostSince = 0
  if (reads && !stale && response.headers.get('X-Volstore-Reason') === 'no-leader') {
    contact.led = false
    return ask(path, { query, signal })
  }
  if (!response.ok) throw new Refused(response.status, text, response.headers.get('X-Volstore-Reason') ?? '')
  return { value: text ? JSON.parse(text) : null, next: response.headers.get('X-Nomad-NextToken') ?? '' }
}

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

/** @typedef {import('./answers.js').ServerStatus} Member */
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

/** @type {(node: Member) => void} */
let passed = () => {}

/** Request the cluster's state, for the other tabs too. @param {AbortSignal} signal @returns {Promise<Member>} */
export async function askForAll(signal) {
  const seen = { token, base, node: await get('operator/node', {}, signal) }
  port.postMessage(seen)
  return seen.node
}

/** The state that another tab gets within a time. @param {number} milliseconds @returns {Promise<Member | undefined>} */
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
    else if (!data.node) tell(data)
    else if (data.token === token && data.base === base) passed(data.node)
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
