/** Sign in through an identity provider: it sends the browser back with a code, which is exchanged for a token. */

import { ask, get, signedIn } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'

const BEGUN = 'volstore-login'
/** The login that this tab began. The provider's answer must match it. */

/** @typedef {{Name: string, Type: string, Default: boolean}} Method */

/** @type {Method[]} */
let methods = []

/** Ask for the login methods. */
export async function learnMethods() {
  methods = (await get('acl/auth-methods')) ?? []
}

const here = () => `${location.origin}${location.pathname}`

/** @param {Method} method @param {(problem: string) => void} failed */
async function leave(method, failed) {
  const nonce = crypto.getRandomValues(new Uint32Array(6)).join('-')
  const asked = { AuthMethodName: method.Name, RedirectURI: here(), ClientNonce: nonce }
  try {
    const { value } = await ask('acl/oidc/auth-url', { method: 'PUT', body: asked })
    sessionStorage.setItem(BEGUN, JSON.stringify({ ...asked, hash: location.hash }))
    location.assign(value.AuthURL)
  } catch (error) {
    const why = /** @type {Error} */ (error).message
    failed(why.includes('redirect_uri') ? `${why}. The method ${method.Name} has to allow ${here()}` : why)
  }
}

/**
 * The new token when a provider has just sent the browser back, otherwise nothing. The address is clean afterwards.
 * Throws an error if the login failed.
 */
export async function cameBack() {
  const answer = new URLSearchParams(location.search)
  const begun = sessionStorage.getItem(BEGUN)
  if (!answer.has('state') && !answer.has('error')) return undefined
  sessionStorage.removeItem(BEGUN)
  const { hash, ...asked } = JSON.parse(begun ?? '{}')
  history.replaceState(null, '', `${location.pathname}${hash ?? location.hash}`)
  if (!begun && signedIn()) return undefined // somebody else's link: ignore it
  if (!begun) throw new Error('This tab has not begun to log in: begin here.')
  const refusal = answer.get('error')
  if (refusal) throw new Error(`The provider refused: ${answer.get('error_description') ?? refusal}`)
  const body = { ...asked, State: answer.get('state'), Code: answer.get('code'), Iss: answer.get('iss') ?? '' }
  const { value } = await ask('acl/oidc/complete-auth', { method: 'PUT', body })
  return /** @type {import('./session.js').Token} */ (value)
}

/** Whether this is a token signed by an identity provider (a JWT). @param {string} text */
export const isSigned = (text) => /^[\w-]+\.[\w-]+\.[\w-]*$/.test(text.trim())

/** Exchange a signed token for a token of the cluster. @param {string} signed @param {string} name Of the method. */
export async function exchangeSigned(signed, name) {
  const method = name || (methods.find((offered) => offered.Type === 'JWT' && offered.Default) ?? signers()[0])?.Name
  if (!method) throw new Error('This looks like a signed token, and no auth method takes one here.')
  const body = { AuthMethodName: method, LoginToken: signed.trim() }
  const { value } = await ask('acl/login', { method: 'PUT', body })
  return /** @type {import('./session.js').Token} */ (value)
}

const signers = () => methods.filter((method) => method.Type === 'JWT')

/** A choice of the signed token's method; nothing if there is only one. */
export function chooseSigner() {
  if (signers().length < 2) return null
  return h(
    'label',
    {},
    'A signed token is for ',
    h(
      'select',
      { name: 'method' },
      signers().map((method) => h('option', { value: method.Name }, method.Name)),
    ),
  )
}

/** A button for each provider. @param {(problem: string) => void} failed */
export function providers(failed) {
  return methods
    .filter((method) => method.Type === 'OIDC')
    .map((method) =>
      h(
        'button',
        { type: 'button', onclick: () => leave(method, failed) },
        icon('access'),
        `Sign in with ${method.Name}`,
      ),
    )
}
