// How often clients, rooms and shards report their metrics. A deployment sets it as
// REPORT_EVERY_MS.

import { integer } from './settings/setting-types.ts'

/**
 * Default interval at which clients and rooms report, if they have news. Changes of a room's
 * members or of their health do not wait for it.
 */
export const REPORT_EVERY_MS = 300_000
/** Minimum report interval. A shorter interval in the settings is raised to this value. */
const REPORT_EVERY_MIN_MS = 200

export const REPORT_SETTING = /* @__PURE__ */ integer(
  'How often clients report news, in ms. A quiet client reports every sixth time. With 30000 or less, nothing is held back or sampled, which costs much more. 0 turns off all network metrics',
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

const LIVE_PERIOD_MAX_MS = 30_000

/** A short period asks for a live view, as in development. Nothing is then held back or sampled. */
export const isLiveView = (everyMs: number) => everyMs <= LIVE_PERIOD_MAX_MS
