// How often clients, rooms and shards report how they do. A deployment sets it as REPORT_EVERY_MS.

import { integer } from './settings/setting-types.ts'

/**
 * A client reports this often, and a room or shard at most this often. In a room of eight, reports are then a twelfth of the messages that
 * presence checks are. 0: no reports.
 */
export const REPORT_EVERY_MS = 60_000
/** Shorter periods than this are raised to it. */
export const REPORT_EVERY_MIN_MS = 200
/** A room or shard that has just woken waits this long, because it may have reported just before it fell asleep. */
export const REPORT_AFTER_WAKING_MS = 10_000

export const REPORT_SETTING = integer(
  'how often clients report their links, in ms. 0: never, and there are no statistics of networks',
  { otherwise: REPORT_EVERY_MS, least: 0, most: 3_600_000 },
)

export interface ReportSettings {
  readonly REPORT_EVERY_MS?: string | number
}

/** Throws RangeError if the setting is invalid. */
export function reportEveryMs({ REPORT_EVERY_MS: given }: ReportSettings): number {
  const everyMs = REPORT_SETTING.read('REPORT_EVERY_MS', given)
  return everyMs === 0 ? 0 : Math.max(REPORT_EVERY_MIN_MS, everyMs)
}
