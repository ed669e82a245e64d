/** How full volumes are. */

import { h } from '../dom.js'
import { bytes, grouped } from '../words.js'
import { section, stateOf } from './pieces.js'
import { ago } from './time_ago.js'

/** @typedef {import('../answers.js').UsageView} Usage */

const NEARLY_FULL = 0.9

/** As `df` counts: what is reserved for root isn't there. @param {number} used @param {number} free @param {number} total */
const share = (used, free, total) => Math.min(1, used / ((free ? used + free : total) || Infinity))
const ofBytes = (/** @type {Usage} */ usage) => share(usage.UsedBytes, usage.AvailableBytes, usage.TotalBytes)
const ofInodes = (/** @type {Usage} */ usage) => share(usage.UsedInodes, usage.AvailableInodes, usage.TotalInodes)

/** The share of bytes or of inodes that is used, whichever is larger. @param {Usage} usage */
export const fullness = (usage) => Math.max(ofBytes(usage), ofInodes(usage))

const percent = (/** @type {number} */ part) => `${Math.floor(part * 100 + 1e-9)}%`

/** @param {number} part From 0 to 1. */
export const meter = (part, nearlyFull = NEARLY_FULL) =>
  h('i', {
    class: part >= nearlyFull ? 'meter full' : 'meter',
    role: 'img',
    'aria-label': `${percent(part)} full`,
    vars: { '--share': percent(part) },
  })

/** @param {string} label @param {string} words @param {number} part */
const gauge = (label, words, part) =>
  h('div', {}, h('p', {}, h('b', {}, label), h('span', {}, `${words} (${percent(part)})`)), meter(part))

/**
 * A volume's bytes, and while it is mounted its inodes and condition.
 * @param {import('../answers.js').VolumeUsageView} [measured] @param {import('../answers.js').OverviewView} [overview]
 */
export function usageCard({ Usage: usage, Abnormal: abnormal } = { Usage: null, Abnormal: [] }, overview) {
  const taken = overview?.TakenBytes
  if (!usage && !abnormal.length) {
    return taken != null && section('Usage', h('p', {}, `Its disk takes ${bytes(taken)} of the storage.`))
  }
  return section(
    'Usage',
    usage && (overview?.Size === 0 && usage.UsedBytes ? unsized(usage) : gauges(usage)),
    abnormal.map((condition) =>
      h('p', {}, stateOf({ tone: 'bad', word: 'Condition: abnormal', why: condition.Message })),
    ),
    usage &&
      h(
        'p',
        { class: 'lead' },
        usage.NearlyFull && [stateOf({ tone: 'bad', word: 'Nearly full.' }), ' '],
        'Measured ',
        ago(usage.MeasureTime),
        abnormal.length ? '.' : '. Condition: no fault reported.',
      ),
  )
}

/** A volume without a size has no share of its own. @param {Usage} usage */
const unsized = ({ UsedBytes: used, AvailableBytes: free, UsedInodes: inodes }) =>
  h('p', {}, h('b', {}, bytes(used)), inodes > 0 && ` in ${grouped(inodes)} inodes`, `; ${bytes(free)} are free.`)

/** Of a block device only the size is known. @param {Usage} usage */
function gauges(usage) {
  const { UsedBytes, AvailableBytes, TotalBytes, UsedInodes, TotalInodes } = usage
  return h(
    'div',
    { class: 'gauges' },
    UsedBytes + AvailableBytes > 0
      ? gauge('Space', `${bytes(UsedBytes)} of ${bytes(TotalBytes)}`, ofBytes(usage))
      : h('p', {}, h('b', {}, 'Size'), bytes(TotalBytes)),
    TotalInodes > 0 && gauge('Inodes', `${grouped(UsedInodes)} of ${grouped(TotalInodes)}`, ofInodes(usage)),
  )
}
