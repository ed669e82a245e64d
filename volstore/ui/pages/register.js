/**
 * Register or change a volume, by a form that is checked while one types, or by a file in HCL or JSON that the server
 * reads.
 */

import { to, volumeAddress } from '../address.js'
import { ask, attempt, get, segment, session } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { action } from '../parts/action.js'
import { head } from '../parts/pieces.js'
import { denials } from '../rights.js'
import { draw as redraw, show } from '../showing.js'
import { ACCESS_MODES, counted, modeInWords } from '../words.js'
import { begin, faults, MAPS, settable, submit, writing } from './draft.js'
import { WRITE } from './volume_actions.js'

/** @typedef {import('../answers.js').PluginItem} PluginItem */
/** @typedef {import('../address.js').Address} Address */
/** @typedef {Record<string, any>} Draft */
/** @typedef {{plugins: PluginItem[], namespaces: string[], denied: Record<string, string>}} Data */

/** @type {import('../showing.js').Page} */
export const register = { title: 'Register a volume', load, draw }
/** @type {import('../showing.js').Page} */
export const change = { title: ({ path }) => `Change ${path[2]}`, load, draw }

/** @param {Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load({ path: [, namespace, id] }, signal) {
  const of = [session(), namespace, id].join('/')
  if (writing.of !== of) {
    const there = id ? await get(`volume/csi/${segment(id)}`, { namespace }, signal) : null
    begin(
      there
        ? settable(there)
        : {
            Namespace: 'default',
            RequestedCapabilities: [{ AccessMode: 'single-node-writer', AttachmentMode: 'file-system' }],
          },
    )
    Object.assign(writing, { of, there, source: '', sourceProblem: '' })
  }
  const [plugins, namespaces, denied] = await Promise.all([
    attempt(get('plugins', { type: 'csi' }, signal)),
    attempt(get('namespaces', {}, signal)),
    denials([WRITE], writing.draft.Namespace),
  ])
  return {
    plugins: plugins.value ?? [],
    namespaces: (namespaces.value ?? []).map((/** @type {{Name: string}} */ namespace) => namespace.Name),
    denied,
  }
}

/** @param {Data} data @param {Address} at */
function draw({ plugins, namespaces, denied }, at) {
  const changing = at.path.length > 1
  const { draft, lines, many, there, tried } = writing
  const wrong = faults()
  const [capability = {}, ...others] = draft.RequestedCapabilities ?? []
  const plugin = plugins.find((row) => row.ID === draft.PluginID)
  return [
    h(
      'a',
      {
        class: 'up',
        href: changing ? volumeAddress({ Namespace: at.path[1] ?? '', ID: at.path[2] ?? '' }) : to(['volumes']),
      },
      icon('back'),
      changing ? at.path[2] : 'Volumes',
    ),
    head(
      changing ? `Change ${at.path[2]}` : 'Register a volume',
      changing
        ? 'Names, IDs and parameters stay what they are: to change those, register another volume.'
        : 'The disk must exist at its provider. This makes it known here, so that it can be mounted.',
    ),
    denied[WRITE] && h('p', { class: 'hint' }, icon('warn'), denied[WRITE]),
    h(
      'div',
      { class: 'sides' },
      h(
        'form',
        { class: 'card form', onkeydown: enter },
        many.length > 0 ? several() : fields(),
        h(
          'div',
          { class: 'buttons' },
          action(
            changing ? 'Change it' : many.length ? `Register ${many.length}` : 'Register',
            denied[WRITE] ?? '',
            submit,
            'main',
          ),
        ),
      ),
      !changing && fromFile(),
    ),
  ]

  /** @param {KeyboardEvent} event */
  function enter(event) {
    if (event.key !== 'Enter' || !(event.target instanceof HTMLInputElement) || denied[WRITE]) return
    event.preventDefault()
    submit()
  }

  function fields() {
    const mode = [
      choice(
        'mode',
        'Access mode',
        capability.AccessMode ?? '',
        ACCESS_MODES.map((mode) => [mode, modeInWords(mode)]),
        (value) => (draft.RequestedCapabilities = [{ ...capability, AccessMode: value }, ...others]),
      ),
      choice(
        'attachment',
        'Attachment mode',
        capability.AttachmentMode ?? '',
        [
          ['file-system', 'a file system'],
          ['block-device', 'a block device'],
        ],
        (value) => (draft.RequestedCapabilities = [{ ...capability, AttachmentMode: value }, ...others]),
      ),
    ]
    if (changing) {
      return h('div', { class: 'fields' }, mode, map('Secrets'), map('Context'))
    }
    return h(
      'div',
      { class: 'fields' },
      text('ID', 'ID', { needed: true, hint: there && 'There is one of this ID already: this changes it.' }),
      text('Name', 'Name', { hint: 'For people; any text.' }),
      choice(
        'Namespace',
        'Namespace',
        draft.Namespace ?? 'default',
        [...new Set([draft.Namespace ?? 'default', ...namespaces])].map((name) => [name, name]),
        (value) => ([draft.Namespace, writing.there] = [value, null]),
      ),
      text('ExternalID', 'External ID', { hint: 'How its provider knows the disk, like vol-0a1b2c3d.' }),
      choice(
        'PluginID',
        'Plugin',
        draft.PluginID ?? '',
        [
          ['', 'Choose one'],
          ...(draft.PluginID && !plugin ? [[draft.PluginID, `${draft.PluginID} (no node reports it)`]] : []),
          ...plugins.map((row) => [
            row.ID,
            `${row.ID}, healthy on ${row.NodesHealthy} of ${counted(row.NodesExpected, 'node')}`,
          ]),
        ],
        (value) => (draft.PluginID = value),
      ),
      mode,
      MAPS.map(map),
    )
  }

  function several() {
    return [
      h('p', {}, `${counted(many.length, 'volume')}, registered together or not at all:`),
      h(
        'ul',
        { class: 'rows' },
        many.map((volume) => h('li', {}, h('code', {}, volume.ID), h('span', {}), h('span', {}, volume.PluginID))),
      ),
    ]
  }

  /** @param {string} name @param {string} label @param {{needed?: boolean, hint?: import('../dom.js').Child}} [more] */
  function text(name, label, { needed = false, hint } = {}) {
    const fault = (tried || draft[name]) && wrong[name]
    return field(name, label, fault, hint, (described) =>
      h('input', {
        ...described,
        id: name,
        value: draft[name] ?? '',
        required: needed,
        spellcheck: 'false',
        autocomplete: 'off',
        oninput: (/** @type {Event} */ event) => typed(name, event),
      }),
    )
  }

  /** @param {string} name */
  function map(name) {
    const secret = changing
      ? 'They are never shown. Leave this empty to keep them; new ones replace all.'
      : 'Only who mounts the volume gets them.'
    return field(
      name,
      name,
      wrong[name],
      `A line for each: name=value. ${name === 'Secrets' ? secret : ''}`,
      (described) =>
        h('textarea', {
          ...described,
          id: name,
          rows: 2,
          spellcheck: 'false',
          value: lines[name] ?? '',
          oninput: (/** @type {Event} */ event) => {
            lines[name] = valueOf(event)
            redraw()
          },
        }),
    )
  }
}

