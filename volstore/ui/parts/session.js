/** The user's session: signing in and out, and its part of the frame. */

import { ask, get, Refused, signedIn, signIn, signOut } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { draw, show } from '../showing.js'
import { cameBack, chooseSigner, exchangeSigned, isSigned, learnMethods, providers } from './login.js'

/**
 * `open`: there is no access control. `name`: the token's name. `asking`: the sign-in form is open. `problem`: why the
 * last token was refused. `notice`: another message.
 */
export const access = {
  open: document.documentElement.dataset.access === 'open',
  name: '',
  management: false,
  asking: false,
  problem: '',
  notice: '',
}

const ONCE = '#once='
/** `volstore ui` passes a one-time token like this, and a page may follow it. It is removed from the address first. */

/** Ask for the token's name. */
export async function learnAccess() {
  access.name = ''
  if (location.hash.startsWith(ONCE)) {
    const [secret, ...page] = location.hash.slice(ONCE.length).split('/')
    await exchange(secret, page.join('/'))
  }
  await attempt(cameBack, true)
  if (!signedIn()) {
    askHow()
    return
  }
  try {
    const token = await get('acl/token/self')
    access.name = token.Name || token.AccessorID.slice(0, 8)
    access.management = token.Type === 'management'
  } catch (error) {
    if (error instanceof Refused && error.status === 403) {
      signOut()
      askHow()
      access.problem = 'This token is not known here, or it has expired.'
    }
  }
}

/** Ask for the login methods. Without an answer only the token's field is shown. */
function askHow() {
  if (!access.open) learnMethods().then(draw, () => {})
}

/** Sign in with the secret that `login` returns, if any. @param {() => Promise<string>} login @param {boolean} keep */
async function attempt(login, keep) {
  try {
    const secret = await login()
    if (secret) signIn(secret, keep)
  } catch (error) {
    fail(/** @type {Error} */ (error).message)
  }
}

/** @param {string} problem */
function fail(problem) {
  access.problem = problem
  access.asking = true
  draw()
}

/** @param {string} secret @param {string} page */
async function exchange(secret, page) {
  history.replaceState(null, '', `#/${page}`)
  if (signedIn()) {
    // Somebody else may have made the link, and could then read what is typed next.
    access.notice = 'You stay signed in. Sign out before you follow a link that signs you in.'
    return
  }
  try {
    const { value } = await ask('acl/token/onetime/exchange', { method: 'PUT', body: { OneTimeSecretID: secret } })
    signIn(value.Token.SecretID, true)
  } catch (error) {
    access.problem = `The link is no longer good: ${/** @type {Error} */ (error).message}`
    access.asking = true
  }
}

/** Whether the error means that the token no longer exists. Then it is deleted here, too. @param {unknown} error */
export function signedOutBy(error) {
  if (!(signedIn() && error instanceof Refused && error.message === 'ACL token not found')) return false
  signOut()
  askHow()
  Object.assign(access, { name: '', management: false, asking: true })
  access.problem = 'Your token was removed, or it has expired.'
  return true
}

export function account() {
  if (access.open) return false
  if (!signedIn()) {
    const wish = () => {
      access.asking = true
      draw()
    }
    return h('button', { type: 'button', onclick: wish }, icon('access'), 'Sign in')
  }
  return h(
    'p',
    { class: 'account' },
    icon('access'),
    h('span', {}, access.name || 'Signed in'),
    h(
      'button',
      { class: 'quiet', type: 'button', 'aria-label': 'Sign out', title: 'Sign out', onclick: leave },
      icon('out'),
    ),
  )
}

/** Keep no data in memory. */
function leave() {
  signOut()
  location.reload()
}

export function notice() {
  return (
    access.notice && h('div', { class: 'banner', role: 'status' }, icon('warn'), h('span', {}, access.notice), forget())
  )
}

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
    { class: 'signin', onsubmit: enter },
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
    h('button', { class: 'main' }, 'Sign in'),
    ...providers(fail),
    h('p', { class: 'hint' }, 'No token yet? ', h('code', {}, 'volstore acl bootstrap'), ' makes the first one.'),
  )
}

/** @param {SubmitEvent} event */
async function enter(event) {
  event.preventDefault()
  const form = /** @type {HTMLFormElement} */ (event.currentTarget)
  const given = new FormData(form)
  access.problem = ''
  const secret = String(given.get('secret'))
  const keep = given.get('keep') !== null
  if (isSigned(secret)) await attempt(() => exchangeSigned(secret, String(given.get('method') ?? '')), keep)
  else signIn(secret, keep)
  if (signedIn()) await learnAccess()
  if (signedIn()) form.reset()
  access.asking = access.problem !== ''
  if (access.problem) draw()
  else show()
}
