// The size of the daily budgets. The defaults fit Cloudflare's Free plan, which allows 100,000 written rows a day and 5 GB of storage.

import { text } from '../settings/setting-types.ts'

const MB = 1_000_000

/** Each of the four limits below is multiplied by this setting. */
export const BUDGET_SCALE = text<number>(
  'Multiplier for the [storage budgets](operations.md#budgets). 1 fits the Free plan. Writes beyond a budget fail with `quota`',
  '1',
  'must be a number above 0',
  (given) => (Number(given) > 0 && Number.isFinite(Number(given)) ? Number(given) : undefined),
)

/** What all clients together may write in a day. The rest of the plan's rows is left for the edge's own bookkeeping. */
export const DEPLOYMENT_BUDGET = { rows: 70_000, bytes: 400 * MB } as const
/** What one address, or one user of a closed edge, may write in a day. With the upkeep that docs/operations.md lists, it stays below a tenth of the plan. */
export const PAYER_BUDGET = { rows: 6_000, bytes: 60 * MB } as const
/** The rows of metrics that a payer may cause in a day, besides its budget. Beyond that, its reports are coalesced into one row a minute. */
export const METRICS_ALLOWANCE_ROWS = 1_000
/** Bytes that were written and may not have expired yet. The rest of the plan's storage is left for SQLite's overhead. */
export const STORED_BYTES_MAX = 4_000 * MB
/** Data without an expiry is counted for this long. The ledger does not learn when it is deleted. */
export const KEPT_DAYS_MAX = 180
/** The last part of the stored total. It is handed out so slowly that it lasts until older data has expired. */
export const STORED_RESERVE_BYTES = 1_000 * MB

/** Addresses and users are hashed to this many payers, so the ledger has a fixed size. Two that collide share one budget. */
export const PAYERS = 4_096
/** The payer of a report to the metrics service whose cause is unknown. It has no allowance. */
export const NOBODY = -1
/** The most that an isolate draws in advance for one payer. It is wasted if the isolate ends. */
export const ADVANCE_MAX = { rows: 64, bytes: MB } as const
/** An isolate repeats a refusal for this long without asking again, so a client that keeps trying costs few object requests. */
export const REFUSAL_CACHE_MS = 30_000
/** The health check reports `quota` once the deployment cannot afford a write of this size, which is about that of a new mailbox. */
export const TYPICAL_WRITE = { rows: 32, bytes: MB / 4 } as const
