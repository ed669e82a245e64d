/**
 * The list of volumes. The server searches, filters, sorts and pages it, so the browser only ever holds one page of
 * a list that may have a million rows.
 */

import { present, to, volumeAddress } from '../address.js'
import { attempt, get, session } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { action } from '../parts/action.js'
import { isAlone, lastIndex } from '../parts/cluster.js'
import { LONGEST_SEARCH } from '../parts/listing.js'
import {
  chip,
  chips,
  classLink,
  dash,
  dotted,
  head,
  labels,
  namespaceTag,
  nothing,
  setFilter,
  stateOf,
} from '../parts/pieces.js'
import { columns, DEEPEST, pager, table } from '../parts/table.js'
import { ago } from '../parts/time_ago.js'
import { meter } from '../parts/usage.js'
import { lifecycleDenialInAll, writeDenialInAll } from '../rights.js'
import { adjust, draw as redraw } from '../showing.js'
import { ACCESS_MODES, bytes, counted, grouped, modeInWords, short, usersOf, volumeState } from '../words.js'
import { selectionBar } from './bulk_actions.js'
import { lackingCopies } from './copies.js'
import { create } from './lifecycle_actions.js'

/** @typedef {import('../answers.js').FoundVolumeView} FoundVolume */
/** @typedef {import('../answers.js').FoundVolumesView} Found */
/** @typedef {import('../address.js').Address} Address */
/** @typedef {import('../answers.js').CountsView} Counts */
/** @typedef {{stuck?: number, full?: number, lacking?: number, unsaved?: number}} Troubles A number is missing if it wasn't counted. */
/** @typedef {{namespaces: string[], plugins: string[], classes: string[]}} Offered */
/** @typedef {Offered & {found: Found, counts: Counts, troubles: Troubles, denied: string, readOnly: string}}
 *   Data `denied`: why the token may create no volume. `readOnly`: why it may change none. */

const PAGE = 30
/** Volumes in trouble are counted up to this many volumes, because the server must look at each volume. */
const MOST_COUNTED = 2000
/** The parameters of the address that change how volumes are shown, but not which volumes. */
const ARRANGING = ['sort', 'order', 'page', 'columns']
const UNFILTERED = { state: '', trouble: '', safety: '' }
/** Filters that only links set, with their labels. */
const LINKED = { label: 'Label', external_id: 'Disk', allocation_id: 'Allocation' }
/** Filters to which only the overview leads. @type {Record<string, string>} */
const RARE = { 'two-copies': 'Two current copies', 'not-replicated': 'Not replicated', 'backed-up': 'Recent backup' }

/**
 * The choices that the filters offer. `at` is the session and index at which they were read, so that they aren't read
 * again for each letter of a search.
 * @type {Offered & {at: string}}
 */
let offered = { at: '', namespaces: [], plugins: [], classes: [] }
/** The ticked volumes. They stay ticked across pages, until the filters or the token change; `among` records those. `dropped` says how many ticks went then, until the next tick or the next visit. */
let selected = { among: '', dropped: 0, rows: /** @type {Map<string, FoundVolume>} */ (new Map()) }
addEventListener('hashchange', () => (selected.dropped = 0))
/** Whether a phone shows the filters. */
let filtersOpen = false

/** @type {import('../showing.js').Page} */
export const volumes = { title: 'Volumes', load, draw, fades: true }

/** @param {Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load({ query }, signal) {
  const { namespace = '*', page: asked, columns: _, order, sort, state, trouble, safety, ...filters } = query
  const page = pageOf(asked)
  const among = JSON.stringify([session(), namespace, state, trouble, safety, filters])
  if (selected.among !== among) selected = { among, dropped: selected.rows.size || selected.dropped, rows: new Map() }
  const exactly = { plugin: filters.plugin_id } // To the API, `plugin_id` is only a beginning.
  /** @param {import('../api.js').Options['query']} more @returns {Promise<Found>} */
  const find = (more) => get('volumes/find', { ...filters, ...exactly, namespace, per_page: 1, ...more }, signal)
  const [found, untroubled] = await Promise.all([
    find({
      state,
      trouble,
      safety,
      sort,
      reverse: order === 'down',
      per_page: PAGE,
      offset: (page - 1) * PAGE,
    }),
    trouble || safety ? find({}) : undefined,
    learnOffered(signal),
  ])
  const last = Math.max(Math.ceil(found.Total / PAGE), 1)
  if (page > last) adjust(to(['volumes'], { ...query, page: last > 1 ? last : '' }))
  signal.throwIfAborted()
  const counts = (untroubled ?? found).Counts
  const counting = !isAlone && !filters.search && counts.All > 0 && counts.All <= MOST_COUNTED
  /** @param {Record<string, string>} filter */
  const count = async (filter) => (counting ? (await attempt(find(filter))).value?.Total : undefined)
  const searched = namespace === '*' ? offered.namespaces : [namespace]
  const [stuck, full, lacking, unsaved, denied, readOnly] = await Promise.all([
    count({ trouble: 'stuck' }),
    count({ trouble: 'full' }),
    count({ safety: 'lacks-copy' }),
    count({ safety: 'no-backup' }),
    lifecycleDenialInAll(searched),
    writeDenialInAll(searched),
  ])
  return { ...offered, found, counts, troubles: { stuck, full, lacking, unsaved }, denied, readOnly }
}

