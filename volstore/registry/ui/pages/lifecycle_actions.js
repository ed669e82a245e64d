/**
 * The actions that go to a volume's plugin. Each dialog closes once its operation is in the log, and the volume's page
 * shows it from there.
 */

import { volumeAddress } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { BadField, confirm, inField, tell, underNewName } from '../parts/action.js'
import { ABSENT, same, sameVolume } from '../parts/conditions.js'
import { usualNamespace } from '../rights.js'
import { bytes, parseSize, period } from '../words.js'

/** @typedef {import('../answers.js').AttachedVolumeView} Volume */
/** @typedef {import('../answers.js').SnapshotView} Snapshot */
/** @typedef {import('../answers.js').ClassView} VolumeClass */
/** @typedef {import('../answers.js').OperationView} VolumeOperation */

const b = (/** @type {string} */ text) => h('b', {}, text)
const pathOf = (/** @type {string} */ id) => `volume/csi/${segment(id)}`
/** @param {{Inconsistent: boolean}} [snapshot] */
const doubtsOf = (snapshot) => (snapshot?.Inconsistent ? [b(`This snapshot is inconsistent. ${INCONSISTENT}`)] : [])

/**
 * Create a volume from a class, empty or with a snapshot's content.
 * @param {{namespace?: string, volumeClass?: string, snapshot?: Snapshot}} given What the page already knows.
 */
export async function create({ namespace: wanted, volumeClass, snapshot }) {
  const title = snapshot ? `Create a volume from snapshot ${snapshot.Name}` : 'Create a volume'
  const where = { namespace: snapshot?.Namespace }
  const [namespace, listed, namespaces, source] = await Promise.all([
    usualNamespace(wanted),
    attempt(get('classes', where)),
    attempt(get('namespaces')),
    snapshot && attempt(get(`${pathOf(snapshot.VolumeID)}/disk`, where)),
  ])
  if (listed.error) return tell(title, listed.error.message)
  /** @type {VolumeClass[]} */
  const all = listed.value
  const classes = all.filter((row) => !snapshot || row.PluginID === snapshot.PluginID)
  if (!classes.length) {
    const lacks = snapshot ? `There is no class for plugin ${snapshot.PluginID}.` : 'There is no class yet.'
    return tell(title, [lacks, ' To add a class, see ', h('code', {}, 'volstore class apply --help'), '.'])
  }
  /** @type {string[]} */
  const names = namespaces.value?.map((/** @type {{Name: string}} */ row) => row.Name) ?? [namespace]
  const places = snapshot ? [snapshot.Namespace] : names
  confirm({
    title,
    consequence: [
      ...doubtsOf(snapshot),
      snapshot
        ? ['The new disk gets the snapshot’s content. Volume ', b(snapshot.VolumeID), ' isn’t changed.']
        : 'The class’s plugin makes an empty disk.',
    ],
    fields: [
      { name: 'id', label: 'Volume ID', needed: true },
      {
        name: 'class',
        label: 'Class',
        value: classes.find((row) => row.Name === (volumeClass ?? source?.value?.Class))?.Name,
        choices: classes.map((row) => [row.Name, `${row.Name} (${classInShort(row)})`]),
      },
      {
        name: 'size',
        label: 'Size',
        hint: `Like 10GiB. Empty: the class’s default.${snapshot?.SizeBytes ? ` The snapshot has ${bytes(snapshot.SizeBytes)}.` : ''}`,
      },
      {
        name: 'namespace',
        label: 'Namespace',
        value: places.find((place) => place === namespace),
        choices: places.map((place) => [place, place]),
      },
    ],
    does: 'Create',
    danger: false,
    about: { ...ABSENT, SnapshotCreateIndex: snapshot?.CreateIndex },
    act: async (chosen, write) => {
      const id = chosen.id
      const size = chosen.size ? inField('size', () => parseSize(chosen.size)) : 0
      const creating = write(`${pathOf(id)}/create`, {
        method: 'PUT',
        query: { namespace: chosen.namespace, detach: true },
        body: { Volumes: [{ ID: id, Class: chosen.class, RequestedCapacityMin: size, SnapshotID: snapshot?.ID }] },
      })
      await underNewName('id', creating)
      location.hash = volumeAddress({ Namespace: chosen.namespace, ID: id })
    },
  })
}

/** @param {VolumeClass} row */
const classInShort = ({ PluginID: plugin, DefaultSize: size, MaxSize: most }) =>
  [plugin, size && `${bytes(size)} by default`, most && `${bytes(most)} at most`].filter(Boolean).join(', ')

/** @param {Volume} volume */
export function grow(volume) {
  const present = volume.Capacity
  confirm({
    title: `Grow ${volume.ID}`,
    consequence: [
      'The plugin grows the disk. Its file system follows where it is mounted, or at the next mount.',
      'A volume can’t shrink again.',
    ],
    fields: [
      {
        name: 'size',
        label: 'New size',
        needed: true,
        hint: `Like 20GiB.${present ? ` It has ${bytes(present)}.` : ''}`,
      },
    ],
    does: 'Grow',
    danger: false,
    about: sameVolume(volume),
    act: async (chosen, write) => {
      const size = inField('size', () => parseSize(chosen.size))
      if (size <= present) throw new BadField('size', `It has ${bytes(present)} already; give a larger size.`)
      await write(`${pathOf(volume.ID)}/expand`, {
        method: 'PUT',
        query: { namespace: volume.Namespace, detach: true },
        body: { RequestedCapacityMin: size },
      })
    },
  })
}

