/**
 * Which volumes are there, and in which state? One can search while typing, and filter by chips; the server sorts and
 * pages.
 */

import { to, volumeAddress } from '../address.js'
import { attempt, get, session } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { action } from '../parts/action.js'
import { lastIndex } from '../parts/cluster.js'
import {
  chip,
  chips,
  dash,
  dotted,
  head,
  linkButton,
  namespaceTag,
  nodeLink,
  nothing,
  stateOf,
} from '../parts/pieces.js'
import { columns, pager, table } from '../parts/table.js'
import { ago } from '../parts/time_ago.js'
import { lifecycleDenialInAll } from '../rights.js'
import { adjust } from '../showing.js'
import { ACCESS_MODES, bytes, counted, grouped, modeInWords, short, volumeState } from '../words.js'
import { create } from './lifecycle_actions.js'

/** @typedef {import('../answers.js').FoundVolume} FoundVolume */
/** @typedef {import('../answers.js').Found} Found */
/** @typedef {import('../address.js').Address} Address */
/** @typedef {{found: Found, namespaces: string[], plugins: string[], denied: string}} Data
 * `denied`: why the token may create no volume. */

const PAGE = 30

/**
 * The choices of the filters, with the session and index at which they were read: typing a letter doesn't read them
 * again.
 */
let offered = { at: '', namespaces: /** @type {string[]} */ ([]), plugins: /** @type {string[]} */ ([]) }

/** @type {import('../showing.js').Page} */
export const volumes = { title: 'Volumes', load, draw }

/** @param {Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load({ query }, signal) {
  const { namespace = '*', page = '1', columns: _, order, ...asked } = query
  const reverse = order === 'down'
  const [found] = await Promise.all([
    get('volumes/find', { ...asked, namespace, reverse, per_page: PAGE, offset: (Number(page) - 1) * PAGE }, signal),
    learnOffered(signal),
  ])
  const denied = await lifecycleDenialInAll(namespace === '*' ? offered.namespaces : [namespace])
  return { found, namespaces: offered.namespaces, plugins: offered.plugins, denied }
}

/** @param {AbortSignal} signal */
async function learnOffered(signal) {
  const at = `${session()} ${lastIndex()}`
  if (offered.at === at) return
  const [namespaces, plugins] = await Promise.all([
    attempt(get('namespaces', {}, signal)),
    attempt(get('plugins', { type: 'csi' }, signal)),
  ])
  if (signal.aborted) return
  const names = (/** @type {any} */ part, /** @type {string} */ field) =>
    (part.value ?? []).map((/** @type {any} */ one) => one[field])
  offered = { at, namespaces: names(namespaces, 'Name'), plugins: names(plugins, 'ID') }
}

/**
 * The address of this view with some changes, at its first page.
 * @param {Address} at @param {Record<string, string>} change
 */
const changed = (at, change) => to(['volumes'], { ...at.query, page: '', ...change })

/** @type {import('../parts/table.js').Column<FoundVolume>[]} */
const COLUMNS = [
  {
    name: 'Volume',
    sort: 'id',
    always: true,
    cell: (volume) => [
      h('a', { class: 'id', href: volumeAddress(volume) }, volume.ID),
      h('small', {}, namespaceTag(volume.Namespace), volume.Name !== volume.ID && volume.Name),
    ],
  },
  {
    name: 'State',
    always: true,
    cell: (volume) => stateOf(volumeState(volume, volume.Readers, volume.Writers, volume.Releasing)),
  },
  { name: 'Held on', sort: 'claims', cell: heldOn, wide: 1 },
  {
    name: 'Plugin',
    sort: 'plugin',
    cell: (volume) => h('a', { href: to(['plugins', volume.PluginID]) }, dotted(volume.PluginID)),
    wide: 1,
  },
  {
    name: 'Capacity',
    sort: 'capacity',
    right: true,
    cell: (volume) =>
      volume.Capacity ? [bytes(volume.Capacity), !volume.CapacityKnown && h('small', {}, 'requested')] : dash(),
    wide: 2,
  },
  { name: 'Changed', sort: 'changed', right: true, cell: (volume) => ago(volume.ModifyTime), wide: 2 },
  { name: 'External ID', hidden: true, cell: (volume) => h('code', {}, volume.ExternalID), wide: 1 },
  { name: 'Modes', hidden: true, cell: (volume) => volume.AccessModes.map(modeInWords).join('; '), wide: 1 },
  { name: 'Created', hidden: true, sort: 'created', right: true, cell: (volume) => ago(volume.CreateTime), wide: 1 },
]

