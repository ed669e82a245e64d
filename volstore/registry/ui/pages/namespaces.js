/** How is the registry divided? */

import { present, to } from '../address.js'
import { segment } from '../api.js'
import { h } from '../dom.js'
import { action, BadField, confirm, underNewName } from '../parts/action.js'
import { ABSENT, same } from '../parts/conditions.js'
import { listing } from '../parts/listing.js'
import { signInFirst } from '../parts/session.js'
import { unlessManagement } from '../rights.js'
import { counted } from '../words.js'

/** @typedef {{Name: string, Description: string, CreateIndex: number}} Namespace */

export const namespaces = listing({
  title: 'Namespaces',
  path: 'namespaces',
  search: ['Name', 'Description'],
  completed: async (rows) => {
    if (!rows.length && !present().query.search) signInFirst()
    return rows
  },
  key: (/** @type {Namespace} */ namespace) => namespace.Name,
  answer: (rows) => `${counted(rows.length, 'namespace')}. Each has its own volumes and its own rights.`,
  columns: [
    {
      name: 'Namespace',
      cell: (namespace) => [
        h('a', { href: to(['volumes'], { namespace: namespace.Name }) }, namespace.Name),
        h('small', {}, namespace.Description),
      ],
    },
    {
      name: 'Action',
      right: true,
      cell: (namespace) =>
        namespace.Name !== 'default' && action('Remove', unlessManagement(), () => remove(namespace), 'small'),
    },
  ],
  actions: () => action('Create a namespace', unlessManagement(), make),
  empty: ['No namespace that you may see', 'Ask for a policy that grants one.'],
})

const NAMES = 'A name has 1 to 128 letters, digits and hyphens.'

function make() {
  confirm({
    title: 'Create a namespace',
    consequence: ['It begins empty, and who may do what in it is up to the policies that name it.'],
    fields: [
      { name: 'Name', label: 'Name', needed: true, hint: NAMES },
      { name: 'Description', label: 'Description' },
    ],
    does: 'Create',
    danger: false,
    about: ABSENT,
    act: async (chosen, write) => {
      if (!/^[a-z\d-]{1,128}$/i.test(chosen.Name)) throw new BadField('Name', `“${chosen.Name}” is no valid name.`)
      await underNewName('Name', write('namespace', { method: 'PUT', body: chosen }))
    },
  })
}

/** @param {Namespace} namespace */
function remove(namespace) {
  const name = namespace.Name
  confirm({
    title: `Remove namespace ${name}?`,
    consequence: [
      'This is refused while a volume or an allocation is in it.',
      'Policies that name it stay, and grant nothing until it is made again.',
    ],
    does: 'Remove it',
    typed: name,
    about: same(namespace),
    act: (_, write) => write(`namespace/${segment(name)}`, { method: 'DELETE' }),
  })
}