/** The nearest page that the server has. @param {string} [asked] */
const pageOf = (asked = '') => Math.min(Math.max(parseInt(asked) || 1, 1), Math.floor(DEEPEST / PAGE) + 1)

/** @param {AbortSignal} signal */
async function learnOffered(signal) {
  const at = `${session()} ${lastIndex()}`
  if (offered.at === at) return
  const [namespaces, plugins, classes] = await Promise.all([
    attempt(get('namespaces', {}, signal)),
    attempt(get('plugins', { type: 'csi' }, signal)),
    attempt(get('classes', {}, signal)),
  ])
  if (signal.aborted) return
  const names = (/** @type {any} */ part, /** @type {string} */ field) =>
    (part.value ?? []).map((/** @type {any} */ row) => row[field])
  offered = {
    at,
    namespaces: names(namespaces, 'Name'),
    plugins: names(plugins, 'ID'),
    classes: names(classes, 'Name'),
  }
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
      h(
        'small',
        {},
        namespaceTag(volume.Namespace),
        volume.Overview?.Protected && h('span', { class: 'tag' }, 'protected'),
        volume.Name !== volume.ID && volume.Name,
      ),
      h('small', { class: 'labels' }, labels(volume.Meta)),
      h('small', { class: 'narrow' }, [sizeOf(volume), volume.Overview?.Class].filter(Boolean).join(', ')),
    ],
  },
  { name: 'State', always: true, width: '15%', cell: stateCell },
  { name: 'Holder', sort: 'claims', width: '18%', cell: holder, wide: 1 },
  { name: 'Class', ofHosts: true, width: '10.5%', cell: (volume) => classCell(volume), wide: 1 },
  {
    name: 'Size',
    sort: 'capacity',
    right: true,
    width: '92px',
    cell: (volume) =>
      sizeOf(volume) ? [sizeOf(volume), !volume.CapacityKnown && h('small', {}, 'requested')] : dash(),
    wide: 1,
  },
  { name: 'Use', ofHosts: true, width: '100px', cell: (volume) => use(volume) || dash(), wide: 1 },
  {
    name: 'Last snapshot',
    ofHosts: true,
    right: true,
    width: '120px',
    cell: (volume) => lastSnapshot(volume),
    wide: 2,
  },
  { name: 'Last backup', ofHosts: true, right: true, width: '110px', cell: (volume) => lastBackup(volume), wide: 3 },
  {
    name: 'Plugin',
    sort: 'plugin',
    hidden: true,
    cell: (volume) => h('a', { href: to(['plugins', volume.PluginID]) }, dotted(volume.PluginID)),
    wide: 1,
  },
  { name: 'External ID', hidden: true, cell: (volume) => h('code', {}, volume.ExternalID), wide: 1 },
  { name: 'Modes', hidden: true, cell: (volume) => volume.AccessModes.map(modeInWords).join('; '), wide: 1 },
  { name: 'Changed', hidden: true, sort: 'changed', right: true, cell: (volume) => ago(volume.ModifyTime), wide: 1 },
  { name: 'Created', hidden: true, sort: 'created', right: true, cell: (volume) => ago(volume.CreateTime), wide: 1 },
]

/** @param {FoundVolume} volume */
function sizeOf(volume) {
  const size = volume.Overview?.Size || volume.Capacity
  return size ? bytes(size) : ''
}

/** On a phone this cell also has the holder and the use, whose columns are hidden. @param {FoundVolume} volume */
function stateCell(volume) {
  const [readers, writers] = usersOf(volume)
  const state = volumeState(volume, readers, writers, volume.Releasing, volume.Overview?.Stuck)
  const isPlain = state.tone === 'busy' && writers === 1 && !readers
  return [
    stateOf(isPlain ? { ...state, why: '' } : state),
    !volume.Overview?.Stuck && lackingCopies(volume.Overview?.Copies),
    h('div', { class: 'narrow below' }, h('small', {}, volume.Overview?.Holder), use(volume)),
  ]
}

/** @param {FoundVolume} volume */
function holder({ HeldOn: nodes, Overview: overview }) {
  if (!nodes) return h('span', { class: 'none' }, 'not shown')
  const words = overview?.Holder ?? nodes.map((node) => node.Name || short(node.ID)).join(', ')
  return words ? h('span', { class: 'holder', title: words }, dotted(words)) : dash()
}

