/**
 * States in words, with their reasons. All pages use these, so that they say the same.
 *
 * @typedef {Omit<import('./answers.js').PluginItem, 'CreateIndex'> & {PluginID: string}} Health
 * @typedef {{tone: 'ok' | 'busy' | 'idle' | 'wait' | 'warn' | 'bad', word: string, why?: string}} State
 */

/** Characters that a terminal obeys, that turn the text round, or that can't be seen. */
export const UNPRINTABLE = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu
/** White space, and the joiners that Persian and emoji are written with. */
const HARMLESS = '\n\t\u200c\u200d'

/** A character as `\u202e`. @param {string} character */
export function codePoint(character) {
  const digits = (character.codePointAt(0) ?? 0).toString(16)
  return digits.length > 4 ? `\\U${digits.padStart(8, '0')}` : `\\u${digits.padStart(4, '0')}`
}

/** The text with its control characters spelled out. @param {string} text */
export const visible = (text) =>
  text.replace(UNPRINTABLE, (character) => (HARMLESS.includes(character) ? character : codePoint(character)))

/** 12,345. @param {number} count A whole one. */
export const grouped = (count) => String(count).replace(/\B(?=(\d{3})+$)/g, ',')

/** @param {number} count @param {string} singular @param {string} [many] */
export const counted = (count, singular, many = `${singular}s`) => `${grouped(count)} ${count === 1 ? singular : many}`

/**
 * The health of a plugin from a list, in the form that its volumes have.
 * @param {import('./answers.js').PluginItem} plugin @returns {Health}
 */
export const pluginHealth = (plugin) => ({ ...plugin, PluginID: plugin.ID })

/**
 * A volume embeds its allocations as they were reported, so its schema doesn't name their fields.
 * @param {{Allocations?: unknown[]}} volume
 */
export const allocationsOf = (volume) =>
  /** @type {import('./answers.js').AllocationView[]} */ (volume.Allocations ?? [])

/** Why a plugin's volumes can't be mounted, to be shown beside its name; empty if they can. @param {Health} health */
export function whyNot(health) {
  if (health.Schedulable || health.OnlyListed) return ''
  const { NodesExpected, ControllersExpected } = health
  if (!NodesExpected && !ControllersExpected) return 'no node reports its plugin'
  if (!NodesExpected) return 'its plugin runs on no node'
  if (!health.NodesHealthy) return `plugin healthy on 0 of ${counted(NodesExpected, 'node')}`
  return ControllersExpected
    ? `0 of ${counted(ControllersExpected, 'controller')} healthy`
    : 'its plugin has no controller'
}

/** @typedef {{Status: string, StatusDescription: string}} NodeStatus */

/** Whether a node has the status down only because its node agent has stopped. @param {NodeStatus} node */
export const hasStoppedAgent = (node) => node.StatusDescription === 'agent stopped'

/**
 * A plugin on one node. The last report of a node that is down means nothing.
 * @param {import('./answers.js').FingerprintView} instance @param {NodeStatus} [node] @returns {State}
 */
export function instanceState({ Healthy: healthy, HealthDescription: why }, node) {
  if (node?.Status === 'down') why = hasStoppedAgent(node) ? 'its node agent is stopped' : 'its node is down'
  else if (healthy) return { tone: 'ok', word: 'Healthy' }
  return { tone: 'bad', word: 'Unhealthy', why }
}

/**
 * @param {Health} health @param {number} readers @param {number} writers @param {number} releasing
 * @param {string} [stuck] Why the volume can't leave its node.
 * @returns {State}
 */
export function volumeState(health, readers, writers, releasing, stuck) {
  if (stuck) return { tone: 'bad', word: 'Stuck', why: stuck }
  const why = whyNot(health)
  const held = readers + writers
  if (why) return { tone: 'bad', word: held ? 'In use, plugin down' : 'Can’t be mounted', why }
  if (releasing && !held) {
    return { tone: 'wait', word: 'Being released', why: `${counted(releasing, 'node')} must still unmount it` }
  }
  if (held) return { tone: 'busy', word: 'In use', why: used(readers, writers) }
  return { tone: 'idle', word: 'Free' }
}

