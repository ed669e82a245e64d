/** Which volumes have a disk. */

import { attempt, get } from '../api.js'

/** @typedef {{Namespace: string, ID: string}} Place */

/**
 * A registered volume with this disk, and a volume in the bin, as far as the token may see them. `isShared`: several
 * registered volumes have the disk.
 * @param {Record<string, any>} volume @param {AbortSignal} [signal]
 * @returns {Promise<{registered?: Place, kept?: Place, isShared?: boolean}>}
 */
export async function ownersOf({ PluginID: plugin, ExternalID: disk }, signal) {
  if (!plugin || !disk) return {}
  const query = { namespace: '*', plugin, external_id: disk }
  const [found, kept] = await Promise.all(
    ['find', 'kept'].map((list) => attempt(get(`volumes/${list}`, query, signal))),
  )
  // A server of 0.8 answers with the whole bin.
  const isOnDisk = (/** @type {Record<string, any>} */ row) => row.PluginID === plugin && row.ExternalID === disk
  const [registered, second] = found.value?.Volumes ?? []
  return { registered, kept: kept.value?.find(isOnDisk), isShared: second !== undefined }
}