/** @param {string} name @param {string} label @param {string | false | undefined} fault @param {import('../dom.js').Child} hint
 * @param {(described: Record<string, string | null>) => Node} input */
function field(name, label, fault, hint, input) {
  const said = fault || hint
  return h(
    'div',
    { class: 'labelled', key: name },
    h('label', { for: name }, label),
    input({ 'aria-describedby': said ? `${name}-said` : null, 'aria-invalid': fault ? 'true' : null }),
    said && h('small', { id: `${name}-said`, class: fault ? 'problem' : '' }, fault && icon('bad'), said),
  )
}

/** @param {string} name @param {string} label @param {string} value @param {string[][]} options @param {(value: string) => void} choose */
function choice(name, label, value, options, choose) {
  const onchange = (/** @type {Event} */ event) => {
    choose(valueOf(event))
    show() // another namespace has other rights
  }
  return field(name, label, writing.tried && faults()[name], '', (described) =>
    h(
      'select',
      { ...described, id: name, value, onchange },
      options.map(([choice, text]) => h('option', { value: choice, key: choice }, text)),
    ),
  )
}

const valueOf = (/** @type {Event} */ event) => /** @type {HTMLInputElement} */ (event.target).value

/** @param {string} name @param {Event} event */
async function typed(name, event) {
  const { draft } = writing
  draft[name] = valueOf(event)
  if (name === 'ID') writing.there = null
  redraw()
  if (name !== 'ID' || faults().ID) return
  const id = draft.ID
  const found = await attempt(get('volumes/find', { namespace: draft.Namespace, search: id, per_page: 20 }))
  if (draft.ID !== id) return
  writing.there = found.value?.Volumes.find((/** @type {Draft} */ volume) => volume.ID === id) ?? null
  redraw()
}

function fromFile() {
  return h(
    'section',
    { class: 'card form' },
    h('h2', {}, 'From a file'),
    h(
      'label',
      { for: 'source' },
      'Paste a volume file, or drop one here. HCL and JSON, as the command line takes them.',
    ),
    h('textarea', {
      id: 'source',
      rows: 16,
      class: 'code',
      spellcheck: 'false',
      value: writing.source,
      placeholder: 'id        = "db-1"\nname      = "orders"\ntype      = "csi"\nplugin_id = "aws-ebs0"\n…',
      oninput: (/** @type {Event} */ event) => parse(valueOf(event)),
      ondrop: drop,
    }),
    writing.sourceProblem && h('p', { class: 'problem', role: 'alert' }, icon('bad'), writing.sourceProblem),
  )
}

/** @param {DragEvent} event */
async function drop(event) {
  const file = event.dataTransfer?.files[0]
  if (!file) return
  event.preventDefault()
  await parse(await file.text())
}

/** @param {string} source */
async function parse(source) {
  writing.source = source
  if (!source.trim()) {
    writing.sourceProblem = ''
    return redraw()
  }
  const { value, error } = await attempt(ask('volumes/parse', { method: 'POST', body: { Source: source } }))
  if (writing.source !== source) return
  writing.sourceProblem =
    error?.message.replace(/^validation: file:(\d+):(\d+): /, 'Line $1, column $2: ') ??
    value?.value.Warnings.join(' ') ??
    ''
  if (value) {
    const volumes = value.value.Volumes
    begin(volumes[0])
    writing.there = null
    if (volumes.length > 1) writing.many = volumes
  }
  show()
}
