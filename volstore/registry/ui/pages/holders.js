/**
 * Who holds what: a lane for each node, with a mark for each volume on it. Shared volumes come first, and pointing at
 * one joins its marks.
 *
 * With few volumes each mark has a name. With more of them marks shrink, and a number stands for those that don't fit.
 */

import { to, volumeAddress } from '../address.js'
import { get } from '../api.js'
import { h, s } from '../dom.js'
import { head, nothing, rest } from '../parts/pieces.js'
import { draw as redraw } from '../showing.js'
import { counted, short, used, usersOf } from '../words.js'

/** @typedef {import('../answers.js').FoundVolumeView} FoundVolume */
/** @typedef {import('../answers.js').FoundVolumesView} Found */

const MOST = 500
const NAMED = 240
/** Marks have names up to this number of volumes. */
const LANES = 60
const ROW = 24
const LABEL = 190
const NO_NODE = { ID: '', Name: 'Held by name' }

/** The shared volume that somebody points at: a line joins its marks. */
let pointed = ''

/** @type {import('../showing.js').Page} */
export const holders = { title: 'Who holds what', load, draw }

/** @param {import('../address.js').Address} at @param {AbortSignal} signal @returns {Promise<Found>} */
async function load({ query }, signal) {
  return get(
    'volumes/find',
    { namespace: '*', ...query, state: 'in-use', sort: 'claims', reverse: true, per_page: MOST },
    signal,
  )
}

/** @param {Found} found */
function draw({ Volumes: volumes, Total: total }) {
  /** @type {Map<string, {name: string, volumes: FoundVolume[]}>} */
  const lanes = new Map()
  for (const volume of volumes) {
    for (const node of volume.HeldOn?.length === 0 ? [NO_NODE] : (volume.HeldOn ?? [])) {
      const lane = lanes.get(node.ID) ?? { name: node.Name || short(node.ID), volumes: [] }
      lane.volumes.push(volume)
      lanes.set(node.ID, lane)
    }
  }
  const sorted = [...lanes].sort(([, lane], [, other]) => lane.name.localeCompare(other.name, 'en', { numeric: true }))
  const shared = volumes.filter((volume) => (volume.HeldOn?.length ?? 0) > 1).length
  const left = total - volumes.length
  return [
    head(
      'Who holds what',
      total && !lanes.size
        ? `${counted(total, 'volume')} in use.`
        : total
          ? `${counted(total, 'volume')} on ${counted(lanes.size - Number(lanes.has('')), 'node')}, ${shared} of them shared by several.${left > 0 ? ` Shown are the ${MOST} with the most claims.` : ''}`
          : '',
    ),
    sorted.length > 0 &&
      h(
        'ul',
        { class: 'legend' },
        [
          ['shared', 'on several nodes'],
          ['writes', 'written'],
          ['reads', 'read only'],
          ['down', 'plugin down'],
        ].map(([kind, words]) =>
          h(
            'li',
            { class: `mark ${kind}` },
            s(
              'svg',
              { width: 22, height: 14, 'aria-hidden': 'true' },
              s('rect', { x: 1, y: 1, width: 20, height: 12, rx: 2 }),
            ),
            words,
          ),
        ),
      ),
    sorted.length
      ? h('div', { class: 'card picture' }, picture(sorted.slice(0, LANES), volumes.length <= NAMED))
      : total
        ? nothing('Your token doesn’t show on which nodes', 'That takes the right to read the volumes’ namespaces.')
        : nothing('Nobody holds anything', 'Volumes that are claimed show here, on the nodes that have them.'),
    sorted.length > LANES && rest(`Only ${LANES} of the ${sorted.length} nodes are shown.`, 'All nodes', to(['nodes'])),
    left > 0 &&
      rest(
        `${counted(left, 'more volume is', 'more volumes are')} in use.`,
        'All of them',
        to(['volumes'], { state: 'in-use' }),
      ),
  ]
}