/** @param {FoundVolume} volume */
const classCell = ({ Overview: overview }) => [
  overview?.Class ? classLink(overview.Class) : dash(),
  overview?.LocalTo && h('small', { title: `Its disk is on ${overview.LocalTo}` }, `on ${overview.LocalTo}`),
  overview?.Copies?.[0] && h('small', {}, `on ${overview.Copies.map((copy) => copy.NodeName).join(', ')}`),
  overview?.Inconsistent && h('small', {}, 'an inconsistent copy'),
]

/** A volume without a size shows its bytes, also while it isn't mounted. @param {FoundVolume} volume */
function use({ Overview: overview }) {
  const taken = overview?.Use?.UsedBytes ?? overview?.TakenBytes
  if (!overview?.Size && taken != null && !overview?.Use?.NearlyFull) return h('div', { class: 'use' }, bytes(taken))
  if (!overview?.Use) return false
  const { NearlyFull: isFull, Percent: percent, UsedBytes: used, TotalBytes: total } = overview.Use
  return h(
    'div',
    { class: isFull ? 'use full' : 'use', title: `${bytes(used)} of ${bytes(total)}` },
    overview.Size ? `${percent}%${isFull ? ' full' : ''}` : `${bytes(used)}, full`,
    meter(percent / 100),
  )
}

/** @param {FoundVolume} volume */
const lastSnapshot = ({ Overview: overview }) =>
  overview?.LastSnapshot
    ? [ago(overview.LastSnapshot.CreateTime), overview.LastSnapshot.Inconsistent && h('small', {}, 'inconsistent')]
    : dash()

/** @param {FoundVolume} volume */
function lastBackup({ Overview: overview }) {
  const last = overview?.LastBackup
  return last ? [ago(last.Time * 1e9), last.State !== 'good' && h('small', {}, last.State)] : dash()
}

/**
 * The key includes the disk, so that a new volume with the name of a deleted volume isn't selected in its place.
 * @param {FoundVolume} volume
 */
const keyOf = (volume) => `${volume.Namespace}/${volume.ID} ${volume.ExternalID}`

/** @param {Data} data @param {Address} at */
function draw({ found, counts, troubles, namespaces, plugins, classes, denied, readOnly }, at) {
  const { query } = at
  const page = pageOf(query.page)
  const narrowed = Object.keys(query).some((name) => ![...ARRANGING, 'state', 'trouble', 'safety'].includes(name))
  const filters = ['class', 'namespace', 'plugin_id', 'access_mode'].filter((name) => query[name]).length
  const rare = RARE[query.safety ?? '']
  const registering = to(['register'], { namespace: query.namespace })
  const asOptions = (/** @type {string[]} */ names) => names.map((name) => [name, name])
  return [
    head(
      'Volumes',
      summary(counts, troubles, narrowed),
      !denied && h('a', { class: isAlone ? 'button main' : 'button wide1', href: registering }, 'Register'),
      !isAlone &&
        action('Create volume', denied, () => create({ namespace: query.namespace, volumeClass: query.class }), 'main'),
    ),
    h(
      'div',
      { class: filtersOpen ? 'find folding unfolded' : 'find folding', role: 'search' },
      h(
        'span',
        { class: 'field' },
        icon('search'),
        h('input', {
          type: 'search',
          'aria-label': 'Find volumes',
          placeholder: 'ID, name, external ID or label',
          value: query.search ?? '',
          oninput: type,
          maxlength: LONGEST_SEARCH,
          spellcheck: 'false',
        }),
      ),
      h(
        'button',
        { type: 'button', class: 'narrow', 'aria-expanded': String(filtersOpen), onclick: toggleFilters },
        filters ? `Filters (${filters})` : 'Filters',
      ),
      !isAlone && chosen('Class', 'class', asOptions(classes)),
      chosen('Namespace', 'namespace', asOptions(namespaces)),
      chosen('Plugin', 'plugin_id', asOptions(plugins)),
      chosen(
        'Mode',
        'access_mode',
        ACCESS_MODES.map((mode) => [mode, modeInWords(mode)]),
      ),
      columns(COLUMNS, query.columns, (chosen) => adjust(to(['volumes'], { ...present().query, columns: chosen }))),
    ),
    chips(
      'State',
      query.node_id && onNode(query.node_id),
      Object.entries(LINKED).map(
        ([name, label]) => query[name] && setFilter(`${label} ${query[name]}`, changed(at, { [name]: '' })),
      ),
      rare && chip(rare, changed(at, UNFILTERED), true, found.Total),
      states(counts, troubles).map(([label, filter, count]) => {
        const wanted = { ...UNFILTERED, ...filter }
        const on = Object.entries(wanted).every(([name, value]) => (query[name] ?? '') === value)
        return chip(label, changed(at, on ? UNFILTERED : wanted), on, count)
      }),
    ),
    droppedTicks(),
    found.Volumes.length
      ? table({
          label: 'Volumes',
          kind: 'fleet',
          columns: COLUMNS,
          rows: found.Volumes,
          key: keyOf,
          query,
          address,
          selection: { rows: selected.rows, name: (volume) => volume.ID },
        })
      : none(narrowed || counts.All > 0),
    found.Volumes.length > 0 && pager(address, page, PAGE, found.Total),
    selectionBar(selected.rows, denied, readOnly),
    !denied &&
      !isAlone &&
      h('p', { class: 'narrow', key: 'register' }, h('a', { href: registering }, 'Register a disk that exists')),
  ]

  /** @param {Record<string, string>} change */
  function address(change) {
    return to(['volumes'], { ...query, ...change })
  }

  /** @param {Event} event */
  function type(event) {
    adjust(changed(present(), { search: /** @type {HTMLInputElement} */ (event.target).value }))
  }

  /** @param {string} label @param {string} name @param {string[][]} options */
  function chosen(label, name, options) {
    const value = query[name] ?? ''
    if (value && !options.some(([choice]) => choice === value)) options = [[value, value], ...options]
    return h(
      'select',
      {
        'aria-label': label,
        class: value ? 'chosen' : '',
        value,
        onchange: (/** @type {Event} */ event) =>
          adjust(
            changed(present(), {
              [name]: /** @type {HTMLSelectElement} */ (event.target).value,
              ...(name === 'plugin_id' && { external_id: '' }),
            }),
          ),
      },
      h('option', { value: '' }, `${label}: any`),
      options.map(([choice, text]) => h('option', { value: choice, key: choice }, text)),
    )
  }

  /** @param {string} node */
  function onNode(node) {
    const name = found.Volumes.flatMap((volume) => volume.HeldOn ?? []).find((held) => held.ID === node)?.Name
    return setFilter(`On node ${name || short(node)}`, changed(at, { node_id: '' }))
  }
}

