/**
 * Actions: a button that explains why it is disabled, and a dialog that names the consequences.
 *
 * @typedef {import('../dom.js').Child} Child
 * @typedef {import('./conditions.js').Condition} Condition
 * @typedef {import('./conditions.js').Write} Write
 * @typedef {{name: string, label: string, value?: string, hint?: string, needed?: boolean, choices?: string[][]}} Field
 *   `choices`: values with their labels, if nothing else may be given.
 * @typedef {{title: string, consequence: Child[], does: string, leaves?: string, typed?: string, danger?: boolean,
 *   fields?: Field[], options?: {name: string, label: string, skips: string}[],
 *   about: Condition | typeof OWN,
 *   act: (chosen: Record<string, any>, write: Write) => Promise<unknown>}} Question
 *   `does`, `leaves`: the buttons' texts. `typed`: a text to type before an action that can't be undone. `skips` of an
 *   option: what it leaves out. `about`: what the dialog shows (conditions.js). `act` gets the fields' texts without
 *   typed blanks around them, whether each option was chosen, and the function for its writes, which adds that condition.
 */

import { attempt, get, Refused, segment, session } from '../api.js'
import { h, keepFocus, patch } from '../dom.js'
import { icon } from '../icons.js'
import { show } from '../showing.js'
import { visible } from '../words.js'
import { OWN, writeIf } from './conditions.js'
import { withCode } from './pieces.js'
import { inWords, isOutdated } from './refusals.js'
import { hasUnsentDialog } from './unsent.js'

/** Milliseconds between two requests for the state of a running operation. */
export const POLL_INTERVAL = 1000

/** An error in what was typed. The dialog shows it beside the field. */
export class BadField extends Error {
  /** @param {string} field The field's name. @param {string} message */
  constructor(field, message) {
    super(message)
    this.field = field
  }
}

/** What `read` returns. Its error becomes that of a field. @template T @param {string} field @param {() => T} read */
export function inField(field, read) {
  try {
    return read()
  } catch (error) {
    throw new BadField(field, /** @type {Error} */ (error).message)
  }
}

/**
 * Wait for a create. If its condition fails, as it does for a name that is taken, the error is that of the name's field.
 * @param {string} field @param {Promise<unknown>} creating
 */
export async function underNewName(field, creating) {
  const { error } = await attempt(creating)
  if (error) throw isOutdated(error) ? new BadField(field, inWords(error)) : error
}

/** @param {string} label @param {string} why Empty if it may be done. @param {() => void} act @param {string} [kind] */
export function action(label, why, act, kind = '') {
  return h(
    'button',
    {
      type: 'button',
      key: label,
      class: kind,
      'aria-disabled': why ? 'true' : null,
      title: why || null,
      'aria-description': why || null,
      onclick: (/** @type {MouseEvent} */ event) => {
        if (event.detail > 1) return // A double click must not open two dialogs.
        if (why) tell(`${label}: not allowed`, why)
        else act()
      },
    },
    label,
  )
}

/** Explain why a button does nothing: touch screens don't show titles. @param {string} title @param {Child} why */
export function tell(title, why) {
  const close = modal(
    h('h2', {}, title),
    h('p', {}, why),
    h('div', { class: 'buttons' }, h('button', { type: 'button', class: 'main', onclick: () => close() }, 'Close')),
  )
}

