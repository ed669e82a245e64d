/** The user's session: signing in and out, and its part of the frame. */

import {
  announceSignOut,
  ask,
  attempt,
  contact,
  isLed,
  passes,
  Refused,
  session,
  signedIn,
  useToken,
  watchSignOuts,
} from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { draw, show } from '../showing.js'
import { confirm } from './action.js'
import { OWN } from './conditions.js'
import { cameBack, chooseSigner, exchangeSigned, isSigned, learnMethods, providers } from './login.js'
import { forms, unsentForms } from './unsent.js'

/** A notice that is stored for the page after a reload. */
const NOTICE = 'volstore-notice'

/**
 * `open`: there is no access control. `name`: the token's name, once a server has confirmed the token. `asking`: the
 * sign-in form is open. `busy`: what is shown instead of a page while the token changes. `problem`: why the last token
 * was refused. `notice`: another message.
 */
export const access = {
  open: document.documentElement.dataset.access === 'open',
  name: '',
  management: false,
  asking: false,
  busy: '',
  problem: '',
  notice: sessionStorage.getItem(NOTICE) ?? '',
}
sessionStorage.removeItem(NOTICE)

const ONCE = '#once='
/** `volstore ui` passes a one-time token like this, and a page may follow it. It is removed from the address first. */
const ENDING = 'volstore-ending'
/** The console's own tokens that no server has removed yet. They are stored, so that a reload doesn't forget them. */
const AGAIN = 1000
/** Milliseconds until a request that found no server, or no leader, is sent again. */
const SIGNING_OUT = 3000
/** Milliseconds for which a sign-out waits for the cluster before it goes on in the background. */

/** @typedef {{SecretID: string, AccessorID: string, Name: string, Type: string}} Token */

/** Whether the form's token is being checked. */
let checking = false

/** Find out who the user is, and then show the page: by a link, by a provider's answer, or by the tab's kept token. */
export async function learnAccess() {
  const once = takeLink()
  const isKept = signedIn()
  access.busy = once || isKept || location.search ? 'Signing in…' : ''
  endSessions()
  draw()
  if (once && isKept) {
    // Somebody else may have made the link, and could then read what is typed next.
    access.notice = 'You stay signed in. Sign out before you follow a link that signs you in.'
  } else if (once && !access.open) await exchange(once, session())
  const { value: token, error } = await attempt(cameBack())
  if (token) signIn(token, { keep: true, isMade: true })
  if (error) fail(error.message)
  if (signedIn() && !access.name) await confirmKept(session())
  if (!signedIn()) askHow()
  access.busy = ''
  show()
}

/** Some lists are empty instead of refused for a visitor without rights. Throws the refusal that leads to the form. */
export function signInFirst() {
  if (!access.open && !signedIn()) throw new Refused(403, 'Permission denied')
}

export const isSignInLink = () => location.hash.startsWith(ONCE)

/** Remove the one-time token from the address, and return it; '' if there is none. */
function takeLink() {
  if (!isSignInLink()) return ''
  const [secret = '', ...page] = location.hash.slice(ONCE.length).split('/')
  history.replaceState(null, '', `#/${page.join('/')}`)
  return secret
}

/** Use a token that a server has just made or confirmed. @param {Token} token @param {{keep: boolean, isMade: boolean}} how */
function signIn(token, how) {
  end(useToken(token.SecretID, how))
  access.notice = ''
  learn(token)
}

/** @param {Token} token */
function learn({ Name, AccessorID, Type }) {
  access.name = Name || AccessorID.slice(0, 8)
  Object.assign(access, { management: Type === 'management', asking: false, problem: '' })
}

/** Forget the token, and return it if the console has made it. @param {string} problem */
function signOut(problem) {
  Object.assign(access, { name: '', management: false, asking: true, problem })
  const made = useToken('')
  askHow()
  return made
}

/** Whether the cluster has refused a token. A server without a leader may just not know it yet. @param {unknown} error */
const isUnknown = (error) => error instanceof Refused && error.status === 403 && contact.led

