/**
 * The conditions of writes. A person reads, thinks, and then confirms, so each write says what the dialog has shown, and
 * the servers refuse it if that is no longer so. A condition holds the values of the API's parameter `if`.
 *
 * @typedef {Record<string, string | number | boolean | undefined>} Condition
 * @typedef {import('../api.js').Options & {about?: Condition}} Request `about`: the condition of this request alone.
 * @typedef {(path: string, request: Request) => Promise<{value: any}>} Write
 */

import { ask } from '../api.js'

/** The condition of a create, which must never replace anything. @type {Condition} */
export const ABSENT = { CreateIndex: 0 }

/** For a dialog whose requests each have their own condition: `about`, or the parameter `cas` or `external_id`. */
export const OWN = Symbol('each request has its own condition')

/** This object, and no later one of its name. @param {{CreateIndex: number}} shown @returns {Condition} */
export const same = (shown) => ({ CreateIndex: shown.CreateIndex })

/** This volume with this disk. @param {{CreateIndex: number, ExternalID: string}} shown @returns {Condition} */
export const sameVolume = (shown) => ({ ...same(shown), ExternalID: shown.ExternalID })

/** The volume of a row that is about something else. @param {{VolumeCreateIndex: number}} shown @returns {Condition} */
export const itsVolume = (shown) => ({ CreateIndex: shown.VolumeCreateIndex })

/**
 * Send a write with its condition. All of the pages' writes come through here, and one without a condition isn't sent.
 * @param {string} path @param {Request} request
 */
export function writeIf(path, { about, query = {}, ...rest }) {
  if (!about && query.cas === undefined && !query.external_id) throw new Error(`The write to ${path} has no condition.`)
  return ask(path, { ...rest, query: { ...query, if: about && JSON.stringify(about) } })
}
