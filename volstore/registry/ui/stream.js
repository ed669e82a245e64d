/**
 * One event stream for all tabs of a browser, in a SharedWorker. Browsers open at most six connections to a server: six
 * streams would leave none for requests.
 *
 * A tab sends `{token, base}` and gets `{changed}` from a blocking query, which costs a busy server less than events
 * do. Once a tab adds `index`, the stream replaces the query, and tabs also get `{events}` (`whole`: all kept ones) and
 * `{lost, refused}`. A tab sends `{leave: true}` when it closes. It adds `anew` if the server has fallen silent, so
 * that the request is sent again. Its `{state}`, the cluster's state, goes on to the other tabs with its token.
 *
 * @typedef {{token: string, base: string, ports: Set<MessagePort>, kept: any[], index?: number,
 *   request?: AbortController}} Stream
 */

const KEPT = 300
/** Past events that a new tab gets. */
const AGAIN = 1000
/** Milliseconds between two requests. */
const REFUSED = 30_000
/** The same after a refusal: the token may get the right later. */

const ALL_ALLOWED = 'all_allowed=true'
/** A server of 0.8 takes ALL_ALLOWED for all topics, which few tokens may follow. Any reader of volumes may follow these. */
const OF_VOLUMES = 'topic=CSIVolume'

/** By token: each sees other events. @type {Map<string, Stream>} */
const streams = new Map()

/** @param {MessagePort} port */
const serve = (port) =>
  (port.onmessage = ({ data }) => (data.leave ? leave(port) : (data.state ? pass : join)(port, data)))

/** @param {MessagePort} port @param {{token: string, base: string, state: object}} seen */
function pass(port, seen) {
  for (const other of streams.get(seen.token)?.ports ?? []) if (other !== port) other.postMessage(seen)
}

addEventListener('connect', (event) => serve(/** @type {MessageEvent} */ (event).ports[0]))
serve(/** @type {any} */ (self)) // as the worker of one tab

/** @param {MessagePort} port @param {{token: string, base: string, index?: number, anew?: boolean}} wanted */
function join(port, { token, base, index, anew }) {
  leave(port, token)
  const stream = streams.get(token) ?? { token, base: '', ports: new Set(), kept: [] }
  streams.set(token, stream)
  const begins = index !== undefined && stream.index === undefined
  if (begins) stream.index = Math.max(index - KEPT, 0)
  if (begins || anew || stream.base !== base) {
    stream.base = base
    stream.request?.abort()
    stream.request = new AbortController()
    follow(stream, stream.request.signal)
  }
  stream.ports.add(port)
  port.postMessage({ events: stream.kept, whole: true })
}

/** @param {MessagePort} port @param {string} [token] The one whose stream it stays with. */
function leave(port, token) {
  for (const stream of streams.values()) {
    if (stream.token === token) continue
    stream.ports.delete(port)
    if (stream.ports.size) continue
    streams.delete(stream.token)
    stream.request?.abort()
  }
}

/** @param {Stream} stream @param {AbortSignal} signal */
async function follow(stream, signal) {
  let seen = '0'
  let topics = ALL_ALLOWED
  while (!signal.aborted) {
    let pause = AGAIN
    try {
      const { index } = stream
      const blocks = index === undefined
      const path = blocks ? `volumes?type=csi&per_page=1&index=${seen}` : `event/stream?index=${index + 1}&${topics}`
      const headers = stream.token ? { 'X-Nomad-Token': stream.token } : undefined
      const response = await fetch(`${stream.base}${path}&namespace=*`, {
        headers,
        signal,
        credentials: 'omit',
        cache: 'no-store',
        redirect: 'error', // The token would go along.
      })
      if (!response.ok || !response.body) {
        const isPlain = response.headers.get('Content-Type')?.startsWith('text/plain') // A proxy sends HTML.
        const text = (isPlain && (await response.text())) || `The server answered ${response.status}.`
        // A server that has just started may not know the token yet, which says nothing about the token's rights.
        const isDenied = response.status === 403 && text !== 'ACL token not found'
        if (isDenied && !blocks && topics === ALL_ALLOWED) {
          topics = OF_VOLUMES
          continue
        }
        if (isDenied) pause = REFUSED
        throw new Error(text)
      }
      if (blocks) {
        await response.text()
        const now = response.headers.get('X-Nomad-Index') ?? seen
        if (now !== seen) tell(stream, { changed: true })
        seen = now
      } else {
        tell(stream, { lost: '' })
        await read(stream, response.body)
      }
    } catch (error) {
      if (signal.aborted) return
      tell(stream, { lost: /** @type {Error} */ (error).message, refused: pause === REFUSED })
    }
    topics = ALL_ALLOWED
    await new Promise((done) => setTimeout(done, pause))
  }
}

/** @param {Stream} stream @param {ReadableStream<Uint8Array>} body */
async function read(stream, body) {
  const reader = body.pipeThrough(/** @type {any} */ (new TextDecoderStream())).getReader()
  let rest = ''
  for (;;) {
    const { value, done } = await reader.read()
    if (done) return
    const lines = (rest + value).split('\n')
    rest = lines.pop() ?? ''
    const events = lines
      .filter(Boolean)
      .map((line) => JSON.parse(line))
      .flatMap((line) => eventsOf(stream, line))
    if (!events.length) continue
    stream.kept = [...stream.kept, ...events].slice(-KEPT)
    tell(stream, { events })
    tell(stream, { changed: true })
  }
}

/** The few fields of a payload that an event's line shows: pages request the rest. @param {any} payload */
function about(payload) {
  const row = Object.values(payload ?? {})[0] ?? {}
  const { Name, VolumeID = row.SourceVolumeID, NodeID, NodeName, Kind, State, Step, Error, Obstacle, Every, Keep } = row
  return { Name, VolumeID, NodeID, NodeName, Kind, State, Step, Error, Obstacle, Every, Keep }
}

/** A line's events. @param {Stream} stream @param {any} line */
function eventsOf(stream, line) {
  if (line.Index !== undefined) stream.index = line.Index
  if (line.Missed) {
    const { From, To, UnknownIndex } = line.Missed
    const Summary = UnknownIndex
      ? `this cluster has never had index ${UnknownIndex}`
      : `changes ${From} to ${To} are no longer kept here`
    return [{ Topic: 'Missed', Index: line.Index, Summary }]
  }
  /** @type {any[]} */
  const all = line.Events ?? []
  // An operation that is queued and begun by the same change never waited.
  const last = new Map(all.filter((event) => event.Topic === 'VolumeOperation').map((event) => [event.Key, event]))
  // A volume's own event says what has become of its facts.
  const changed = new Set(
    all.filter((event) => event.Topic === 'CSIVolume').map((one) => `${one.Namespace}/${one.Key}`),
  )
  const shown = all.filter((event) =>
    event.Topic === 'VolumeOperation'
      ? last.get(event.Key) === event
      : event.Topic !== 'VolumeFacts' || !changed.has(event.Key),
  )
  return shown.map(({ Payload, FilterKeys: _, ...event }) => ({
    ...event,
    about: about(Payload),
    Time: line.Time,
  }))
}

/** @param {Stream} stream @param {object} message */
function tell(stream, message) {
  for (const port of stream.ports) port.postMessage(message)
}
