/** Which kinds of volumes can be created? */

import { to } from '../address.js'
import { attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { action } from '../parts/action.js'
import { listing } from '../parts/listing.js'
import { dash, dotted, facts, head, linkButton, modes, section, settings } from '../parts/pieces.js'
import { lifecycleDenialInAll, unlessManagement } from '../rights.js'
import { bytes, counted, period, scheduleInWords } from '../words.js'
import { editClass } from './class_form.js'
import { create } from './lifecycle_actions.js'

/** @typedef {import('../answers.js').ClassView} VolumeClass */

/** @param {VolumeClass} row */
const plugin = (row) => h('a', { href: to(['plugins', row.PluginID]) }, dotted(row.PluginID))

export const classes = listing({
  title: 'Classes',
  path: 'classes',
  search: ['Name', 'Description', 'PluginID'],
  key: (/** @type {VolumeClass} */ row) => row.Name,
  answer: (rows) => `${counted(rows.length, 'class', 'classes')}. Each says how a new volume is made.`,
  columns: [
    {
      name: 'Class',
      cell: (row) => [
        h('a', { class: 'id', href: to(['classes', row.Name]) }, row.Name),
        h('small', {}, row.Description),
      ],
    },
    { name: 'Plugin', cell: plugin },
    { name: 'Snapshots', wide: 1, cell: (row) => scheduleInWords(row.SnapshotSchedule) || dash() },
    { name: 'Failover', wide: 2, cell: (row) => row.Failover },
    { name: 'Default size', wide: 1, right: true, cell: (row) => (row.DefaultSize ? bytes(row.DefaultSize) : dash()) },
  ],
  empty: [
    'No classes yet',
    'A class names a plugin and its settings, so that a new volume needs only an ID. To add a class, see ',
    h('code', {}, 'volstore class apply --help'),
    '.',
  ],
})

/** @type {import('../showing.js').Page} */
export const volumeClass = { title: ({ path }) => path[1] ?? '', load, draw }

/** @param {import('../address.js').Address} at @param {AbortSignal} signal */
async function load({ path }, signal) {
  const [found, namespaces] = await Promise.all([
    get(`class/${segment(path[1] ?? '')}`, {}, signal),
    attempt(get('namespaces', {}, signal)),
  ])
  const names = (namespaces.value ?? []).map((/** @type {{Name: string}} */ namespace) => namespace.Name)
  return { found, denied: await lifecycleDenialInAll(names) }
}

/** @param {{found: VolumeClass, denied: string}} data */
function draw({ found, denied }) {
  const root = [
    found.Owner && `owner ${found.Owner}`,
    found.Group && `group ${found.Group}`,
    found.Mode && `mode ${found.Mode}`,
  ]
  return [
    h('a', { class: 'up', href: to(['classes']) }, icon('back'), 'Classes'),
    head(
      found.Name,
      found.Description,
      linkButton('Its volumes', to(['volumes'], { class: found.Name })),
      action('Edit', unlessManagement(), () => editClass(found)),
      action('Create volume', denied, () => create({ volumeClass: found.Name }), 'main'),
    ),
    h(
      'div',
      { class: 'sides' },
      section(
        'Details',
        facts([
          ['Plugin', plugin(found)],
          ['Namespaces', found.Namespaces.join(', ')],
          ['Default size', found.DefaultSize ? bytes(found.DefaultSize) : 'the plugin’s'],
          ['Largest size', found.MaxSize ? bytes(found.MaxSize) : 'any'],
          ['Access modes', modes(found.Capabilities)],
          ['File system', found.MountOptions?.FSType],
          ['Root directory', root.filter(Boolean).join(', ')],
          ['Snapshots', scheduleInWords(found.SnapshotSchedule) || 'no schedule'],
          ['Failover', found.Failover],
          [
            'Deleted volumes',
            found.KeepDeleted ? `stay in the bin for ${period(found.KeepDeleted)}` : 'are destroyed at once',
          ],
          ['Protected', found.Protected && 'yes, with its volumes'],
          ['Name prefix', found.Prefix],
          ['Docker, podman', `removing a volume there ${found.DeleteOnRemove ? 'deletes' : 'keeps'} its disk`],
          ['Secrets', found.SecretKeys.join(', ')],
        ]),
      ),
      settings('Parameters', found.Parameters),
    ),
  ]
}
