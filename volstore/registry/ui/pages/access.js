/** Who may do what, and by which rule? */

import { present, to } from '../address.js'
import { ask, attempt, get, Refused, segment } from '../api.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { isAlone } from '../parts/cluster.js'
import { connecting, learnAuthority } from '../parts/connecting.js'
import { brokenPart, failure, head, linkButton, nothing, section, stateOf } from '../parts/pieces.js'
import { access, signInFirst } from '../parts/session.js'
import { snippet } from '../parts/snippets.js'
import { local } from '../parts/time_ago.js'
import { adjust } from '../showing.js'
import { short } from '../words.js'

/** @typedef {import('../address.js').Address} Address */
/** @typedef {import('../answers.js').WhyView} Why */
/** @typedef {import('../answers.js').AclTokenView} Token */
/** @typedef {{Name: string, Description: string, ID?: string, Policies?: {Name: string}[]}} Named */
/** @template T @typedef {{value?: T, error?: Error}} Part */
/** @typedef {{policies: Part<Named[]>, roles: Part<Named[]>, tokens: Part<{value: Token[], next: string}>, why: Part<Why>,
 *   opened: Part<{Name: string, Rules: string}>, asked: Address['query']}} Data
 *   `opened`: the policy whose rules are shown. */

const ASKED = [
  ['csi-list-volume', 'list volumes'],
  ['csi-read-volume', 'read a volume'],
  ['csi-write-volume', 'add, change and remove volumes'],
  ['csi-mount-volume', 'claim and release volumes'],
  ['read-job', 'see allocations'],
  ['plugin:read', 'see plugins'],
  ['node:read', 'see nodes'],
  ['node:write', 'report, drain and remove nodes'],
  ['operator:read', 'see how the servers are'],
  ['operator:write', 'change the cluster'],
  ['snapshot-save', 'save backups'],
]
const OF_HOSTS = ['read-job', 'node:read', 'node:write']
const MOST = 200

/** @type {import('../showing.js').Page} */
export const accessPage = { title: 'Access', load, draw }

/** @param {Address} at @param {AbortSignal} signal @returns {Promise<Data>} */
async function load({ query }, signal) {
  if (access.open) return { policies: {}, roles: {}, tokens: {}, why: {}, opened: {}, asked: query }
  const { capability = 'csi-read-volume', namespace = 'default', accessor = '', policy } = query
  const [policies, roles, tokens, why, opened] = await Promise.all([
    attempt(get('acl/policies', {}, signal)),
    attempt(get('acl/roles', {}, signal)),
    attempt(ask('acl/tokens', { query: { per_page: MOST, next_token: query.from }, signal })),
    attempt(get('acl/why', { capability, namespace: namespace.trim(), accessor }, signal)),
    policy ? attempt(get(`acl/policy/${segment(policy)}`, {}, signal)) : {},
    learnAuthority(signal),
  ])
  if (why.error instanceof Refused && why.error.status === 403 && policies.error) throw why.error
  if (!policies.value?.length) signInFirst()
  return { policies, roles, tokens, why, opened, asked: query }
}

/** @param {Data} data @param {Address} at */
function draw({ policies, roles, tokens, why, opened, asked }, at) {
  if (access.open) {
    return [
      head('Access', 'Access control is off: everybody who reaches this address may do everything.'),
      nothing(
        'Turn it on',
        'Start every server with ',
        h('code', {}, '--acl-enabled'),
        ', then make the first token with ',
        h('code', {}, 'volstore acl bootstrap'),
        '.',
      ),
    ]
  }
  // The last data stay while the next ones load, but an answer must not stand beside another question.
  const same = (/** @type {string} */ name) => asked[name] === at.query[name]
  const answered = ['accessor', 'capability', 'namespace'].every(same)
  const answer = why.value ? verdict(why.value) : why.error && failure(why.error)
  return [
    head(
      'Access',
      access.management
        ? 'Yours is a management token: it may do everything.'
        : access.name
          ? `You are signed in as ${access.name}.`
          : 'You are not signed in.',
    ),
    brokenPart([policies, roles, tokens]),
    section(
      'May this token do that?',
      tester(tokens.value?.value ?? [], at),
      answered ? answer : h('div', { class: 'verdict', role: 'status' }, 'Asking…'),
    ),
    h(
      'div',
      { class: 'halves' },
      policies.value && named('Policies', policies.value, (listed) => policy(listed, at, same('policy') ? opened : {})),
      roles.value && named('Roles', roles.value, role),
    ),
    tokens.value &&
      section(
        'Tokens',
        h(
          'ul',
          { class: 'rows' },
          tokens.value.value.map((listed) => token(listed, at)),
        ),
      ),
    tokens.value?.next && h('p', {}, linkButton('More tokens', to(['access'], { from: tokens.value.next }))),
    commands(policies.value ?? []),
  ]
}

