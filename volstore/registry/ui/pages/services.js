/** The list of services under `volstore run`: where each service runs, and which host would take over. */

import { volumeAddress } from '../address.js'
import { segment } from '../api.js'
import { h } from '../dom.js'
import { action, confirm } from '../parts/action.js'
import { itsVolume } from '../parts/conditions.js'
import { listing } from '../parts/listing.js'
import { dash, namespaceTag, nodeLink, stateOf } from '../parts/pieces.js'
import { ago } from '../parts/time_ago.js'
import { denial } from '../rights.js'
import { capital, counted } from '../words.js'
import { move, standbyState } from './failover.js'
import { MOUNT, WRITE } from './volume_actions.js'

/** @typedef {import('../answers.js').ServiceView & {denied: string, readOnly: string}} Row The token's denials. */

/** @type {Record<string, import('../words.js').State['tone']>} */
const TONES = {
  running: 'ok',
  starting: 'wait',
  failing: 'bad',
  down: 'bad',
  unknown: 'bad',
  stopping: 'wait',
  stopped: 'idle',
}

const STATES = /** @type {const} */ ([
  ['running', 'Start', 'Its command starts unless it is running, and the service fails over again.'],
  ['maintenance', 'Maintain', 'Its volumes and its address stay on its host. Nothing takes over until you start it.'],
  ['stopped', 'Stop', 'Its command stops, and its volumes are unmounted. No standby starts until you start it.'],
])

/** @param {Row} service */
function buttons(service) {
  const { VolumeID: id, Namespace: namespace, DesiredState: now, denied, readOnly } = service
  const some = STATES.filter(([name]) => name !== now).map(([name, does, effect]) =>
    action(does, denied || readOnly, () =>
      confirm({
        title: `${does} the service on ${id}?`,
        consequence: [effect],
        does,
        danger: name === 'stopped',
        about: itsVolume(service),
        act: (_, write) =>
          write(`volume/csi/${segment(id)}/service`, { method: 'PUT', query: { namespace }, body: { State: name } }),
      }),
    ),
  )
  return h('div', { class: 'actions' }, some)
}

/** @param {Row} service */
const volumes = ({ Namespace: namespace, VolumeID: first, OtherVolumeIDs: others, Failover: failover }) => [
  [first, ...others].map((id) => h('a', { class: 'id', href: volumeAddress({ Namespace: namespace, ID: id }) }, id)),
  h('small', {}, namespaceTag(namespace), `${failover} failover`),
]

/** @param {Row} service */
function state({ State: name, Problems: problems, WhyNoFailover: risk, WaitsFor: waits }) {
  const texts = problems.map((problem) => capital(problem.Text)).join('. ')
  const why = texts || (name === 'running' && risk ? `It can’t fail over: ${risk}` : capital(waits))
  return stateOf({ tone: name === 'running' && why ? 'warn' : (TONES[name] ?? 'warn'), word: capital(name), why })
}

/** @param {Row} service */
function holder({ Standbys: queue, Holder: words }) {
  const holding = queue.find((standby) => standby.State === 'holding')
  if (!holding) return dash()
  return [
    nodeLink(holding.NodeID, holding.NodeName),
    words && h('small', { title: words }, words),
    h('small', {}, 'since ', ago(holding.Since)),
  ]
}

/** @param {Row} service */
function standbys(service) {
  const waiting = service.Standbys.filter((standby) => standby.State !== 'holding')
  if (!waiting.length) return h('span', { class: 'none' }, 'No standby')
  const volume = { ID: service.VolumeID, Namespace: service.Namespace }
  return h(
    'ul',
    { class: 'queue' },
    waiting.map((standby, place) => {
      const { tone, word, why } = standbyState(standby, place)
      return h(
        'li',
        { key: standby.NodeID },
        stateOf({ tone, word: standby.NodeName, why: why ? `${word}: ${why}` : word }),
        standby.State === 'waiting' &&
          action('Move here', service.denied || standby.Obstacle, () => move(volume, standby, itsVolume(service))),
      )
    }),
  )
}

export const services = listing({
  title: 'Services',
  path: 'services',
  from: 'volumes/services',
  query: { namespace: '*' },
  search: ['VolumeID', 'Holder'],
  states: {
    Running: 'State == "running"',
    'Not running': 'State != "running"',
    'Can fail over': 'WhyNoFailover == ""',
    'Can’t fail over': 'State == "running" and WhyNoFailover != ""',
    'With problems': 'Problems is not empty',
  },
  completed: (rows) =>
    Promise.all(
      rows.map(async (row) => ({
        ...row,
        denied: await denial(MOUNT, row.Namespace),
        readOnly: await denial(WRITE, row.Namespace),
      })),
    ),
  key: (/** @type {Row} */ service) => `${service.Namespace}/${service.VolumeID}`,
  answer: (rows) => {
    const running = rows.filter((service) => service.State === 'running').length
    return `${counted(rows.length, 'service')}, ${running} of them running.`
  },
  columns: [
    { name: 'Volumes', cell: (service) => [volumes(service), h('div', { class: 'narrow holding' }, holder(service))] },
    {
      name: 'State',
      cell: (service) => [state(service), buttons(service), h('div', { class: 'narrow' }, standbys(service))],
    },
    { name: 'Holder', wide: 1, cell: holder },
    { name: 'Standbys', wide: 1, cell: standbys },
  ],
  kind: 'services',
  fades: true,
  empty: [
    'No services yet',
    'Install the same service on two hosts. One host runs it with the volume, and the other waits to take over: see ',
    h('code', {}, 'volstore service install --help'),
    '.',
  ],
})
