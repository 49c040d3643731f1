// How often clients, rooms and shards report their metrics. A deployment sets it as
// REPORT_EVERY_MS.

import { integer } from './settings/setting-types.ts'

/**
 * Default interval at which clients report their links and rooms report their counts. Changes of
 * a room's members or of their health do not wait for it. At this interval, an occupied room makes
 * twelve calls an hour, and each of its members sends twelve socket messages.
 */
export const REPORT_EVERY_MS = 300_000
/** Minimum report interval. A shorter interval in the settings is raised to this value. */
const REPORT_EVERY_MIN_MS = 200

export const REPORT_SETTING = integer(
  'How often clients report their links, in ms. 0 turns off all network metrics',
  { default: REPORT_EVERY_MS, min: 0, max: 3_600_000 },
)

export interface ReportSettings {
  readonly REPORT_EVERY_MS?: string | number
}

/** Throws RangeError if the setting is invalid. */
export function reportEveryMs({ REPORT_EVERY_MS: raw }: ReportSettings): number {
  const everyMs = REPORT_SETTING.read('REPORT_EVERY_MS', raw)
  return everyMs === 0 ? 0 : Math.max(REPORT_EVERY_MIN_MS, everyMs)
}