function droppedTicks() {
  if (selected.rows.size) selected.dropped = 0
  const text = `${counted(selected.dropped, 'tick was', 'ticks were')} removed, because the search or a filter changed.`
  return selected.dropped > 0 && h('p', { class: 'hint', key: 'ticks', role: 'status' }, icon('warn'), text)
}

function toggleFilters() {
  filtersOpen = !filtersOpen
  redraw()
}

/** @typedef {[string, Partial<typeof UNFILTERED>, number | undefined]} Chip A label, a filter and a count. */

/** @param {Counts} counts @param {Troubles} troubles @returns {Chip[]} */
const states = (counts, troubles) => [
  ['All', {}, counts.All],
  ...(isAlone ? [] : risks(troubles)),
  ['In use', { state: 'in-use' }, counts.InUse],
  ['Free', { state: 'free' }, counts.Free],
  ...(isAlone ? [] : obstacles(counts)),
]

/** @param {Troubles} troubles @returns {Chip[]} */
const risks = (troubles) => [
  ['Stuck', { trouble: 'stuck' }, troubles.stuck],
  ['Lacking a copy', { safety: 'lacks-copy' }, troubles.lacking],
  ['No recent backup', { safety: 'no-backup' }, troubles.unsaved],
  ['Nearly full', { trouble: 'full' }, troubles.full],
]

/** @param {Counts} counts @returns {Chip[]} */
const obstacles = (counts) => [
  ['Being released', { state: 'releasing' }, counts.Releasing],
  ['Can’t be mounted', { state: 'unschedulable' }, counts.Unschedulable],
]

/** @param {Counts} counts @param {Troubles} troubles @param {boolean} narrowed */
function summary(counts, { stuck, full, lacking }, narrowed) {
  if (!counts.All) return narrowed ? 'Nothing found.' : 'There are none yet.'
  const parts = [
    narrowed ? `${counted(counts.All, 'volume')} found` : counted(counts.All, 'volume'),
    stuck && `${grouped(stuck)} stuck`,
    lacking && `${grouped(lacking)} lacking a copy`,
    full && `${grouped(full)} nearly full`,
    counts.Unschedulable && `${grouped(counts.Unschedulable)} can’t be mounted now`,
  ]
  return `${parts.filter(Boolean).join(', ')}.`
}

/** @param {boolean} narrowed */
const none = (narrowed) =>
  narrowed
    ? nothing('No volume matches', h('a', { href: to(['volumes']) }, 'Show all volumes'))
    : nothing(
        'No volumes yet',
        isAlone
          ? 'Register a disk that exists.'
          : [
              'Create one from a class, or register a disk that exists. ',
              h('a', { href: to(['host-volumes']) }, 'Host volumes'),
              ' have their own list.',
            ],
      )
