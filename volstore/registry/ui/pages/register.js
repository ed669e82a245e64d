/**
 * Register or change a volume, by a form that is checked while one types, or by a file in HCL or JSON that the server
 * reads.
 */

import { to, volumeAddress } from '../address.js'
import { ask, attempt, get, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { action } from '../parts/action.js'
import { brokenPart, head, withCode } from '../parts/pieces.js'
import { inWords } from '../parts/refusals.js'
import { access, signedOutBy, signInFirst } from '../parts/session.js'
import { forms } from '../parts/unsent.js'
import { lifecycleDenial, usualNamespace } from '../rights.js'
import { draw as redraw, show } from '../showing.js'
import { counted } from '../words.js'
import { ownersOf } from './disks.js'
import { BOUNDS, Draft, hasOpenTopologies, identityFaults, MAPS, modesOf, REDACTED, textOfModes } from './draft.js'
import {
  askToChange,
  askToRegister,
  changeLink,
  diskWarnings,
  focusFault,
  LABELS,
  read,
  warningText,
} from './draft_actions.js'
import { modeChoices } from './mode_choices.js'

/** @typedef {import('../answers.js').PluginItem} PluginItem */
/** @typedef {import('../address.js').Address} Address */
/** @typedef {import('../dom.js').Child} Child */
/** @typedef {import('./draft.js').Volume} Volume */
/** @template T @typedef {{value?: T, error?: Error}} Part */
/**
 * @typedef {{of: string, owner: string, isUnsent: () => boolean, draft: Draft, tried: boolean, source: string,
 *   parsed: string, problem: string, warnings: string[], many: Volume[]}} Form
 *   `of`: its key in `forms`. `source`: the file's text. `problem` and `warnings` are the
 *   server's words about the text `parsed`, and `many` are its volumes if it has several.
 * @typedef {{form: Form, plugins: Part<PluginItem[]>, namespaces: Part<{Name: string}[]>, denied: string, isMadeHere: boolean,
 *   canComeBack: boolean, taken: (Volume | undefined)[], shared: import('./draft_actions.js').DiskWarning[]}} Data
 *   For each volume to register, `taken` has the registered volume with its ID, and `shared` a warning about its disk.
 */

/** @type {import('../showing.js').Page} */
export const register = { title: 'Register a volume', load, draw }
/** @type {import('../showing.js').Page} */
export const change = { title: ({ path }) => `Change ${path[2]}`, load, draw }

/** @this {Form} */
function isUnsent() {
  return this.source !== '' || this.draft.dropsSecrets || this.draft.edited().some((name) => name !== 'Namespace')
}

/**
 * The user's form for a volume, or for a new volume. A form that was begun before the sign-in becomes the user's.
 * @param {string | undefined} namespace @param {string | undefined} id @param {string | undefined} wanted The namespace of a new volume.
 * @param {AbortSignal} signal
 */
async function formFor(namespace, id, wanted, signal) {
  const owner = access.name
  const [of, visitors] = [owner, ''].map((name) => JSON.stringify([name, namespace, id]))
  const own = forms.get(of) ?? (forms.get(visitors)?.isUnsent() && forms.get(visitors))
  let form = /** @type {Form | undefined} */ (own)
  if (form) forms.delete(form.of)
  else {
    const draft = new Draft(id ? await read({ Namespace: namespace, ID: id }, signal) : undefined)
    if (!id) draft.type('Namespace', await usualNamespace(wanted))
    signal.throwIfAborted()
    form = { of, owner, isUnsent, draft, tried: false, source: '', parsed: '', problem: '', warnings: [], many: [] }
  }
  forms.set(of, Object.assign(form, { of, owner }))
  return form
}

/** The volumes that the form would send. Those that name no namespace get the chosen one. @param {Form} form */
const volumesOf = ({ many, draft }) =>
  many.length
    ? many.map(
        (volume) => /** @type {Volume} */ ({ ...volume, Namespace: volume.Namespace || draft.text('Namespace') }),
      )
    : [draft.volume()]

/** @param {Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load({ path: [, namespace, id], query }, signal) {
  const form = await formFor(namespace, id, query.namespace, signal)
  const fresh = id ? [] : volumesOf(form)
  const [plugins, namespaces, denials, taken, shared, disk, owners] = await Promise.all([
    attempt(get('plugins', { type: 'csi' }, signal)),
    attempt(get('namespaces', {}, signal)),
    Promise.all(volumesOf(form).map((volume) => lifecycleDenial(volume.Namespace || 'default'))),
    Promise.all(
      fresh.map(async (one) => (identityFaults(one).ID ? undefined : (await attempt(read(one, signal))).value)),
    ),
    diskWarnings(fresh, signal),
    id ? attempt(get(`volume/csi/${segment(id)}/disk`, { namespace }, signal)) : undefined,
    ownersOf(form.draft.registered ?? {}, signal),
  ])
  signedOutBy(namespaces.error)
  if (!namespaces.value?.length) signInFirst()
  return {
    form,
    plugins,
    namespaces,
    denied: denials.find(Boolean) ?? '',
    isMadeHere: Boolean(disk?.value?.CSIName),
    // The bin takes no volume without a disk, and a restore is refused while another volume has the disk.
    canComeBack: owners.registered !== undefined && !owners.isShared,
    taken,
    shared,
  }
}

const FOR_ANOTHER_ID =
  ' For another ID, deregister the volume, and restore it from the bin under that ID, which keeps all its settings and secrets.'

/** @param {Data} data @param {Address} at */
function draw(data, { path: [, namespace = '', id] }) {
  const { form, denied } = data
  const { length: count } = form.many
  return [
    h(
      'a',
      { class: 'up', href: id ? volumeAddress({ Namespace: namespace, ID: id }) : to(['volumes']) },
      icon('back'),
      id ?? 'Volumes',
    ),
    head(
      id ? `Change ${id}` : 'Register a volume',
      id
        ? ['Its plugin and its disk never change.', data.canComeBack && FOR_ANOTHER_ID]
        : 'The disk must exist at its provider. This makes it known here, so that it can be claimed.',
    ),
    brokenPart([data.plugins, data.namespaces]),
    denied && h('p', { class: 'hint' }, icon('warn'), denied),
    h(
      'div',
      { class: 'sides', key: 'sides' },
      h(
        'form',
        { class: 'card form', onkeydown: enter },
        fields(data),
        count > 0 && several(data),
        h(
          'div',
          { class: 'buttons' },
          form.isUnsent() && action('Discard', '', discard),
          action(
            id ? 'Change it' : count ? `Register ${count}` : 'Register',
            obstacle(data),
            () => submit(data),
            'main',
          ),
        ),
      ),
      !id && fromFile(form),
    ),
  ]

  function discard() {
    forms.delete(form.of)
    show()
  }

  /** @param {KeyboardEvent} event */
  function enter(event) {
    if (event.key !== 'Enter' || !(event.target instanceof HTMLInputElement)) return
    event.preventDefault()
    if (!obstacle(data)) submit(data)
  }
}

/** Why nothing can be sent, whatever the fields say; empty if it can. @param {Data} data */
function obstacle(data) {
  const { source, parsed, problem, many } = data.form
  if (data.denied) return data.denied
  if (source !== parsed) return 'The file is still being read.'
  if (problem) return 'The file has an error. Correct the file, or empty its field to use the form alone.'
  const isFaulty = many.length && volumesOf(data.form).some((volume, place) => faultOf(volume, data.taken[place]))
  return isFaulty ? 'A volume of the file has an error.' : ''
}

/** `taken` may be of an earlier text. @param {Volume} volume @param {Volume | undefined} taken @returns {Child} */
const existing = (volume, taken) =>
  taken !== undefined &&
  taken.ID === volume.ID &&
  taken.Namespace === (volume.Namespace || 'default') && ['A volume with this ID exists already. ', changeLink(taken)]

/** The first error of one of a file's volumes. @param {Volume} volume @param {Volume | undefined} taken */
const faultOf = (volume, taken) => existing(volume, taken) || Object.values(identityFaults(volume))[0]

/** The form's errors, by field. @param {Data} data @returns {Record<string, Child>} */
function faultsOf({ form: { draft }, taken }) {
  const exists = existing(draft.volume(), taken[0])
  return { ...draft.faults(), ...(exists && { ID: exists }) }
}

/** @param {Data} data */
async function submit(data) {
  const { form } = data
  const { draft, many } = form
  form.tried = true
  draft.refusals = {} // The server may have a different answer by now.
  if (!many.length && Object.keys(faultsOf(data)).length) {
    redraw()
    return focusFault()
  }
  if (draft.registered) return askToChange(draft, () => forms.delete(form.of))
  const volumes = volumesOf(form)
  const warnings = await diskWarnings(volumes)
  if (document.querySelector('dialog[open]')) return // A second press has come while the disks were looked up.
  askToRegister(volumes, warnings, many.length ? undefined : draft, () => forms.delete(form.of))
}

/** @param {Data} data */
const several = ({ form, taken, shared }) => [
  h(
    'p',
    {},
    `${counted(form.many.length, 'volume')}, registered together or not at all. Empty the file to use the form again.`,
  ),
  h(
    'ul',
    { class: 'named' },
    volumesOf(form).map((volume, place) =>
      h(
        'li',
        {},
        h('code', {}, volume.ID),
        h(
          'small',
          {},
          [`namespace ${volume.Namespace}`, volume.PluginID, volume.ExternalID].filter(Boolean).join(', '),
        ),
        remark({}, faultOf(volume, taken[place]), warningText(shared[place])),
      ),
    ),
  ),
]

/** An error, or else a warning, or else a hint. @param {object} props @param {Child} fault @param {Child} warning @param {Child} [hint] */
function remark(props, fault, warning, hint) {
  if (fault) return h('small', { ...props, class: 'problem' }, icon('bad'), h('span', {}, fault))
  if (warning) return h('small', { ...props, class: 'hint' }, icon('warn'), h('span', {}, warning))
  return hint && h('small', props, hint)
}

const valueOf = (/** @type {Event} */ event) => /** @type {HTMLInputElement} */ (event.target).value

const ONLY_UNUSED = ' This can change only while the volume is free.'
const NO_PLUGINS = 'No plugin is known yet: see `volstore plugin register --help`.'
const BOUND_HINTS = [
  'The volume asks for at least this size. A plugin that can grow a smaller disk does so.',
  'The volume asks for at most this size.',
]
const MOST_LINES = 20

/** The fields on which the rights, the existing volumes and the shared disks depend. */
const LOOKED_UP = ['ID', 'Namespace', 'ExternalID', 'PluginID']

/** @param {Data} data */
function fields(data) {
  const { draft, tried } = data.form
  const faults = faultsOf(data)
  const namespaces = (data.namespaces.value ?? []).map(({ Name: name }) => [name, name])
  if (data.form.many.length) return choice('Namespace', namespaces, 'For the volumes that name no namespace.')
  const name = field('input', 'Name', {}, `For people; any text.${draft.registered ? ONLY_UNUSED : ''}`)
  const size = field('input', 'Capacity', {}, 'Like 10GiB. This only notes the size, and changes no disk.')
  const settings = [
    modes(),
    MAPS.map(map),
    field('input', 'FSType', {}, `Like ext4.${draft.registered ? ONLY_UNUSED : ''}`),
    lines('MountFlags', [
      'A line for each.',
      draft.text('MountFlags').includes(REDACTED) && ` ${REDACTED} keeps the present flags, which are never shown.`,
    ]),
  ]
  if (draft.registered) {
    const bounds = BOUNDS.map((bound, place) => field('input', bound, {}, BOUND_HINTS[place]))
    const isOpen = (!data.isMadeHere && hasOpenTopologies(draft.registered)) || draft.edited().includes('Topologies')
    const topologies = isOpen && lines('Topologies', 'Where the disk can be reached. A line for each: zone=a, rack=1.')
    return h('div', { class: 'fields' }, name, !data.isMadeHere && size, bounds, settings, topologies)
  }
  const plugins = (data.plugins.value ?? []).map((row) => [
    row.ID,
    row.OnlyListed ? row.ID : `${row.ID}, healthy on ${row.NodesHealthy} of ${counted(row.NodesExpected, 'node')}`,
  ])
  return h(
    'div',
    { class: 'fields' },
    field('input', 'ID', { required: true }),
    name,
    choice('Namespace', namespaces),
    field(
      'input',
      'ExternalID',
      { required: true },
      'How its provider knows the disk, like vol-0a1b2c3d. It can never change.',
    ),
    choice(
      'PluginID',
      [['', 'Choose one'], ...plugins],
      data.plugins.value?.length === 0 && withCode(NO_PLUGINS),
      ' (not known here)',
    ),
    size,
    settings,
  )

  /** @param {string} name @param {Child} hint */
  function lines(name, hint) {
    return field('textarea', name, { rows: Math.min(draft.text(name).split('\n').length + 1, MOST_LINES) }, hint)
  }

  function modes() {
    const fault = faults.Modes && remark({ id: 'Modes-said' }, faults.Modes, '')
    return modeChoices(modesOf(draft.text('Modes')), fault, (chosen) => {
      draft.type('Modes', textOfModes(chosen))
      redraw()
    })
  }

  function secretsRemoval() {
    const onchange = () => (draft.dropsSecrets = !draft.dropsSecrets)
    const label = draft.registered ? 'Remove its secrets' : 'Drop the secrets that the bin has for this disk'
    const box = h('input', { type: 'checkbox', checked: draft.dropsSecrets, onchange })
    const isOffered = draft.registered || data.shared[0]?.kept || draft.dropsSecrets
    return isOffered && h('label', { class: 'option', key: 'drop' }, box, label)
  }

  /** @param {string} name */
  function map(name) {
    const secrets = draft.registered
      ? 'They are never shown. Leave this empty to keep them; new ones replace all.'
      : 'Only who mounts the volume gets them.'
    const unshown = draft.unshown(name).map(([key]) => key)
    const area = lines(name, [
      'A line for each: name=value. ',
      name === 'Secrets' && secrets,
      name === 'Parameters' &&
        draft.registered &&
        (data.isMadeHere ? 'Its disk was made with these, so they stay.' : ONLY_UNUSED),
      unshown.length > 0 && ` These don’t fit on a line, and stay as they are: ${unshown.join(', ')}.`,
    ])
    return [area, name === 'Secrets' && secretsRemoval()]
  }

  /** @param {string} name @param {string[][]} options @param {Child} [hint] @param {string} [unknown] Follows a value that is no option. */
  function choice(name, options, hint = '', unknown = '') {
    const value = draft.text(name)
    const all = options.some(([option]) => option === value) ? options : [[value, value + unknown], ...options]
    const items = all.map(([option, text]) => h('option', { value: option, key: option }, text))
    return field('select', name, {}, hint, items)
  }

  /** @param {string} tag @param {string} name @param {object} props @param {Child} [hint] @param {Child} [content] */
  function field(tag, name, props, hint, content) {
    const value = draft.text(name)
    const fault = (tried || value || draft.registered) && faults[name]
    const said = remark({ id: `${name}-said` }, fault, name === 'ExternalID' && warningText(data.shared[0]), hint)
    const oninput = (/** @type {Event} */ event) => {
      draft.type(name, valueOf(event))
      if (LOOKED_UP.includes(name)) show()
      else redraw()
    }
    const described = { 'aria-describedby': said ? `${name}-said` : null, 'aria-invalid': fault ? 'true' : null }
    return h(
      'div',
      { class: 'labelled', key: name },
      h('label', { for: name }, LABELS[name] ?? name),
      h(tag, { ...props, ...described, id: name, value, oninput, spellcheck: 'false', autocomplete: 'off' }, content),
      said,
    )
  }
}

/** @param {Form} form */
function fromFile(form) {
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
      value: form.source,
      placeholder:
        'id          = "db-1"\ntype        = "csi"\nplugin_id   = "aws-ebs0"\nexternal_id = "vol-0a1b2c3d"\n…',
      'aria-invalid': form.problem ? 'true' : null,
      oninput: (/** @type {Event} */ event) => parse(form, valueOf(event)),
      ondrop: drop,
    }),
    form.problem && [
      h('p', { class: 'problem', role: 'alert' }, icon('bad'), form.problem),
      h(
        'div',
        { class: 'buttons' },
        action('Read it again', '', () => parse(form, form.source)),
      ),
    ],
    form.warnings.map((text) => h('p', { class: 'hint' }, icon('warn'), text)),
  )

  /** @param {DragEvent} event */
  async function drop(event) {
    const file = event.dataTransfer?.files[0]
    if (!file) return
    event.preventDefault()
    const field = /** @type {HTMLTextAreaElement} */ (event.target)
    field.value = await file.text() // A drawing never overwrites the field that has the focus.
    await parse(form, field.value)
  }
}

/** Whatever the answer is, nothing of the previous file stays. @param {Form} form @param {string} source */
async function parse(form, source) {
  form.source = source
  redraw()
  const request = { method: 'POST', query: { namespace: form.draft.text('Namespace') }, body: { Source: source } }
  const { value, error } = source.trim() ? await attempt(ask('volumes/parse', request)) : {}
  if (form.source !== source) return
  /** @type {Volume[]} */
  const volumes = value?.value.Volumes ?? []
  form.parsed = source
  form.problem = error ? inWords(error).replace(/^File:(\d+):(\d+): /, 'Line $1, column $2: ') : ''
  form.warnings = value?.value.Warnings ?? []
  form.many = volumes.length > 1 ? volumes : []
  form.draft.file(volumes.length === 1 ? volumes[0] : undefined)
  show()
}
