/** The console's few icons, as strokes on a field of 16 by 16. They take the colour of the text beside them. */

import { h, s } from './dom.js'

/** @type {Record<string, string>} */
const STROKES = {
  overview: 'M2 8.5 4.5 8.5 6.5 3.5 9.5 12.5 11.5 8.5 14 8.5',
  volumes:
    'M3 4.2C3 3 5.2 2.2 8 2.2s5 .8 5 2-2.2 2-5 2-5-.8-5-2Zm0 0v7.6c0 1.2 2.2 2 5 2s5-.8 5-2V4.2M3 8c0 1.2 2.2 2 5 2s5-.8 5-2',
  hostVolumes: 'M2 9l2-5.5h8L14 9v3.5H2V9Zm0 0h12M4.5 10.8h.01',
  snapshots: 'M2 5h2.8L6 3h4l1.2 2H14v8H2V5Zm6 6a2.2 2.2 0 1 0 0-4.4A2.2 2.2 0 0 0 8 11Z',
  backups: 'M2 3h12v3H2zM3 6v7h10V6M6.5 8.7h3',
  bin: 'M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.7 9h6.6l.7-9M6.7 7v4M9.3 7v4',
  classes: 'M2.5 2.5H8l5.5 5.5L8 13.5 2.5 8V2.5Zm3 3h.01',
  services: 'M2 3h12v10H2zM4.8 6.2 7 8 4.8 9.8M8.5 10h2.7',
  failover: 'M8 2v6M4.8 4.2a5.2 5.2 0 1 0 6.4 0',
  holders: 'M2 2.5h4v4H2zM2 9.5h4v4H2zM10 6h4v4h-4zM6 4.5h2.5v7H6M8.5 8H10',
  plugins: 'M6 2v3m4-3v3M4 5h8v3a4 4 0 0 1-8 0V5Zm4 7v2.5',
  nodes: 'M2.5 3h11v4h-11zM2.5 9h11v4h-11zM5 5h.01M5 11h.01',
  allocations: 'M8 1.8 13.5 5v6L8 14.2 2.5 11V5L8 1.8ZM2.7 5.1 8 8l5.3-2.9M8 8v6',
  operations: 'M2.5 5h11L11 2.5M13.5 11h-11L5 13.5',
  namespaces: 'M2 4.5h4l1.5 1.5H14v7H2z',
  access: 'M10 9a3.5 3.5 0 1 0-3.3-2.3L2 11.4V14h2.6v-1.6h1.6v-1.6L7.9 9.3',
  events: 'M8 4.5V8l2.3 1.5M14 8A6 6 0 1 1 8 2a6 6 0 0 1 6 6Z',
  search: 'M7 12A5 5 0 1 0 7 2a5 5 0 0 0 0 10Zm3.6-1.4L14 14',
  menu: 'M2.5 4.5h11M2.5 8h11M2.5 11.5h11',
  close: 'M4 4l8 8M12 4l-8 8',
  copy: 'M5.5 5.5h8v8h-8zM10.5 5.5v-3h-8v8h3',
  back: 'M9.5 3.5 5 8l4.5 4.5',
  on: 'M6.5 3.5 11 8l-4.5 4.5',
  plus: 'M8 3v10M3 8h10',
  columns: 'M2.5 3h11v10h-11zM6.2 3v10M9.8 3v10',
  out: 'M6.5 2.5h-4v11h4M6.5 8H14m-2.8-2.8L14 8l-2.8 2.8',
  theme: 'M8 2a6 6 0 1 0 0 12V2Z',
}

const SIGNS = ['ok', 'busy', 'idle', 'wait', 'warn', 'bad']
/**
 * The signs of states. Each has its own shape, because not everybody can tell the colours apart. The style cuts them
 * out of one picture: a table has one in each row, and separate drawings would take a third of its layout time.
 */

/** @param {string} name */
export const icon = (name) =>
  SIGNS.includes(name)
    ? h('i', { class: `icon sign i-${name}`, 'aria-hidden': 'true' })
    : s('svg', { class: 'icon', viewBox: '0 0 16 16', 'aria-hidden': 'true' }, s('path', { d: STROKES[name] }))
