/**
 * The address of a page: `#/volumes?search=db&state=in-use`. It describes the whole view, so it can be sent to a
 * colleague. The fragment stays in the browser: no server, proxy or log sees what somebody searches for.
 *
 * @typedef {{path: string[], query: Record<string, string>}} Address
 */

/** @param {string} hash @returns {Address} */
export function read(hash) {
  const [path, query = ''] = hash.replace(/^#?\/?/, '').split(/\?(.*)/s)
  return { path: path.split('/').filter(Boolean).map(decoded), query: Object.fromEntries(new URLSearchParams(query)) }
}

/** A control must start from this address, because the page may still show what was drawn for the previous one. */
export const present = () => read(location.hash)

/** @param {string} text */
function decoded(text) {
  try {
    return decodeURIComponent(text)
  } catch {
    return text // Invalid encoding: no object has such a name.
  }
}

/**
 * Empty values are left out.
 * @param {string[]} path @param {Record<string, string | number | undefined>} [query]
 */
export function to(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== '')
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString()
  return `#/${path.map(encodeURIComponent).join('/')}${text && `?${text}`}`
}

export const hostVolumeAddress = (/** @type {{ID: string}} */ volume) => to(['host-volumes', volume.ID])

export const volumeAddress = (/** @type {{Namespace: string, ID: string}} */ volume) =>
  to(['volumes', volume.Namespace, volume.ID])