export const timeInName = () => new Date().toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-')

/** @param {{ID: string}} volume @param {string} ending */
export const snapshotName = (volume, ending) => `${volume.ID.slice(0, 100)}-${ending}`

/**
 * @param {import('../parts/conditions.js').Write} write @param {{ID: string, Namespace: string}} volume
 * @param {string} name @returns {Promise<VolumeOperation>}
 */
export async function beginSnapshot(write, volume, name) {
  const { value } = await write('volumes/snapshot', {
    method: 'PUT',
    query: { namespace: volume.Namespace, detach: true },
    body: { Snapshots: [{ SourceVolumeID: volume.ID, Name: name }] },
  })
  if (!value.Operations.length) throw new BadField('name', `Snapshot ${name} exists already; choose another name.`)
  return value.Operations[0]
}

/** @param {Volume} volume */
export function takeSnapshot(volume) {
  confirm({
    title: `Take a snapshot of ${volume.ID}`,
    consequence: [
      'With LVM and most drivers, it holds what is on the disk at one moment, as after a power cut.',
      'The directory plugin copies one file after the other, so its snapshots are not for a running database.',
    ],
    fields: [{ name: 'name', label: 'Name', needed: true, value: snapshotName(volume, timeInName()) }],
    does: 'Take snapshot',
    danger: false,
    about: sameVolume(volume),
    act: ({ name }, write) => beginSnapshot(write, volume, name),
  })
}

/** @param {Snapshot} snapshot */
export function deleteSnapshot(snapshot) {
  const name = snapshot.Name || snapshot.ID
  confirm({
    title: `Delete snapshot ${name}?`,
    consequence: [
      b('Its content is destroyed at the provider. This can’t be undone.'),
      ['Volume ', b(snapshot.VolumeID), ' isn’t changed.'],
    ],
    does: 'Delete snapshot',
    typed: name,
    about: same(snapshot),
    act: (_, write) =>
      write('volumes/snapshot', {
        method: 'DELETE',
        query: { namespace: snapshot.Namespace, plugin_id: snapshot.PluginID, snapshot_id: snapshot.ID, detach: true },
      }),
  })
}

/** @param {Volume} volume @param {Snapshot} snapshot */
export function revert(volume, snapshot) {
  const id = volume.ID
  confirm({
    title: `Revert ${id} to ${snapshot.Name}?`,
    consequence: [
      ...doubtsOf(snapshot),
      'The volume gets a new disk with the snapshot’s content. This is refused while the volume is in use.',
      'Its present disk, with all that was written since, goes to the bin.',
    ],
    does: 'Revert',
    typed: id,
    about: { ...sameVolume(volume), SnapshotCreateIndex: snapshot.CreateIndex },
    act: async (_, write) => {
      const query = { namespace: snapshot.Namespace, detach: true }
      await write(`${pathOf(id)}/revert`, { method: 'PUT', query, body: { Snapshot: snapshot.ID } })
      location.hash = volumeAddress({ Namespace: snapshot.Namespace, ID: id })
    },
  })
}

export const INCONSISTENT = 'Files changed while they were copied, so a database among them may be damaged.'

export const DESPITE_SNAPSHOTS = {
  name: 'despite',
  label: 'Despite its snapshots',
  skips: 'Some plugins destroy the snapshots of a disk with it. With such a plugin, the delete needs this.',
}

/**
 * How long a delete leaves the disk in the bin. A server of 0.8 has no `TimeInBin`, and only a class gives it a bin.
 * @param {{KeepDeleted: string, TimeInBin?: string}} shown
 */
export const keepOf = (shown) => shown.TimeInBin ?? shown.KeepDeleted

/** @param {Volume} volume @param {boolean} held @param {string} keep Its time in the bin; empty without a bin. */
export function destroy(volume, held, keep) {
  confirm({
    title: `Delete ${volume.ID} and its data?`,
    consequence: [
      keep
        ? b(`It stays in the bin for ${period(keep)}. Then all its data are destroyed.`)
        : b(
            'All data on the volume are destroyed. This can’t be undone, not even by restoring a backup of the registry.',
          ),
      ['Plugin ', b(volume.PluginID), ' deletes the disk ', b(volume.ExternalID), '.'],
      'To remove the volume from the registry and keep its disk, use Deregister instead.',
      held && 'It is claimed now, so this is refused until it is released.',
    ],
    options: [DESPITE_SNAPSHOTS],
    does: 'Delete volume and data',
    typed: volume.ID,
    about: { ...sameVolume(volume), KeepDeleted: keep },
    act: ({ despite }, write) =>
      write(`${pathOf(volume.ID)}/delete`, {
        method: 'DELETE',
        query: { namespace: volume.Namespace, detach: true, despite_snapshots: despite },
      }),
  })
}