/** @param {[string, {name: string, volumes: FoundVolume[]}][]} lanes @param {boolean} named */
function picture(lanes, named) {
  const whole = document.documentElement.clientWidth
  // The width inside the frame and the card, as in the style.
  const width = Math.max(Math.min(whole - (whole > 900 ? 326 : whole > 560 ? 70 : 50), 1218), 260)
  const narrow = width < 560
  const label = narrow ? 0 : LABEL
  const across = Math.max(Math.floor((width - label) / (named ? 180 : 18)), 1)
  const mark = named ? (width - label) / across - 6 : 13
  /**
   * The positions of each volume's marks, for the line that joins them.
   * @type {Map<FoundVolume, [number, number][]>}
   */
  const places = new Map()
  let top = 0
  const drawn = lanes.map(([id, lane], number) => {
    const begin = top + (narrow ? 22 : 0)
    const marks = lane.volumes.map((volume, place) => {
      const x = label + (place % across) * (mark + (named ? 6 : 5))
      const y = begin + 6 + Math.floor(place / across) * ROW
      places.set(volume, [...(places.get(volume) ?? []), [x, y + 9]])
      return volumeMark(volume, x, y, mark, named)
    })
    const height = Math.ceil(lane.volumes.length / across) * ROW + 8
    const from = top
    top = begin + height
    return s(
      'g',
      { key: id },
      s('rect', { class: number % 2 ? 'lane odd' : 'lane', x: 0, y: from, width, height: top - from }),
      s(
        'a',
        id ? { href: to(['nodes', id]) } : {},
        s('text', { x: 8, y: from + 19 }, fitted(lane.name, (label || width) - 16)),
      ),
      marks,
    )
  })
  const joined = [...places].find(([volume]) => keyOf(volume) === pointed)?.[1] ?? []
  const line =
    joined.length > 1 && s('path', { class: 'line', d: `M${joined.map((place) => place.join(' ')).join('L')}` })
  return s(
    'svg',
    {
      viewBox: `0 0 ${width} ${top}`,
      width,
      height: top,
      role: 'group',
      'aria-label': 'Nodes, and the volumes that each holds',
    },
    drawn,
    line,
  )
}

/** @param {FoundVolume} volume */
const keyOf = (volume) => `${volume.Namespace}/${volume.ID}`

/** @param {FoundVolume} volume @param {number} x @param {number} y @param {number} width @param {boolean} named */
function volumeMark(volume, x, y, width, named) {
  const nodes = volume.HeldOn?.length ?? 0
  const isWell = volume.Schedulable || volume.OnlyListed
  const kind = isWell ? (nodes > 1 ? 'shared' : volume.Writers ? 'writes' : 'reads') : 'down'
  const point = (/** @type {string} */ key) => () => {
    pointed = key
    redraw()
  }
  const text = `${volume.ID}: ${used(...usersOf(volume))}${nodes > 1 ? `, on ${nodes} nodes` : ''}${isWell ? '' : ', plugin down'}`
  return s(
    'a',
    {
      href: volumeAddress(volume),
      class: `mark ${kind}${keyOf(volume) === pointed ? ' lit' : ''}`,
      'aria-label': text,
      ...(nodes > 1 && {
        onmouseenter: point(keyOf(volume)),
        onmouseleave: point(''),
        onfocus: point(keyOf(volume)),
        onblur: point(''),
      }),
    },
    s('title', {}, text),
    s('rect', { x, y, width, height: 18, rx: 2 }),
    // The frame cuts the text off, so a screen reader still reads the whole name.
    named && s('svg', { x: x + 7, y, width: width - 12, height: 18 }, s('text', { y: 13 }, volume.ID)),
  )
}

/** The beginning of a text that fits, at 11 pixels. @param {string} text @param {number} width */
function fitted(text, width) {
  const most = Math.floor(width / 6.1)
  return text.length > most ? `${text.slice(0, most - 1)}…` : text
}
