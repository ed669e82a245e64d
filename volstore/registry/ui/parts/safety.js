/** Is the data safe? The server counts, as it does for `volstore status`, and each count leads to its rows. */

import { to } from '../address.js'
import { h } from '../dom.js'
import { icon } from '../icons.js'
import { grouped } from '../words.js'
import { figure, some, stateOf } from './pieces.js'

/** @typedef {import('../answers.js').SafetyView} Counts */

const services = (state = '') => to(['services'], { state })
const volumes = (safety = '') => to(['volumes'], { safety })

/** @param {number} good @param {number} all @param {string} address The list of the good ones. */
const share = (good, all, address) =>
  all ? h('a', { href: address }, icon(good < all ? 'warn' : 'ok'), `${grouped(good)} of ${grouped(all)}`) : '–'

/** @param {Counts} counts */
export const isSafe = (counts) =>
  counts.CanFailOver === counts.Services && counts.TwoCopies === counts.Replicated && counts.BackedUp === counts.Volumes

/** Where services are after a failover. @param {Counts} counts */
export const failedOver = ({ FailedOver: all }) =>
  all.length > 0 &&
  h(
    'div',
    { class: 'card failed-over', key: 'failed-over' },
    all.map(({ IsRunning: runs, Text: word }) =>
      h('a', { href: services() }, stateOf({ tone: runs ? 'ok' : 'warn', word })),
    ),
  )

/** @param {Counts} counts */
export const safetyFigures = (counts) =>
  counts.Volumes > 0 &&
  h(
    'div',
    { class: 'figures safety', key: 'safety' },
    figure(
      'Services that run and can fail over',
      share(counts.CanFailOver, counts.Services, services('Can fail over')),
      some(counts.Services - counts.Running, 'not running', services('Not running'), 'bad'),
      some(counts.Running - counts.CanFailOver, 'can’t fail over', services('Can’t fail over'), 'warn'),
      !counts.Services && 'no service uses volstore run',
    ),
    figure(
      'Volumes with two current copies',
      share(counts.TwoCopies, counts.Replicated, volumes('two-copies')),
      some(counts.Replicated - counts.TwoCopies, 'lacking a copy', volumes('lacks-copy'), 'bad'),
      some(counts.Volumes - counts.Replicated, 'not replicated', volumes('not-replicated')),
    ),
    figure(
      'Volumes with a recent backup',
      share(counts.BackedUp, counts.Volumes, volumes('backed-up')),
      some(counts.Volumes - counts.BackedUp, 'without a recent backup', volumes('no-backup'), 'warn'),
    ),
  )
