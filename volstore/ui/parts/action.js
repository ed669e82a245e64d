/**
 * Actions: a button that explains why it is disabled, and a dialog that names the consequences.
 *
 * @typedef {import('../dom.js').Child} Child
 * @typedef {{title: string, consequence: Child[], does: string, typed?: string, danger?: boolean,
 *   fields?: {name: string, label: string}[], options?: {name: string, label: string, skips: string}[], act: (chosen:
 *   Record<string, any>) => Promise<unknown>}} Question `does`: the button's text. `typed`: a text to type before an
 *   action that can't be undone. `skips` of an option: what it leaves out. `act` gets the fields' texts, and whether
 *   each option was chosen.
 */

import { h, patch } from '../dom.js'
import { icon } from '../icons.js'
import { show } from '../shell.js'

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
      onclick: () => (why ? tell(label, why) : act()),
    },
    label,
  )
}

/** Explain a disabled button: touch screens don't show titles. @param {string} label @param {string} why */
function tell(label, why) {
  const close = modal(
    h('h2', {}, `${label}: not allowed`),
    h('p', {}, why),
    h('div', { class: 'buttons' }, h('button', { type: 'button', class: 'main', onclick: () => close() }, 'Close')),
  )
}

/** Ask for confirmation. The dialog closes after success, and otherwise shows the error. @param {Question} question */
export function confirm({ title, consequence, does, typed = '', danger = true, fields = [], options = [], act }) {
  let busy = false
  const ready = () =>
    !busy && (!typed || /** @type {HTMLInputElement | null} */ (form.querySelector('#typed'))?.value === typed)
  const button = /** @type {HTMLButtonElement} */ (h('button', { class: danger ? 'danger' : 'main' }, does))
  const problem = h('div', { role: 'alert' })
  const form = h(
    'form',
    { onsubmit: submit, oninput: () => (button.disabled = !ready()) },
    h('h2', {}, title),
    consequence.map((text) => text && h('p', {}, text)),
    fields.map(({ name, label }, place) => [
      h('label', { for: name }, label),
      h('input', { id: name, name, autofocus: place === 0, autocomplete: 'off', spellcheck: 'false' }),
    ]),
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
    problem,
    h(
      'div',
      { class: 'buttons' },
      // Without this an option has the focus, and Enter would confirm.
      h('button', { type: 'button', autofocus: !typed && !fields.length, onclick: () => close() }, 'Leave it as it is'),
      button,
    ),
  )
  button.disabled = !ready()
  const close = modal(form)

  /** @param {Event} event */
  async function submit(event) {
    event.preventDefault()
    if (!ready()) return
    const given = new FormData(/** @type {HTMLFormElement} */ (form))
    const chosen = Object.fromEntries([
      ...fields.map(({ name }) => [name, given.get(name)]),
      ...options.map(({ name }) => [name, given.has(name)]),
    ])
    busy = button.disabled = true
    patch(problem)
    try {
      await act(chosen)
      close()
      await show()
    } catch (error) {
      busy = false
      button.disabled = !ready()
      patch(problem, h('p', { class: 'problem' }, icon('bad'), /** @type {Error} */ (error).message))
    }
  }
}

/** Open a dialog above the page. Returns a function that closes it. @param {Child[]} content */
export function modal(...content) {
  const dialog = /** @type {HTMLDialogElement} */ (h('dialog', {}, content))
  const title = dialog.querySelector('h2')
  if (title) {
    title.id = 'dialog-title'
    dialog.setAttribute('aria-labelledby', title.id)
  }
  dialog.onclose = () => dialog.remove()
  document.body.append(dialog)
  dialog.showModal()
  return () => dialog.close()
}
