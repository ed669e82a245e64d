/** The copies of replicated volumes. The server judges each copy, and says which action would help it. */

import { volumeAddress } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { action, confirm } from '../parts/action.js'
import { OWN } from '../parts/conditions.js'
import { namespaceTag, nodeLink, section, stateOf } from '../parts/pieces.js'
import { ago } from '../parts/time_ago.js'
import { unlessManagement } from '../rights.js'
import { capital } from '../words.js'

/** @typedef {import('../answers.js').CopyView} Copy */
/** @typedef {import('../answers.js').CopiesView} Copies */

/** @param {string} namespace @param {string} id @param {AbortSignal} signal @returns {Promise<Copies | undefined>} */
export const loadCopies = async (namespace, id, signal) =>
  (await attempt(get(`volume/csi/${segment(id)}/copies`, { namespace }, signal))).value

/** @param {Copy} copy */
const inWords = (copy) => copy.State.replace('-', ' ') + (copy.Percent === null ? '' : `, ${copy.Percent}%`)

/** @param {Copy} copy @returns {import('../words.js').State} */
const copyState = (copy) => ({
  tone: copy.State === 'away' ? 'bad' : copy.State !== 'current' ? 'wait' : copy.Cause ? 'warn' : 'ok',
  word: capital(inWords(copy)),
  why: copy.Reason,
})

/** For the list of volumes: a line for each copy that isn't simply current. @param {Copy[]} [copies] */
export const lackingCopies = (copies = []) =>
  copies
    .filter((copy) => copy.State !== 'current' || copy.Cause)
    .map((copy) => {
      const why = copy.State === 'current' ? copy.Cause : inWords(copy)
      return h('div', {}, stateOf({ ...copyState(copy), word: `Copy on ${copy.NodeName}`, why }))
    })

/** @param {Copies | undefined} volume */
export const copiesCard = (volume) =>
  volume &&
  card(
    volume.Copies.map((copy) => item(volume, copy, nodeLink(copy.NodeID, copy.NodeName))),
    compared(volume.Comparison),
  )

/** @param {Copies['Comparison']} last */
const compared = (last) => h('p', {}, 'Last compared: ', last.Time > 0 && [ago(last.Time), ', '], last.Result)

/** The copies on one node, and how each volume's other copy is doing. @param {Copies[]} volumes @param {string} node */
export const copiesOnNode = (volumes, node) =>
  volumes.length > 0 &&
  card(
    volumes.map((volume) => {
      const own = volume.Copies.find((copy) => copy.NodeID === node)
      const other = volume.Copies.find((copy) => copy !== own)
      const title = [
        h('a', { href: volumeAddress(volume) }, volume.ID),
        namespaceTag(volume.Namespace),
        !volume.Registered && h('small', { class: 'line' }, 'kept or in the bin'),
        other && h('small', { class: 'line' }, `the copy on ${other.NodeName} is ${inWords(other)}`),
      ]
      return own && item(volume, own, title)
    }),
  )

/** @param {import('../dom.js').Child[]} items @param {import('../dom.js').Child} [below] */
const card = (items, below) => section('Copies', h('ul', { class: 'claims copies' }, items), below)

/** @param {Copies} volume @param {Copy} copy @param {import('../dom.js').Child} title */
const item = (volume, copy, title) =>
  h(
    'li',
    { key: `${volume.ExternalID} ${copy.NodeID}` },
    h('div', {}, title, copy.Holds && h('small', { class: 'line' }, 'this host holds the volume')),
    stateOf(copyState(copy)),
    // A dead host has one cure, which its problem names.
    !volume.Copies.some((one) => one.Cause === 'host-down') && [
      copy.Cure === 'replace' && action('Replace', unlessManagement(), () => replace(volume, copy)),
      copy.Cure === 'use' && action('Use this copy', unlessManagement(), () => use(volume, copy)),
    ],
  )

/** @param {import('../parts/conditions.js').Write} write @param {Copies} volume @param {string} verb @param {object} body */
const send = (write, volume, verb, body) =>
  write(`volume/csi/${segment(volume.ID)}/${verb}`, {
    method: 'PUT',
    query: { namespace: volume.Namespace, external_id: volume.ExternalID },
    body,
  })

/** @param {Copies} volume @param {Copy} copy */
const replace = (volume, copy) =>
  confirm({
    title: `Replace the copy of ${volume.ID} on ${copy.NodeName}?`,
    consequence: [
      'A new copy is made from the good one, while the volume stays in use. No write is lost.',
      'If the host or its disk will be back soon, you needn’t do this: its copy then catches up by itself.',
    ],
    fields: [{ name: 'host', label: 'New host', hint: 'Leave it empty to let the servers choose.' }],
    does: 'Replace it',
    danger: false,
    about: OWN,
    act: ({ host }, write) => send(write, volume, 'replace-copy', { Node: copy.NodeID, NewNode: host }),
  })

/** @param {Copies} volume @param {Copy} copy */
const use = (volume, copy) =>
  confirm({
    title: `Go on with the copy of ${volume.ID} on ${copy.NodeName}?`,
    consequence: [copy.Loss, h('b', {}, 'This can’t be undone.')],
    does: 'Accept the loss',
    typed: volume.ID,
    about: OWN,
    act: (_, write) => send(write, volume, 'use-copy', { Node: copy.NodeID, Epoch: volume.Epoch, AcceptLoss: true }),
  })