/** Confirm the token that the tab has kept over a reload, as soon as a server can. @param {number} of The session. */
async function confirmKept(of) {
  const { value: answer, error } = await attempt(ask('acl/token/self'))
  if (session() !== of) return
  if (answer) learn(answer.value)
  else if (isUnknown(error)) signOut('This token is not known here, or it has expired.')
  else setTimeout(() => confirmKept(of), AGAIN)
  if (!access.busy && (answer || !signedIn())) show()
}

/** Sign in with a one-time token, as soon as a server can. @param {string} once @param {number} of The session. */
async function exchange(once, of) {
  if (session() !== of) return
  const body = { OneTimeSecretID: once }
  const { value: answer, error } = await attempt(ask('acl/token/onetime/exchange', { method: 'PUT', body }))
  if (session() !== of) end(answer?.value.Token.SecretID ?? '')
  else if (answer) {
    signIn(answer.value.Token, { keep: true, isMade: true })
    if (!access.busy) show()
  } else if (passes(error)) {
    fail('The link can’t sign you in while the cluster has no leader or doesn’t answer. The page keeps trying.')
    setTimeout(() => exchange(once, of), AGAIN)
  } else fail(`The link is no longer good: ${error?.message}`)
}

/** Ask for the login methods. Without an answer only the token's field is shown. */
async function askHow() {
  if (access.open || signedIn()) return
  const { error } = await attempt(learnMethods())
  if (passes(error)) setTimeout(askHow, AGAIN)
  else draw()
}

/** Show the form. @param {string} problem */
function fail(problem) {
  access.problem = problem
  access.asking = true
  draw()
  document.getElementById('secret')?.focus()
}

/** Whether the error means that the token no longer exists. Then it is deleted here, too. @param {unknown} error */
export function signedOutBy(error) {
  if (!(signedIn() && isUnknown(error) && /** @type {Error} */ (error).message === 'ACL token not found')) return false
  if (signOut('Your token was removed, or it has expired.'))
    access.problem = 'Your session has ended. It has expired, its token was removed, or you signed out in another tab.'
  return true
}

/** @returns {string[]} */
const ending = () => JSON.parse(sessionStorage.getItem(ENDING) ?? '[]')

/** Have the cluster remove a token that the console has made. @param {string} secret '' for none. */
function end(secret) {
  if (secret) sessionStorage.setItem(ENDING, JSON.stringify([...ending(), secret]))
  return endSessions()
}

let nextTry = 0

async function endSessions() {
  clearTimeout(nextTry)
  for (const secret of ending()) {
    const signal = AbortSignal.timeout(SIGNING_OUT)
    const { error } = await attempt(ask('acl/token/self', { method: 'DELETE', secret, signal }))
    if (error && !isUnknown(error)) continue
    const rest = ending().filter((other) => other !== secret)
    if (rest.length) sessionStorage.setItem(ENDING, JSON.stringify(rest))
    else sessionStorage.removeItem(ENDING)
    draw()
  }
  clearTimeout(nextTry)
  if (ending().length) nextTry = setTimeout(endSessions, AGAIN)
}

export function account() {
  if (access.open) return false
  if (!signedIn())
    return h('button', { type: 'button', onclick: () => fail(access.problem) }, icon('access'), 'Sign in')
  return h(
    'p',
    { class: 'account' },
    icon('access'),
    h('span', {}, access.name || 'Checking your token…'),
    h(
      'button',
      { class: 'quiet', type: 'button', 'aria-label': 'Sign out', title: 'Sign out', onclick: askToLeave },
      icon('out'),
    ),
  )
}

function askToLeave() {
  if (!unsentForms().length) return leave()
  confirm({
    title: 'Sign out?',
    consequence: ['You have filled in a form, and haven’t sent it. What you have typed there is lost.'],
    does: 'Discard it and sign out',
    about: OWN,
    act: async () => void leave(),
  })
}

/** Sign out. A reload then clears the memory, unless it would end in the browser's error page. */
async function leave() {
  access.busy = 'Signing out…'
  forms.clear()
  announceSignOut()
  const made = signOut('')
  access.notice = made ? '' : STAYS_VALID
  const ended = end(made)
  show()
  await ended
  const { error } = await attempt(isLed(location.host, AbortSignal.timeout(SIGNING_OUT)))
  if (!error && !ending().length) {
    if (access.notice) sessionStorage.setItem(NOTICE, access.notice)
    return location.reload()
  }
  access.busy = ''
  draw()
}