/** The console creates neither policies nor tokens, so it shows the commands that do. @param {Named[]} policies */
function commands(policies) {
  /** @param {string} holder @param {string} grant */
  function example(holder, grant) {
    // A policy replaces any policy of the same name, so the example takes a name that is free.
    let name = `${grant}-default`
    for (let number = 2; policies.some((row) => row.Name === name); number += 1) name = `${grant}-default-${number}`
    return [
      `volstore acl policy apply ${name} - <<'END' &&`,
      `namespace "default" { policy = "${grant}" }`,
      'plugin { policy = "read" }',
      'END',
      `volstore acl token create --name=${holder} --policy=${name} --ttl=24h`,
    ].join('\n')
  }
  return section(
    'Create a policy and a token',
    h(
      'p',
      { class: 'lead' },
      'These examples are for the namespace default, and need a management token. If you choose another name for the policy, take a new name, because a policy replaces any policy of the same name.',
    ),
    connecting(true),
    snippet('A token that may only read', example('reader', 'read'), true),
    snippet('A token that may manage volumes', example('writer', 'write'), true),
  )
}

/** @param {Token[]} tokens @param {Address} at */
function tester(tokens, { query }) {
  const set = (/** @type {string} */ name) => (/** @type {Event} */ event) =>
    adjust(to(['access'], { ...present().query, [name]: /** @type {HTMLInputElement} */ (event.target).value }))
  return h(
    'div',
    { class: 'find' },
    h(
      'select',
      { 'aria-label': 'Token', value: query.accessor ?? '', onchange: set('accessor') },
      h('option', { value: '' }, 'The one that I use'),
      tokens.map((listed) => h('option', { value: listed.AccessorID, key: listed.AccessorID }, tokenName(listed))),
    ),
    h(
      'select',
      { 'aria-label': 'What', value: query.capability ?? 'csi-read-volume', onchange: set('capability') },
      ASKED.filter(([name = '']) => !(isAlone && OF_HOSTS.includes(name))).map(([name, words]) =>
        h('option', { value: name }, words),
      ),
    ),
    h('input', {
      'aria-label': 'Namespace',
      value: query.namespace ?? 'default',
      oninput: set('namespace'),
      spellcheck: 'false',
    }),
  )
}

/** @param {Why} why */
const verdict = ({ Allowed: allowed, Reason: reason, Rules: rules, Besides: besides }) =>
  h(
    'div',
    { class: 'verdict', role: 'status' },
    stateOf({ tone: allowed ? 'ok' : 'bad', word: allowed ? 'Yes' : 'No', why: reason }),
    besides
      .filter((check) => !check.Allowed)
      .map((check) => h('p', {}, icon('warn'), ` ${check.Purpose} it also takes ${check.Capability}: ${check.Reason}`)),
    rules.length > 0 &&
      h(
        'ul',
        {},
        rules.map((rule) =>
          h(
            'li',
            { class: rule.Counts ? '' : 'none' },
            h('code', {}, rule.Rule),
            ` in ${rule.Policy}${rule.Role && ` (by role ${rule.Role})`} ${rule.Says}`,
            !rule.Counts && ', but a more specific rule hides it',
          ),
        ),
      ),
  )

/** @param {string} title @param {Named[]} rows @param {(listed: Named) => import('../dom.js').Child} row */
const named = (title, rows, row) =>
  section(title, rows.length ? h('ul', { class: 'named' }, rows.map(row)) : h('p', { class: 'none' }, none(title)))

/** Any other token sees only its own policies and roles. @param {string} title */
const none = (title) =>
  access.management
    ? 'None yet.'
    : `Your token has no ${title.toLowerCase()}, and only a management token may list the others.`

/** A name that opens its rules. @param {Named} row @param {Address} at @param {Data['opened']} opened */
function policy({ Name: name, Description: about }, { query }, { value, error }) {
  const open = query.policy === name
  return h(
    'li',
    { key: name },
    h('a', { href: to(['access'], { ...query, policy: open ? '' : name }), 'aria-expanded': String(open) }, name),
    h('small', {}, about),
    open && value && h('pre', { tabindex: '0', 'aria-label': `Rules of ${name}` }, value.Rules.trim()),
    open && error && failure(error),
  )
}

/** @param {Named} row */
const role = ({ Name: name, Description: about, Policies: policies = [] }) =>
  h(
    'li',
    { key: name },
    h('b', {}, name),
    h('small', {}, about),
    h('p', {}, 'Gives ', policies.map((given) => given.Name).join(', ') || 'nothing'),
  )

/** A session has the name of the token that opened it. @param {Token} listed */
const tokenName = (listed) => `${listed.Parent ? 'Console session of ' : ''}${listed.Name || short(listed.AccessorID)}`

/** @type {Record<string, string>} */
const GRANTS = { management: 'everything', 'join-server': 'joins a server', 'join-node': 'joins a node' }

/** @param {Token} listed @param {Address} at */
function token(listed, { query }) {
  const roles = listed.Roles?.map((role) => role.Name) ?? []
  const grants =
    GRANTS[listed.Type.split('-no-')[0]] ?? ([...(listed.Policies ?? []), ...roles].join(', ') || 'nothing')
  const ends = listed.ExpirationTime ? `until ${local(new Date(listed.ExpirationTime)).slice(0, 16)}` : 'never expires'
  return h(
    'li',
    { key: listed.AccessorID },
    h(
      'a',
      { href: to(['access'], { ...query, accessor: listed.AccessorID }), onclick: () => scrollTo(0, 0) },
      tokenName(listed),
    ),
    h('span', {}, grants),
    h('span', {}, ends),
  )
}
