/** The actions on a volume, each with its consequences. */

import { to } from '../address.js'
import { get, segment } from '../api.js'
import { h } from '../dom.js'
import { action, confirm } from '../parts/action.js'
import { sameVolume } from '../parts/conditions.js'
import { allocationsOf, short } from '../words.js'
import { destroy, grow, keepOf, takeSnapshot } from './lifecycle_actions.js'

/** @typedef {import('../answers.js').AttachedVolumeView} Volume */
/** @typedef {import('../answers.js').ClaimView} Claim */
/** @typedef {Record<string, string>} Denials The reason why each right is missing; empty if it isn't. */

export const WRITE = 'csi-write-volume'
export const MOUNT = 'csi-mount-volume'
export const LIFECYCLE = 'lifecycle'
/** All that it takes to call a volume's plugin. */

const b = (/** @type {string} */ text) => h('b', {}, text)

/** @typedef {import('../answers.js').FactsView} Facts */

/**
 * @param {Volume} volume @param {Denials} denied @param {Facts | undefined} facts
 * @param {{hasDisk: boolean, hasSnapshots: boolean, canDelete?: boolean}} able `hasDisk`: a plugin can act on its disk.
 */
export function volumeActions(volume, denied, facts, { hasDisk, hasSnapshots, canDelete = true }) {
  const held = [volume.ReadClaims, volume.WriteClaims, volume.PastClaims].some((claims) => Object.keys(claims).length)
  const why = denied[LIFECYCLE] ?? ''
  const guarded = facts?.Protected ? 'It is protected: unprotect it first.' : ''
  return [
    hasDisk && hasSnapshots && action('Take snapshot', why, () => takeSnapshot(volume)),
    hasDisk && action('Grow', why, () => grow(volume)),
    action('Change', why, () => (location.hash = to(['register', volume.Namespace, volume.ID]))),
    facts &&
      action(facts.Protected ? 'Unprotect' : 'Protect', denied[WRITE] ?? '', () => protect(volume, facts, hasDisk)),
    action('Deregister', denied[WRITE] || guarded, () => deregister(volume, held)),
    hasDisk &&
      canDelete &&
      action('Delete', why || guarded, () => destroy(volume, held, facts ? keepOf(facts) : ''), 'careful'),
  ]
}

/** What protection prevents. @param {boolean} hasDisk */
export const removals = (hasDisk) => (hasDisk ? 'deleted, deregistered or reverted' : 'deregistered')

/** @param {Volume} volume @param {Facts} facts @param {boolean} hasDisk */
function protect(volume, { Protected: lifts }, hasDisk) {
  confirm({
    title: `${lifts ? 'Unprotect' : 'Protect'} ${volume.ID}?`,
    consequence: [`The volume can${lifts ? '' : '’t'} be ${removals(hasDisk)} then.`],
    does: lifts ? 'Lift the protection' : 'Protect it',
    danger: lifts,
    about: sameVolume(volume),
    act: (_, write) => setProtected(write, volume, !lifts),
  })
}

/** @param {import('../parts/conditions.js').Write} write @param {{ID: string, Namespace: string}} volume @param {boolean} wanted */
export async function setProtected(write, { ID: id, Namespace: namespace }, wanted) {
  const path = `volume/csi/${segment(id)}/facts`
  const set = (/** @type {boolean | null} */ value) =>
    write(path, { method: 'PUT', query: { namespace }, body: { Protected: value } })
  await set(wanted || null)
  // Only a volume whose class is protected becomes an exception. The others go on following their class.
  if (!wanted && (await get(path, { namespace })).Protected) await set(false)
}

/** @param {Volume} volume @param {boolean} held */
function deregister(volume, held) {
  const named = Object.values({ ...volume.ReadClaims, ...volume.WriteClaims }).find((claim) => claim.Holder)
  confirm({
    title: `Deregister ${volume.ID}?`,
    consequence: [
      'Nobody can claim the volume until it is restored or registered again.',
      volume.ExternalID
        ? ['Its data stay: the disk ', b(volume.ExternalID), ' is neither deleted nor changed.']
        : b('It has no external ID, so the bin keeps neither its settings nor its secrets.'),
      named
        ? [
            b(named.Holder ?? ''),
            ' holds it, so this is refused until that holder releases it, or you take the claim away on this page.',
          ]
        : held && 'It is claimed now, so this is refused unless you force it.',
    ],
    options:
      held && !named
        ? [
            {
              name: 'force',
              label: 'Force it',
              skips:
                'Skips the claims of allocations that have ended or vanished. One that may still run is never skipped.',
            },
          ]
        : [],
    does: 'Deregister',
    danger: held,
    typed: volume.ID,
    about: sameVolume(volume),
    act: async ({ force }, write) => {
      await write(`volume/csi/${segment(volume.ID)}`, {
        method: 'DELETE',
        query: { namespace: volume.Namespace, force },
      })
      location.hash = to(['volumes'])
    },
  })
}

const FORCE = {
  name: 'force',
  label: 'Force it',
  skips: 'Skips the plugin: the node’s agent unmounts the volume even if its plugin doesn’t answer.',
}

/**
 * @param {Volume} volume @param {Claim} claim @param {Denials} denied
 * @param {string} holder The container, service, mount or named holder behind the claim; empty under a scheduler.
 */
export function claimActions(volume, claim, denied, holder) {
  const allocation = allocationsOf(volume).find((listed) => listed.ID === claim.AllocationID)
  const node = allocation?.NodeName || short(claim.NodeID)
  const path = `volume/csi/${segment(volume.ID)}`
  const query = { namespace: volume.Namespace }
  const named = claim.Holder && { Holder: claim.Holder, Number: claim.Number, Force: true }
  return h(
    'div',
    { class: 'actions' },
    action(named ? 'Take away' : 'Release', denied[MOUNT] ?? '', () =>
      confirm({
        title: `Take ${volume.ID} from ${holder || allocation?.JobID || short(claim.AllocationID)}?`,
        consequence: [
          [
            'The claim of ',
            holder ? b(holder) : ['allocation ', b(short(claim.AllocationID)), ' on node ', b(node)],
            ' ends, and another may mount the volume at once.',
          ],
          named
            ? 'Nothing stops its holder, so make sure that nothing writes to it any more: two writers destroy a file system.'
            : 'Where volstore’s own node agent runs, it unmounts the volume first. Elsewhere make sure that nothing writes to it any more: two writers destroy a file system.',
        ],
        options: named ? [] : [FORCE],
        does: named ? 'Take it away' : 'Release it',
        typed: volume.ID,
        about: sameVolume(volume),
        act: ({ force }, write) =>
          write(`${path}/claim`, {
            method: 'PUT',
            query,
            body: {
              Mode: 'release',
              ...(named || { AllocationID: claim.AllocationID }),
              ...(force && { Force: true }),
            },
          }),
      }),
    ),
    // On a node with a node agent, a detach frees no disk. Only an unmount or a fence does.
    !holder &&
      action('Detach node', denied[MOUNT] ?? '', () =>
        confirm({
          title: `Detach ${volume.ID} from ${node}?`,
          consequence: [
            'This frees what ended or vanished allocations still hold there, also when the node is gone for good.',
            'An allocation that may still run keeps its claim, and then this is refused.',
          ],
          does: 'Detach it',
          typed: volume.ID,
          about: sameVolume(volume),
          act: (_, write) => write(`${path}/detach`, { method: 'DELETE', query: { ...query, node: claim.NodeID } }),
        }),
      ),
  )
}