watchSignOuts(() => {
  signOut('Your session has ended, because you signed out in another tab.')
  show()
})

const STAYS_VALID = 'You are signed out. The token that you pasted stays valid until it expires or is deleted.'

const NOT_ENDED =
  'You are signed out here, but the cluster has not removed the token of your session yet. ' +
  'Keep this tab open until this notice goes. Otherwise that token stays valid until it expires.'

export const notice = () => [
  !access.busy && ending().length > 0 && banner('ending', NOT_ENDED),
  access.notice && banner('notice', access.notice, forget()),
  waitingForms(),
]

/** A form is shown only to a token with its owner's name. */
function waitingForms() {
  const form = unsentForms().find(({ owner }) => owner && owner !== access.name)
  const text = `A form that wasn’t sent waits in this tab, and comes back after a sign-in as “${form?.owner}”.`
  return form && banner('unsent', `${text} If the tab is reloaded or goes to another site, the form is lost.`)
}

/** @param {string} key @param {string} text @param {import('../dom.js').Child} [button] */
const banner = (key, text, button) =>
  h('div', { key, class: 'banner', role: 'status' }, icon('warn'), h('span', {}, text), button)

function forget() {
  const close = () => {
    access.notice = ''
    draw()
  }
  return h('button', { class: 'quiet', type: 'button', 'aria-label': 'Close', onclick: close }, icon('close'))
}

export function signInPage() {
  return h(
    'form',
    { key: 'signin', class: 'signin', onsubmit: enter },
    h('h1', {}, 'Sign in'),
    h('p', {}, 'This cluster shows what your token allows.'),
    h('label', { for: 'secret' }, 'Token'),
    h('input', {
      id: 'secret',
      name: 'secret',
      type: 'password',
      autocomplete: 'off',
      required: true,
      placeholder: 'SecretID',
      'aria-describedby': access.problem ? 'problem' : null,
      'aria-invalid': access.problem ? 'true' : null,
    }),
    access.problem && h('p', { id: 'problem', class: 'problem', role: 'alert' }, icon('bad'), access.problem),
    chooseSigner(),
    h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'keep' }), 'Keep it until this tab is closed'),
    h('button', { class: 'main', 'aria-disabled': checking && 'true' }, checking ? 'Signing in…' : 'Sign in'),
    ...providers(fail),
    h(
      'p',
      { class: 'hint' },
      'No token? On a server, ',
      h('code', {}, 'volstore ui --show'),
      ' prints a link that signs you in.',
    ),
  )
}

/** @param {SubmitEvent} event */
async function enter(event) {
  event.preventDefault()
  if (checking) return
  const form = /** @type {HTMLFormElement} */ (event.currentTarget)
  const given = new FormData(form)
  const secret = String(given.get('secret')).trim()
  const isMade = isSigned(secret)
  ;[checking, access.problem] = [true, '']
  draw()
  const { value: token, error } = await attempt(
    isMade ? exchangeSigned(secret, String(given.get('method') ?? '')) : confirmed(secret),
  )
  checking = false
  if (!token) return fail(/** @type {Error} */ (error).message)
  signIn(token, { keep: given.get('keep') !== null, isMade })
  form.reset()
  show()
}

/** The token that has this secret. Throws an error unless a server confirms it. @param {string} secret */
async function confirmed(secret) {
  if (!secret) throw new Error('Paste the SecretID of your token.')
  const [odd] = secret.match(/[^ -~]/u) ?? []
  if (odd) throw new Error(`A token has no character such as ${odd}. Paste only its SecretID, without quotes.`)
  const { value: answer, error } = await attempt(ask('acl/token/self', { secret }))
  if (answer) return /** @type {Token} */ ({ ...answer.value, SecretID: secret })
  if (isUnknown(error)) throw new Error('This token is not known here, or it has expired.')
  const why = contact.led || contact.lostSince ? error?.message : 'The cluster has no leader.'
  throw new Error(`The token could not be checked, so you are not signed in. ${why}`)
}