/** @param {FoundVolume} volume */
function heldOn({ HeldOn: nodes }) {
  if (!nodes) return h('span', { class: 'none' }, 'not shown')
  const [first, ...others] = nodes
  if (!first) return dash()
  return [nodeLink(first.ID, first.Name), others.length > 0 && h('small', {}, `and ${counted(others.length, 'other')}`)]
}

/** @param {Data} data @param {Address} at */
function draw({ found, namespaces, plugins, denied }, at) {
  const { query } = at
  const { Counts: counts, Total: total } = found
  const page = Number(query.page ?? '1')
  const narrowed = Object.keys(query).some((name) => !['sort', 'order', 'page', 'columns', 'state'].includes(name))
  return [
    head(
      'Volumes',
      summary(counts, narrowed),
      linkButton('Register', to(['register'])),
      action('Create volume', denied, () => create({ namespace: query.namespace }), 'main'),
    ),
    h(
      'div',
      { class: 'find', role: 'search' },
      h(
        'span',
        { class: 'field' },
        icon('search'),
        h('input', {
          type: 'search',
          'aria-label': 'Find volumes',
          placeholder: 'ID, name or external ID',
          value: query.search ?? '',
          oninput: type,
          spellcheck: 'false',
        }),
      ),
      chosen(
        'Namespace',
        'namespace',
        namespaces.map((name) => [name, name]),
      ),
      chosen(
        'Plugin',
        'plugin_id',
        plugins.map((name) => [name, name]),
      ),
      chosen(
        'Mode',
        'access_mode',
        ACCESS_MODES.map((mode) => [mode, modeInWords(mode)]),
      ),
      columns(COLUMNS, query.columns, (chosen) => adjust(to(['volumes'], { ...query, columns: chosen }))),
    ),
    chips(
      'State',
      states(counts).map(([label, state, count]) => {
        const on = (query.state ?? '') === state
        return chip(label, changed(at, { state: on ? '' : state }), on, count)
      }),
      query.node_id && onNode(query.node_id),
    ),
    found.Volumes.length
      ? table({
          label: 'Volumes',
          columns: COLUMNS,
          rows: found.Volumes,
          key: (one) => `${one.Namespace}/${one.ID}`,
          query,
          address,
        })
      : none(narrowed || counts.All > 0),
    found.Volumes.length > 0 && pager(address, page, PAGE, total),
  ]

  /** @param {Record<string, string>} change */
  function address(change) {
    return to(['volumes'], { ...query, ...change })
  }

  /** @param {Event} event */
  function type(event) {
    adjust(changed(at, { search: /** @type {HTMLInputElement} */ (event.target).value }))
  }

  /** @param {string} label @param {string} name @param {string[][]} options */
  function chosen(label, name, options) {
    const value = query[name] ?? ''
    if (value && !options.some(([one]) => one === value)) options = [[value, value], ...options]
    return h(
      'select',
      {
        'aria-label': label,
        class: value ? 'chosen' : '',
        value,
        onchange: (/** @type {Event} */ event) =>
          adjust(changed(at, { [name]: /** @type {HTMLSelectElement} */ (event.target).value })),
      },
      h('option', { value: '' }, `${label}: any`),
      options.map(([one, text]) => h('option', { value: one, key: one }, text)),
    )
  }

  /** @param {string} node */
  function onNode(node) {
    return h(
      'a',
      { class: 'chip', 'aria-current': 'true', href: changed(at, { node_id: '' }), title: 'Show those of all nodes' },
      `On node ${short(node)}`,
      icon('close'),
    )
  }
}

/** @param {import('../answers.js').Counts} counts @returns {[string, string, number][]} */
const states = (counts) => [
  ['All', '', counts.All],
  ['In use', 'in-use', counts.InUse],
  ['Free', 'free', counts.Free],
  ['Being released', 'releasing', counts.Releasing],
  ['Can’t be mounted', 'unschedulable', counts.Unschedulable],
]

/** @param {import('../answers.js').Counts} counts @param {boolean} narrowed */
function summary(counts, narrowed) {
  const all = narrowed ? `${counted(counts.All, 'volume')} found` : counted(counts.All, 'volume')
  if (!counts.All) return narrowed ? 'Nothing found.' : 'There are none yet.'
  return counts.Unschedulable
    ? `${all}, ${grouped(counts.Unschedulable)} of them can’t be mounted now.`
    : `${all}, whose ${counts.All > 1 ? 'plugins are' : 'plugin is'} healthy.`
}

/** @param {boolean} narrowed */
const none = (narrowed) =>
  narrowed
    ? nothing('No volume is like that', h('a', { href: to(['volumes']) }, 'Show all volumes'))
    : nothing(
        'No volumes yet',
        'Create one from a class, or register a disk that exists. ',
        h('a', { href: to(['host-volumes']) }, 'Host volumes'),
        ' have their own list.',
      )
