// The size of the daily allowance that each user or address has.

import { text } from '../settings/setting-types.ts'

const MB = 1_000_000

function parseScale(raw: string): number | undefined {
  const scale = Number(raw)
  return Number.isFinite(scale) && scale > 0 ? scale : undefined
}

export const ALLOWANCE_SCALE = /* @__PURE__ */ text(
  'Multiplier for the [daily allowance](operations.md#allowances) of each user or address, which includes attachments. Writes beyond it fail with `quota`',
  { default: '1', requirement: 'must be a number above 0', parse: parseScale },
)

export interface ScaleSettings {
  readonly ALLOWANCE_SCALE?: string
}

export function readScale(env: ScaleSettings): number {
  return ALLOWANCE_SCALE.read('ALLOWANCE_SCALE', env.ALLOWANCE_SCALE)
}

export const DAILY_ALLOWANCES = {
  /**
   * What all guests at one address may write in a day. Even with the housekeeping that
   * docs/operations.md lists, that is less than a tenth of the Free plan's rows.
   */
  address: { rows: 6_000, bytes: 80 * MB },
  /** This holds a day with 100 photos, a video, and 200 colleagues added to a document. */
  user: { rows: 20_000, bytes: 800 * MB },
  /** A user's automatic writes have this to themselves, so they never stop the user's own. */
  automatic: { rows: 10_000, bytes: 40 * MB },
  /**
   * Only an edge with agreements has this one, which pays for 375 decisions. A busy DAG uses it up,
   * and then goes on without the edge.
   */
  consensus: { rows: 6_000, bytes: 80 * MB },
} as const
/**
 * Uploads stop at this share of the allowance, so that photos never block messages and edits. So do
 * the automatic writes of guests, which have no allowance of their own.
 */
export const UPLOAD_SHARE_MAX = 0.75
/** The reserve for recovering from a theft, which moves about 250 documents to a new identity. */
export const RESERVE = { rows: 1_500, bytes: 10 * MB } as const
/**
 * How often each kind of revocation (`Refill.cause`) refills the reserve in a day. This allows one
 * refill by the thief and one by the real user.
 */
export const REFILLS_PER_DAY = 2
/**
 * Number of metrics rows that a payer may cause per day, in addition to its allowance. Beyond that,
 * the payer's reports are dropped.
 */
export const METRICS_ALLOWANCE_ROWS = 1_000
/**
 * The payer that is charged for a metrics report if no particular client caused it. All such
 * reports share one allowance.
 */
export const UNATTRIBUTED_PAYER = -1
/**
 * Maximum amount that an isolate takes from the ledger in advance for one payer's later writes. An
 * unspent advance is wasted when the isolate ends.
 */
export const ADVANCE_MAX = { rows: 64, bytes: MB } as const
/** The accounts are spread over this many objects. A change only renews the day's allowances. */
export const LEDGER_OBJECTS = 256
