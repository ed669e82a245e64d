/**
 * How the console's commands reach the cluster. They name no server, because `--address` would switch off a server's
 * context, with its authority and its token. Another machine gets those from a few lines that come first.
 */

import { attempt, get, serverAddress } from '../api.js'
import { h } from '../dom.js'
import { memberAddresses } from './cluster.js'
import { access } from './session.js'
import { forShell, snippet } from './snippets.js'

/** Milliseconds for which the authority's certificates are cached. */
const KEPT = 60_000

let authority = { certificates: '', until: 0 }

/** Pages with commands call this while they load. @param {AbortSignal} signal */
export async function learnAuthority(signal) {
  if (location.protocol !== 'https:' || Date.now() < authority.until) return
  const { value } = await attempt(get('join/authority', {}, signal))
  if (value) authority = { certificates: value.Certificates.trim(), until: Date.now() + KEPT }
}

/** The cluster's authority hasn't signed a proxy's certificate, so with that authority the members come first. */
function addresses() {
  const [used, members] = [serverAddress(), authority.certificates ? memberAddresses() : []]
  return [...new Set(members.includes(used) ? [used, ...members] : [...members, used])]
}

/** The end of a command that gets the authority's certificates as its input. */
const asInput = () => `<<'END'\n${authority.certificates}\nEND`

const ASKS_FOR_TOKEN = `[ "$VOLSTORE_TOKEN" ] || { printf 'Token: '; read -rs VOLSTORE_TOKEN; }; export VOLSTORE_TOKEN`

/** The lines that another machine needs before the page's commands. */
export function connecting(open = false) {
  const lines = [
    `export VOLSTORE_ADDR=${forShell(addresses().join(','))}`,
    authority.certificates && `export VOLSTORE_CACERT="$(mktemp)"; cat > "$VOLSTORE_CACERT" ${asInput()}`,
    !access.open && ASKS_FOR_TOKEN,
  ]
  return [
    h('p', { class: 'lead' }, 'On a server, root can run volstore’s commands as they are.'),
    snippet('On another machine, run this first', lines.filter(Boolean).join('\n'), open),
  ]
}

/** curl knows no context, so its command has all that it needs. @param {string} path */
export const curl = (path) =>
  [
    'curl',
    !access.open && '-H "X-Nomad-Token: ${VOLSTORE_TOKEN:?export your token first}"',
    forShell(`${addresses()[0]}/v1/${path}`),
    authority.certificates && `--cacert /dev/stdin ${asInput()}`,
  ]
    .filter(Boolean)
    .join(' ')
