/**
 * The token's rights, with the reasons for missing ones. The texts come from the cluster (`GET /v1/acl/why`), so the
 * page says the same as a refusal.
 */

import { attempt, get, Refused, segment, session } from './api.js'
import { access } from './parts/session.js'

const KEPT = 30_000
/** Milliseconds for which an answer is cached; the cluster checks each action anyway. */

/** @type {Map<string, {at: number, why: Promise<string>}>} */
const known = new Map()

/** Why the token may not do what no policy grants; empty if it may. */
export const unlessManagement = () => (access.open || access.management ? '' : 'This takes a management token.')

/** Why the token may not do this; empty if it may. @param {string} capability @param {string} [namespace] @returns {Promise<string>} */
export function denial(capability, namespace = 'default') {
  if (access.open || access.management) return Promise.resolve('')
  const key = `${session()} ${capability} ${segment(namespace)}`
  const before = known.get(key)
  if (before && Date.now() - before.at < KEPT) return before.why
  const why = ask(capability, namespace)
  known.set(key, { at: Date.now(), why })
  return why
}

/** @param {string} capability @param {string} namespace */
async function ask(capability, namespace) {
  try {
    const { Allowed: allowed, Reason: reason } = await get('acl/why', { capability, namespace })
    return allowed ? '' : `Your token lacks ${capability}: ${reason}`
  } catch (error) {
    // Without an answer allow the action here: the cluster checks it anyway.
    if (error instanceof Refused && error.status === 403) return error.message
    return ''
  }
}

/** So many namespaces are asked about at once. */
const TOGETHER = 10

/** Why the token may not create, grow, snapshot or delete volumes; empty if it may. @param {string} namespace */
export async function lifecycleDenial(namespace) {
  const [write, plugins] = await Promise.all([denial('csi-write-volume', namespace), denial('plugin:read')])
  return write || plugins
}

/** The same, if the token may do so in none of these namespaces. @param {string[]} namespaces */
export const lifecycleDenialInAll = (namespaces) => inAll(namespaces, lifecycleDenial)

/** Why the token may change volumes in none of these namespaces; empty if it may. @param {string[]} namespaces */
export const writeDenialInAll = (namespaces) => inAll(namespaces, (namespace) => denial('csi-write-volume', namespace))

/** @param {string[]} namespaces @param {(namespace: string) => Promise<string>} denialIn */
async function inAll(namespaces, denialIn) {
  for (let place = 0; place < namespaces.length; place += TOGETHER) {
    const whys = await Promise.all(namespaces.slice(place, place + TOGETHER).map(denialIn))
    if (!whys.every(Boolean)) return ''
  }
  return denialIn(namespaces[0] ?? 'default')
}

/** Why the token may create or register a volume in no namespace at all; empty if it may. */
export async function lifecycleDenialAnywhere() {
  if (!unlessManagement()) return ''
  /** @type {{Name: string}[]} */
  const namespaces = (await attempt(get('namespaces'))).value ?? []
  return lifecycleDenialInAll(namespaces.map((namespace) => namespace.Name))
}

/** The namespace in which a new volume's form begins: the first in which the token may make the volume. */
export async function usualNamespace(wanted = 'default') {
  if (wanted !== '*' && !(await lifecycleDenial(wanted))) return wanted
  /** @type {{Name: string}[]} */
  const namespaces = (await attempt(get('namespaces'))).value ?? []
  for (const { Name: name } of namespaces) if (!(await lifecycleDenial(name))) return name
  return 'default'
}

/**
 * Each row with `denied`: its namespace's `lifecycleDenial`.
 * @template {{Namespace: string}} Row @param {Row[]} rows
 */
export const withDenials = (rows) =>
  Promise.all(rows.map(async (row) => ({ ...row, denied: await lifecycleDenial(row.Namespace) })))

/** The denials of several capabilities, by their names. @param {string[]} capabilities @param {string} [namespace] */
export async function denials(capabilities, namespace) {
  const whys = await Promise.all(capabilities.map((capability) => denial(capability, namespace)))
  return Object.fromEntries(capabilities.map((capability, place) => [capability, whys[place] ?? '']))
}
