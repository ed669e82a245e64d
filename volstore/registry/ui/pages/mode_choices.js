/** The form's choice of the modes in which a volume may be used. */

import { h } from '../dom.js'
import { icon } from '../icons.js'
import { ACCESS_MODES, modeInWords } from '../words.js'

const PARTS = [
  { label: 'Access mode', options: ACCESS_MODES.map((mode) => [mode, modeInWords(mode)]) },
  {
    label: 'Attachment mode',
    options: [
      ['file-system', 'a file system'],
      ['block-device', 'a block device'],
    ],
  },
]

/**
 * @param {string[][]} modes Each is an access mode and an attachment mode. @param {import('../dom.js').Child} fault
 * @param {(modes: string[][]) => void} choose
 */
export function modeChoices(modes, fault, choose) {
  const unused = ACCESS_MODES.find((mode) => modes.every(([access]) => access !== mode)) ?? ACCESS_MODES[0]
  const add = () => choose([...modes, [unused, modes[0]?.[1] ?? 'file-system']])
  return h(
    'fieldset',
    { class: 'modes', key: 'Modes', id: 'Modes' },
    h('legend', {}, 'Access modes'),
    modes.map(row),
    fault,
    h('button', { type: 'button', key: 'add', onclick: add }, icon('plus'), 'Add a mode'),
  )

  /** @param {string[]} mode @param {number} place */
  function row(mode, place) {
    const number = place ? ` ${place + 1}` : ''
    const remove = () => choose(modes.toSpliced(place, 1))
    const selects = PARTS.map(({ label, options }, part) =>
      h(
        'select',
        {
          'aria-label': label + number,
          'aria-invalid': fault ? 'true' : null,
          'aria-describedby': fault ? 'Modes-said' : null,
          value: mode[part],
          oninput: (/** @type {Event} */ event) =>
            choose(modes.with(place, mode.with(part, /** @type {HTMLSelectElement} */ (event.target).value))),
        },
        options.map(([value, text]) => h('option', { value }, text)),
      ),
    )
    const removal = { type: 'button', class: 'quiet', 'aria-label': `Remove mode ${place + 1}`, onclick: remove }
    return h('div', { key: place }, selects, modes.length > 1 && h('button', removal, icon('close')))
  }
}
