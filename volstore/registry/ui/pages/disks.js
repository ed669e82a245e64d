/** Which volumes have a disk. */

import { attempt, get } from '../api.js'

/** @typedef {{Namespace: string, ID: string}} Place */

/**
 * A registered volume with this disk, and a volume in the bin, as far as the token may see them.
 * @param {Record<string, any>} volume @param {AbortSignal} [signal]
 * @returns {Promise<{registered?: Place, kept?: Place}>}
 */
export async function ownersOf({ PluginID: plugin, ExternalID: disk }, signal) {
  if (!plugin || !disk) return {}
  const query = { namespace: '*', plugin, external_id: disk }
  const [found, kept] = await Promise.all(
    ['find', 'kept'].map((list) => attempt(get(`volumes/${list}`, query, signal))),
  )
  return { registered: found.value?.Volumes[0], kept: kept.value?.[0] }
}