/** Ask for confirmation. The dialog closes after success, and otherwise shows the error. @param {Question} question */
export function confirm(question) {
  const { title, consequence, does, leaves = 'Cancel', typed = '', danger = true, act } = question
  const { fields = [], options = [], about } = question
  if (!about) throw new Error(`The dialog “${title}” has no condition.`)
  const shown = about === OWN ? undefined : about
  /** The attempt that is running, and whether it has sent a write. @type {{stop: AbortController, sent: boolean} | null} */
  let running = null
  const entered = () => /** @type {HTMLInputElement | null} */ (form.querySelector('#typed'))?.value ?? ''
  const ready = () => !running && visible(entered().trim()) === visible(typed.trim())
  const button = /** @type {HTMLButtonElement} */ (h('button', { class: danger ? 'danger' : 'main' }, does))
  const problem = h('div', { role: 'alert', tabindex: '-1' })
  const form = h(
    'form',
    { onsubmit: submit, oninput: edit },
    h('h2', {}, title),
    consequence.map((text) => (text instanceof HTMLUListElement ? text : text && h('p', {}, text))),
    fields.map(field),
    options.map(({ name, label, skips }) =>
      h(
        'label',
        { class: 'option' },
        h('input', { type: 'checkbox', name }),
        h('span', {}, label, h('small', {}, skips)),
      ),
    ),
    typed && [
      h('label', { for: 'typed' }, 'Type ', h('code', {}, typed), ' to go on'),
      h('input', { id: 'typed', autofocus: true, autocomplete: 'off', spellcheck: 'false' }),
    ],
    h(
      'div',
      { class: 'ending' },
      problem,
      h(
        'div',
        { class: 'buttons' },
        // Without this an option has the focus, and Enter would confirm.
        h('button', { type: 'button', autofocus: !typed && !fields.length, onclick: leave }, leaves),
        button,
      ),
    ),
  )
  button.disabled = !ready()
  const close = modal(form)
  form.closest('dialog')?.addEventListener('cancel', leave)

  function edit() {
    button.disabled = !ready()
    const given = new FormData(/** @type {HTMLFormElement} */ (form))
    const isEdited = fields.some(({ name, value = '', choices }) => !choices && given.get(name) !== value)
    form.toggleAttribute('data-unsent', isEdited)
  }

  /**
   * Cancel stops the attempt. But nobody can call back a write that has reached a server, so the dialog stays to say so.
   * @param {Event} event
   */
  function leave(event) {
    const doubt = 'Stopped. If the request had reached the server, it is carried out all the same: look at the page.'
    running?.stop.abort(new Error(doubt))
    if (running?.sent) event.preventDefault()
    else close()
  }

  /** @param {Event} event */
  async function submit(event) {
    event.preventDefault()
    if (!ready()) return
    const given = new FormData(/** @type {HTMLFormElement} */ (form))
    const chosen = Object.fromEntries([
      ...fields.map(({ name, value }) => [
        name,
        given.get(name) === value ? value : String(given.get(name) ?? '').trim(),
      ]),
      ...options.map(({ name }) => [name, given.has(name)]),
    ])
    const mine = { stop: new AbortController(), sent: false }
    running = mine
    /** @type {Operation[]} */
    const begun = []
    /** @type {Write} */
    async function write(path, request) {
      mine.stop.signal.throwIfAborted()
      mine.sent = true
      const answer = await writeIf(path, { ...request, about: request.about ?? shown, signal: mine.stop.signal })
      begun.push(...(answer.value?.Operations ?? []))
      return answer
    }
    button.disabled = true
    complain()
    const { error } = await attempt((async () => act(chosen, write))())
    running = null
    button.disabled = !ready()
    if (!error) close()
    else if (form.isConnected) complain(error)
    else if (error !== mine.stop.signal.reason) tell(`${does}: failed`, inWords(error))
    if (!error || mine.sent) await show()
    for (const operation of begun) void tellOfFailure(does, operation)
  }

  /**
   * Show this error in place of the last one. What was typed stays.
   * @param {Error & {link?: Child, fill?: Record<string, string>}} [error] `fill` has new texts for fields.
   */
  function complain(error) {
    for (const input of form.querySelectorAll('input')) input.value = error?.fill?.[input.name] ?? input.value
    for (const input of form.querySelectorAll('[aria-invalid]')) input.removeAttribute('aria-invalid')
    const input = error instanceof BadField ? form.querySelector(`[name="${error.field}"]`) : null
    if (input instanceof HTMLElement) {
      input.setAttribute('aria-invalid', 'true')
      input.after(problem)
      input.focus()
    } else form.querySelector('.ending')?.prepend(problem)
    patch(
      problem,
      error &&
        h(
          'p',
          { class: 'problem' },
          icon('bad'),
          h('span', {}, withCode(inWords(error)), error.link && [' ', error.link]),
        ),
    )
    // The button lost the focus while it was disabled.
    if (error && !form.contains(document.activeElement)) (button.disabled ? problem : button).focus()
  }
}

