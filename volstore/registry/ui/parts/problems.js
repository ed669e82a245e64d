/** The server's list of problems, with links to what each is about. The console judges nothing itself. */

import { to } from '../address.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { capital, counted } from '../words.js'
import { isAlone } from './cluster.js'
import { withCode } from './pieces.js'

/** @typedef {import('../answers.js').ProblemView} Problem */

/** A cause without a cure of its own shows its effects at first, unless it has more than this. */
const OPEN = 6
/** The server's texts give a node's ID and state after its name. Here a link leads to the node instead. */
const NODE_ID = /\([0-9a-f-]{36}, (up|down)\)/g

/** @typedef {Problem & {effects?: Problem[]}} Cause */

/** A notice states a risk that the owner may have chosen. @param {Cause} cause */
export const isNotice = (cause) => cause.Weight === 'notice'

/** Whether the entry stands for the problems of its kind that health doesn't list. @param {Problem} problem */
export const isRest = (problem) => problem.ID?.endsWith('/*')

/** Of several entries in a row with the same cure, only the last keeps it. @param {Cause[]} all @returns {Cause[]} */
const curedOnce = (all) => all.map((one, place) => (one.Cure === all[place + 1]?.Cure ? { ...one, Cure: '' } : one))

/** @param {string} name @param {Cause[]} causes */
const list = (name, causes) =>
  causes.length > 0 &&
  h(
    'ul',
    { class: name, key: name, 'aria-label': capital(name) },
    curedOnce(causes).map((cause, place) => item(cause, Boolean(causes[place].Cure))),
  )

/** The problems, and below them the notices, which can wait while a host is down. @param {Cause[]} all */
export function problemList(all) {
  const problems = all.filter((cause) => !isNotice(cause))
  const notices = list('notices', all.filter(isNotice))
  const folds = notices && problems.some((cause) => cause.Kind === 'host-down')
  const summary = h('summary', {}, counted(all.length - problems.length, 'notice'))
  return [
    list('problems', problems),
    folds ? h('details', { class: 'later', key: 'later' }, summary, notices) : notices,
  ]
}

/**
 * The problems of health, each cause with its effects, and then its notices.
 * @param {import('../answers.js').ClusterHealthView} health @returns {Cause[]}
 */
export function byCause({ Causes: causes, Details: details, Notices: notices }) {
  const all = causes.map((cause) => ({ ...cause, effects: cause.Effects.flatMap((at) => details[at] ?? []) }))
  return [...all.filter((cause) => !isNotice(cause)), ...notices]
}

/**
 * The problems of one volume. A problem on a node that is down is listed as an effect of that node's being down,
 * or of the copy that the volume has lost there.
 * @param {Problem[]} problems @returns {Cause[]}
 */
export function belowDeadNodes(problems) {
  const causeOf = (/** @type {Problem} */ problem) => {
    const onNode = problems.filter((other) => other.NodeID === problem.NodeID)
    const cause = onNode.find((other) => other.Kind === 'node-down' || other.Kind === 'no-usable-copy')
    return cause !== problem && cause
  }
  return problems
    .filter((problem) => !causeOf(problem))
    .map((cause) => ({ ...cause, effects: problems.filter((problem) => causeOf(problem) === cause) }))
}

/** @param {Cause} cause @param {boolean} hasCure */
function item(cause, hasCure) {
  const { effects = [] } = cause
  if (!effects.length) return h('li', {}, icon(isNotice(cause) ? 'warn' : 'bad'), sentence(cause))
  // What concerns data comes before what concerns servers.
  const inOrder = curedOnce([...effects].sort((one, other) => +(one.Kind === 'server') - +(other.Kind === 'server')))
  const below = inOrder.map((effect) => h('li', {}, sentence(effect, cause.NodeID)))
  return h(
    'li',
    { key: `${cause.Kind} ${cause.Text}`, class: 'cause' },
    icon('bad'),
    h(
      'div',
      {},
      sentence(cause),
      h(
        'details',
        { key: `${hasCure}`, open: !hasCure && effects.length <= OPEN },
        h('summary', {}, counted(effects.length, 'effect')),
        h('ul', {}, below),
      ),
    ),
  )
}

/** @param {Cause} problem @param {string} [linkedNode] A node to which the line above links already. */
function sentence(problem, linkedNode) {
  const { Text: text, Kind: kind, NodeID: node, PluginID: plugin, Namespace: namespace, VolumeID: volume } = problem
  const link = (/** @type {string} */ href, /** @type {string} */ label) => h('a', { href }, label)
  const hasVolumes = problem.effects?.some((effect) => effect.Kind === 'node-down')
  const isOfNodes = /^(node|host)-/.test(kind ?? '')
  const links = [
    isRest(problem) && (isOfNodes ? link(to(['nodes']), 'All nodes') : link(to(['volumes']), 'All volumes')),
    volume ? link(to(['volumes', namespace ?? '', volume]), volume) : plugin && link(to(['plugins', plugin]), plugin),
    node && node !== linkedNode && link(to(['nodes', node]), 'The node'),
    node && kind === 'host-down' && hasVolumes && link(to(['volumes'], { node_id: node }), 'Its volumes'),
    kind === 'plugin-unhealthy' && link(to(['volumes'], { plugin_id: plugin ?? '' }), 'Its volumes'),
    (kind === 'storage-leaked' || kind === 'operation-fails') && link(to(['operations']), 'Operations'),
    /^(failover|fence)-/.test(kind ?? '') && link(to(['failover']), isAlone ? 'Resume' : 'Failover'),
  ].filter(Boolean)
  // A server's problem may begin with the server's name, whose case must stay.
  const words = (kind === 'server' ? text : capital(text)).replace(NODE_ID, '($1)')
  const cure = problem.Cure && h('small', { class: 'cure' }, withCode(problem.Cure))
  return h('p', {}, h('span', {}, withCode(words)), cure, links.length > 0 && h('small', {}, links))
}
