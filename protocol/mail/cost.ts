// The costs that a mailbox's writes charge to the storage budgets
// (protocol/core/edge/budget/machine.ts). Each cost includes the rows needed to delete the data
// later, so reading, acknowledging and deleting mail are always free.
//
// Cloudflare bills each row that is written or deleted, so a cost counts rows as well as bytes.
// The row counts are allowances for the worst case, and one step can take several rows.

import { DAY_MS, KIB } from '../core/base/units.ts'
import { ASSUMED_LIFETIME_DAYS } from '../core/edge/budget/limits.ts'
import type { Cost } from '../core/edge/budget/machine.ts'
import { MAIL_TTL_MAX_MS } from './limits.ts'

/** The cost of data that the owner stores. Such data is retained until the mailbox is abandoned. */
export const ownerCost = (rows: number, bytes = 0): Cost => ({
  rows,
  bytes,
  retentionDays: ASSUMED_LIFETIME_DAYS,
})

/**
 * The cost of creating a mailbox: its tables, its access rules, its expiry time and alarm, its
 * entries in the metrics and the backup catalog, and the first device on its list.
 */
export const NEW_MAILBOX_COST = ownerCost(22, 32 * KIB)
/**
 * The cost of adding a further device. It covers updating the device list, deleting the prekeys and
 * push subscription of any device that is replaced, and recording its own removal later.
 */
export const NEW_DEVICE_COST = ownerCost(6)
/**
 * The cost of handing out a one-time prekey. It covers updating the remaining prekeys and recording
 * who took the prekey.
 */
export const PREKEY_DRAW_COST = ownerCost(2)

/**
 * An allowance for storing the new publication, deleting the old one, clearing the record of who
 * has taken prekeys, and recording what was paid.
 */
const PUBLICATION_ROWS = 6
/** A mailbox keeps the newest publication of prekeys, and the one before it. */
const PUBLICATIONS_RETAINED = 2

/**
 * Returns the cost of publishing prekeys. The owner pays only once for the space that its retained
 * publications take, and `paidBytes` is how much of that it has paid for so far.
 */
export function publicationCost(bytes: number, paidBytes: number): Cost {
  const bytesToRetain = PUBLICATIONS_RETAINED * bytes
  const unpaidBytes = Math.max(0, bytesToRetain - paidBytes)

  // A single publication is never charged for more than its own size.
  return ownerCost(PUBLICATION_ROWS, Math.min(bytes, unpaidBytes))
}

/** Freed space is refunded only from this size on, because a refund costs a request and a row. */
export const REFUND_BYTES_MIN = 64 * KIB

/** Writing and deleting the envelope (2), reporting both as metrics (2), and the alarm (1). */
const ENVELOPE_ROWS = 5
/** An allowance for the metadata that is stored with each envelope. */
const ENVELOPE_OVERHEAD_BYTES = KIB

/** `pushRows` is the cost of a push notification, or 0 if the envelope cannot cause one. */
export function envelopeCost(bytes: number, ttlMs: number, pushRows: number): Cost {
  // An envelope that expires within a day may make the alarm fire, which must then be set again.
  const extraAlarmRows = ttlMs < DAY_MS ? 1 : 0
  const refundRows = bytes >= REFUND_BYTES_MIN ? 1 : 0

  return {
    rows: ENVELOPE_ROWS + extraAlarmRows + refundRows + pushRows,
    bytes: bytes + ENVELOPE_OVERHEAD_BYTES,
    retentionDays: Math.ceil(Math.min(ttlMs, MAIL_TTL_MAX_MS) / DAY_MS),
  }
}
