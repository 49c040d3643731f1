// The size of the daily budgets. The defaults fit Cloudflare's Free plan, which allows 100,000
// written rows a day and 5 GB of storage. On a closed edge, each network has budgets of its own.

import { text } from '../settings/setting-types.ts'

const MB = 1_000_000

function parseScale(raw: string): number | undefined {
  const scale = Number(raw)
  return Number.isFinite(scale) && scale > 0 ? scale : undefined
}

const SCALE = { default: '1', requirement: 'must be a number above 0', parse: parseScale }

export const BUDGET_SCALE_SETTING = /* @__PURE__ */ text(
  "Multiplier for each network's [storage budget](operations.md#budgets). With one network, 1 fits the Free plan. Writes beyond a budget fail with `quota`",
  SCALE,
)

export const USER_BUDGET_SCALE_SETTING = /* @__PURE__ */ text(
  "Multiplier for what one user or address may take of the [budgets](operations.md#budgets) for storage and for attachments. It counts only up to that budget's own scale",
  SCALE,
)

export interface ScaleSettings {
  readonly BUDGET_SCALE?: string
  readonly USER_BUDGET_SCALE?: string
}

/** The multipliers for the budget of a whole network, and for that of one payer in it. */
export interface Scales {
  readonly network: number
  readonly payer: number
}

/**
 * A larger budget serves more payers, and gives none of them more unless the operator says so. The
 * payer's scale never exceeds the network's, so that it always takes many to exhaust a network.
 */
export function readScales(
  env: ScaleSettings,
  network = BUDGET_SCALE_SETTING.read('BUDGET_SCALE', env.BUDGET_SCALE),
): Scales {
  const payer = USER_BUDGET_SCALE_SETTING.read('USER_BUDGET_SCALE', env.USER_BUDGET_SCALE)
  return { network, payer: Math.min(payer, network) }
}

// ---- amounts that the scales multiply -----------------------------------------------------------

/**
 * Daily write budget for all clients of a network together. The Free plan's remaining rows are left
 * for the edge's internal writes.
 */
export const NETWORK_BUDGET = { rows: 70_000, bytes: 400 * MB } as const
/**
 * Daily write budget for one address, or for one user who has logged in. Even when the maintenance
 * writes listed in docs/operations.md are added, one payer uses less than a tenth of the Free
 * plan's limits.
 */
export const PAYER_BUDGET = { rows: 6_000, bytes: 60 * MB } as const
/** This is enough to move about 250 documents to a new identity. */
export const PAYER_RESERVE = { rows: 1_500, bytes: 10 * MB } as const
/** The sum of all payers' reserves. One payer cannot use it up, even with all of its refills. */
export const NETWORK_RESERVE = { rows: 10_000, bytes: 60 * MB } as const
/**
 * Maximum number of stored bytes, counting all data that has not expired yet. The rest of the
 * plan's storage is left for SQLite's overhead, and for features with a budget of their own.
 */
export const STORED_BYTES_MAX = 3_000 * MB
/**
 * The last part of `STORED_BYTES_MAX` is handed out in equal daily rations. Clients can thus still
 * write a little every day until older data has expired.
 */
export const RATIONED_BYTES = 1_000 * MB

// ---- other limits -------------------------------------------------------------------------------

/**
 * A few heavy payers must not use up the network's budget for everyone. Once this fraction of it
 * is used, each payer's budget therefore begins to shrink. It falls with the square of what is
 * left, so each further heavy payer takes less than the one before.
 */
export const SHRINK_THRESHOLD = 0.5
/**
 * A payer always keeps this fraction of the unscaled `PAYER_BUDGET`, which pays for a new mailbox
 * and more than a dozen messages. It therefore takes more attackers to exhaust a larger network.
 */
export const PAYER_SHARE_MIN = 0.02
/**
 * Someone who steals a user's device could use up the user's reserve, and so block the recovery.
 * Revoking access therefore refills the reserve. This is the number of refills per day for each
 * kind of revocation (`Refill.cause`). It allows one by the thief and one by the real user.
 */
export const REFILLS_PER_DAY = 2
/**
 * Number of metrics rows that a payer may cause per day, in addition to its budget. Beyond that,
 * the payer's reports are dropped.
 */
export const METRICS_ALLOWANCE_ROWS = 1_000
/**
 * Assumed lifetime of data without an expiry, because the ledger is not notified when such data is
 * deleted.
 */
export const ASSUMED_LIFETIME_DAYS = 180
/**
 * Number of payer accounts. Addresses and users are hashed onto them, so the ledger has a fixed
 * size. Users whose hashes collide share one budget.
 */
export const PAYER_ACCOUNTS = 4_096
/**
 * The payer that is charged for a metrics report if no particular client caused it. All such reports
 * share one allowance.
 */
export const UNATTRIBUTED_PAYER = -1
/**
 * Maximum amount that an isolate takes from the ledger in advance for one payer's later writes. An
 * unspent advance is wasted when the isolate ends.
 */
export const ADVANCE_MAX = { rows: 64, bytes: MB } as const
/**
 * How long an isolate caches a refusal from the ledger, so that a client that keeps retrying causes
 * few object requests.
 */
export const REFUSAL_CACHE_MS = 30_000
/**
 * The health check reports `quota` once the default network cannot afford a write of this size,
 * roughly the cost of a new mailbox.
 */
export const TYPICAL_WRITE = { rows: 32, bytes: MB / 4 } as const
