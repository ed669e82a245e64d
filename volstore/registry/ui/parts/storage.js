/** Each export, folder and volume group once: how full it is, and what takes its room. */

import { h } from '../dom.js'
import { bytes, capital } from '../words.js'
import { dotted, section, stateOf } from './pieces.js'
import { ago } from './time_ago.js'
import { meter } from './usage.js'

/** @typedef {import('../answers.js').StorageView} Storage */

/** Further storages are folded away. */
const SHOWN = 6
const NEARLY_FULL = 0.8
/** From this share on, health calls a storage full. */
const FULL_PERCENT = 95

/** Those that need attention come first. @param {Storage} storage */
const urgency = (storage) =>
  storage.HasFault || storage.Stale ? 101 : Math.max(0, ...storage.Limits.map((limit) => limit.Percent))

/** @param {Storage[]} all */
export function storageCard(all) {
  const rows = [...all].sort((one, other) => urgency(other) - urgency(one)).map(row)
  const list = (/** @type {typeof rows} */ some) => h('ul', { class: 'storage' }, some)
  return (
    rows.length > 0 &&
    section(
      'Storage',
      list(rows.slice(0, SHOWN)),
      rows.length > SHOWN && h('details', {}, h('summary', {}, `${rows.length - SHOWN} more`), list(rows.slice(SHOWN))),
    )
  )
}

/** @param {Storage['Bin']} taken */
const amount = ({ Bytes: size, Unmeasured: more }) =>
  !more ? bytes(size) : size ? `at least ${bytes(size)}` : 'not measured'

/** @param {Storage} storage */
function row(storage) {
  const { Name: name, PluginID: plugin, NodeName: node, Limits: limits, Stale: stale } = storage
  const space = limits.find((limit) => limit.Kind === 'space')
  const others = limits.filter((limit) => limit !== space)
  const taken = /** @type {const} */ (['Volumes', 'Snapshots', 'Bin', 'Kept'])
    .filter((use) => use !== 'Kept' || storage.Kept.Count)
    .map((use) => `${use} ${amount(storage[use])}`)
  const fullness = limits.some((limit) => limit.Percent >= FULL_PERCENT) ? 'Full' : 'Nearly full'
  const trouble = stale ? capital(stale) : storage.HasFault ? 'Has a fault' : storage.NearlyFull && fullness
  return h(
    'li',
    { key: `${plugin} ${storage.NodeID} ${name}` },
    h('div', {}, h('b', {}, dotted(name)), h('small', {}, `${plugin}, ${node ? `on ${node}` : 'shared'}`)),
    h(
      'div',
      {},
      space && !stale && meter(space.Percent / 100, NEARLY_FULL),
      space && `${bytes(space.Available)} free of ${bytes(space.Used + space.Available)}`,
      h(
        'small',
        {},
        [...taken, ...others.map((limit) => `${capital(limit.Kind.replace('-', ' '))} ${limit.Percent}%`)].join(' · '),
      ),
      trouble && stateOf({ tone: stale ? 'warn' : 'bad', word: trouble }),
      stale && space && h('small', {}, 'Measured ', ago(storage.MeasureTime)),
    ),
  )
}
