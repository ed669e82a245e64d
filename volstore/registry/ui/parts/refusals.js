/** The server's refusals, which are worded for programs and for the command line, in the console's words. */

import { Refused } from '../api.js'
import { capital } from '../words.js'

/** Whether a write was refused because of its condition. @param {unknown} error */
export const isOutdated = (error) => error instanceof Refused && error.reason === 'changed'

/** The beginnings by which programs tell refusals apart. */
const PREFIX = /^(?:validation: |volume exists: (?:.*? in this way: )?)+/

/** An argument of a command, as the server quotes it for a shell. */
const WORD = String.raw`(?:'[^']*'|"'"|[\w@%+=:/.-]*[\w@%+=/-])+`

/** A command of `volstore volume` with its options and so many arguments. @param {string} verb */
const command = (verb, count = 1) => String.raw`volstore volume ${verb}(?: --\w${WORD})*? --(?: ${WORD}){${count}}`

/**
 * The advice for which the console has a button, and the words that lead there. A change of the server's words only
 * leaves its own advice standing.
 */
const BUTTONS = [
  [`lift that first with ${command('unprotect')}`, 'press “Unprotect” on its page first'],
  [`take the claim away with: ${command('release', 2)}`, 'press “Take away” on the volume’s page'],
  [`free it with: ${command('release', 2)}`, 'to free it, press “Release” on the volume’s page'],
  [`free it with: ${command('detach', 2)}`, 'to free it, press “Detach node” on the volume’s page'],
  [`run ${command('restore --as NEW-ID')}`, 'restore it under another ID'],
  [`run ${command('restore')}`, 'press “Restore” in the bin'],
  [`(?<=with |is still there: )${command('restore')}`, '“Restore” in the bin'],
  [`first run ${command('deregister')}`, 'first press “Deregister” on that volume’s page'],
  [String.raw`with "Secrets": \{\} \(in a file, secrets \{\}\)`, 'with the box below this field'],
  ['the query parameter "search" means nothing here.*', 'this list can be searched once all servers are upgraded.'],
  [String.raw`\nData of this name is in these places:(?:\n\* in the bin.*)+$`, ''],
].map(([pattern, words]) => /** @type {const} */ ([new RegExp(pattern, 'g'), words]))

/** An error as a sentence for the console's reader. @param {Error} error */
export function inWords(error) {
  if (!(error instanceof Refused)) return error.message
  const text = BUTTONS.reduce((said, [pattern, words]) => said.replace(pattern, words), error.message)
  return capital(text.replace(PREFIX, '').trim()) + (isOutdated(error) ? '.' : '')
}