/**
 * A volume's readers and writers. Without the server's count of them, as for a token that may only list, claims count.
 * @param {{Readers: number, Writers: number, Overview?: import('./answers.js').OverviewView | null}} volume
 * @returns {[number, number]}
 */
export const usersOf = ({ Readers: readers, Writers: writers, Overview: overview }) => [
  overview?.Readers ?? readers,
  overview?.Writers ?? writers,
]

/** @param {number} readers @param {number} writers */
export const used = (readers, writers) =>
  [writers && counted(writers, 'writer'), readers && counted(readers, 'reader')].filter(Boolean).join(', ')

/** @type {Record<string, string>} */
const MODES = {
  'single-node-reader-only': 'read on one node',
  'single-node-writer': 'write on one node',
  'single-node-single-writer': 'one writer on one node',
  'single-node-multi-writer': 'many writers on one node',
  'multi-node-reader-only': 'read on many nodes',
  'multi-node-single-writer': 'one writer, many readers',
  'multi-node-multi-writer': 'write on many nodes',
}
export const ACCESS_MODES = Object.keys(MODES)

/** @param {string} mode */
export const modeInWords = (mode) => MODES[mode] ?? mode

/** @param {number} count Bytes. */
export function bytes(count) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']
  let unit = 0
  while (count >= 1024 && unit < units.length - 1) [count, unit] = [count / 1024, unit + 1]
  return `${count >= 100 || Number.isInteger(count) ? Math.round(count) : count.toFixed(1)} ${units[unit]}`
}

/**
 * The bytes of a size as people type it: 10GiB, 1.5 TB. Throws without a unit, as nobody means 10 bytes by 10.
 * @param {string} text
 */
export function parseSize(text) {
  const [, number, letter = '', binary] = /^(\d+(?:\.\d+)?)\s*([kmgtp])(i?)b?$/i.exec(text.trim()) ?? []
  const size = Math.floor(Number(number) * (binary ? 1024 : 1000) ** ('kmgtp'.indexOf(letter.toLowerCase()) + 1))
  if (size > 0 && Number.isSafeInteger(size)) return size
  throw new Error(`“${text}” is not a size; write one like 10GiB, 1.5TiB or 500MB.`)
}

/** The size that a definition asks for; empty if it asks for none. @param {number} least @param {number} most */
export function requestedSize(least, most) {
  if (!least && !most) return ''
  if (!most) return `at least ${bytes(least)}`
  return least ? `${bytes(least)} to ${bytes(most)}` : `at most ${bytes(most)}`
}

/** A duration in Go's notation, shorter: 168h0m0s is 7d. @param {string} text */
export function period(text) {
  const plain = text.replace(/(?<=[hm])0[ms]/g, '')
  const hours = /^\d+h$/.test(plain) ? parseInt(plain) : 1
  return hours % 24 ? plain : `${hours / 24}d`
}

/** A schedule of snapshots; empty for none. @param {{Every: string, Keep: string} | null | undefined} schedule */
export const scheduleInWords = (schedule) =>
  schedule?.Every ? `every ${period(schedule.Every)}, kept for ${period(schedule.Keep)}` : ''

/** @param {string} text */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1)

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 0.0005) return '0 ms'
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`
  if (seconds < 60) return `${Math.floor(seconds)} s`
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`
  if (seconds < 86_400) return `${Math.floor(seconds / 3600)} h`
  return counted(Math.floor(seconds / 86_400), 'day')
}

/** The first eight digits of a UUID; other IDs whole. @param {string} id */
export const short = (id) => (/^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f-]{18,}$/i.test(id) ? id.slice(0, 8) : id)