/** @typedef {import('../answers.js').OperationView} Operation */

/** Whether the operation has yet to end. @param {Operation} operation */
export const isUnderWay = (operation) => ['queued', 'assigned'].includes(operation.State)

/**
 * A dialog closes once its operation is in the log, and the plugin may fail later. So follow the operation, and show
 * its first error, unless the page that is open by then shows that error itself.
 * @param {string} does @param {Operation} operation
 */
async function tellOfFailure(does, operation) {
  const owner = session()
  while (isUnderWay(operation) && !operation.Error) {
    await new Promise((resume) => setTimeout(resume, POLL_INTERVAL))
    const { value, error } = await attempt(
      get(`operation/${segment(operation.ID)}`, { namespace: operation.Namespace }),
    )
    if (session() !== owner || (error instanceof Refused && !error.passes)) return
    operation = value ?? operation
  }
  if (!operation.Error || ['done', 'cancelled'].includes(operation.State)) return
  await show()
  if (document.querySelector('main')?.textContent?.includes(visible(operation.Error))) return
  const goesOn = isUnderWay(operation) ? ' (It is tried again, and is listed under Operations.)' : ''
  tell(`${does}: failed for ${operation.VolumeID}`, `${operation.Error}${goesOn}`)
}

/** @param {Field} field @param {number} place */
function field({ name, label, value, hint, needed, choices }, place) {
  const own = { id: name, name, value, required: needed, autofocus: !place, 'aria-describedby': hint && `${name}-hint` }
  return h(
    'div',
    { class: 'labelled' },
    h('label', { for: name }, label),
    choices
      ? h(
          'select',
          own,
          choices.map(([choice, text]) => h('option', { value: choice }, text)),
        )
      : h('input', { ...own, autocomplete: 'off', spellcheck: 'false' }),
    hint && h('small', { id: `${name}-hint` }, hint),
  )
}

/** How many dialogs were opened. Each title needs an ID of its own, as one dialog may open above another. */
let opened = 0

/** Open a dialog above the page. Returns a function that closes it. @param {Child[]} content */
export function modal(...content) {
  const dialog = /** @type {HTMLDialogElement} */ (h('dialog', {}, content))
  const title = dialog.querySelector('h2')
  if (title) {
    title.id = `dialog-title-${(opened += 1)}`
    dialog.setAttribute('aria-labelledby', title.id)
  }
  // A dialog belongs to the page that opened it, so Back closes it, unless that would lose typed text.
  const address = location.hash
  const leave = () => location.hash !== address && !hasUnsentDialog(dialog) && dialog.close()
  addEventListener('hashchange', leave)
  dialog.onclose = () => {
    removeEventListener('hashchange', leave)
    dialog.remove()
    keepFocus()
  }
  // The second half of the double click that has opened the dialog may land on any of its buttons.
  let isClicked = false
  const ignoreSecondHalf = (/** @type {MouseEvent} */ event) => {
    isClicked ||= event.detail === 1
    if (isClicked || event.detail < 2) return
    event.preventDefault()
    event.stopPropagation()
  }
  for (const name of /** @type {const} */ (['mousedown', 'click']))
    dialog.addEventListener(name, ignoreSecondHalf, true)
  document.body.append(dialog)
  dialog.showModal()
  return () => dialog.close()
}
