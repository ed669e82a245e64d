/** Where a deregistered volume has gone that the bin lacks: its disk has another ID, or only the servers' log has it. */

import { volumeAddress } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { connecting } from '../parts/connecting.js'
import { section } from '../parts/pieces.js'
import { snippet, volumeCommand } from '../parts/snippets.js'
import { ownersOf } from './disks.js'

/** @typedef {{Namespace: string, ID: string}} Place */
/** @typedef {{former: Place, successor?: Place}} WayBack */

/**
 * @param {import('../answers.js').ChangeView | undefined} last The last change of a volume that is gone.
 * @param {AbortSignal} signal @returns {Promise<WayBack | undefined>}
 */
export async function loadWayBack(last, signal) {
  if (!last || !['deregistered', 'deleted into the bin'].includes(last.Summary)) return undefined
  const query = { namespace: last.Namespace, as_of: last.Index - 1 }
  const { value: former } = await attempt(get(`volume/csi/${segment(last.ID)}`, query, signal))
  const owners = former && (await ownersOf(former, signal))
  const successor = owners?.registered ?? owners?.kept
  return successor || last.Summary === 'deregistered' ? { former: last, successor } : undefined
}

/** @param {WayBack} way */
export const wayBackCard = ({ former, successor }) =>
  successor
    ? section(
        'Under another ID',
        h(
          'p',
          {},
          'Its disk belongs to volume ',
          h('a', { href: volumeAddress(successor) }, successor.ID),
          successor.Namespace !== former.Namespace && ` in namespace ${successor.Namespace}`,
          ' now.',
        ),
      )
    : section(
        'Not in the bin',
        h('p', { class: 'lead' }, 'This command registers the volume again, as long as the servers’ log still has it.'),
        connecting(),
        snippet('Restore', volumeCommand('restore', former), true),
      )
