// The costs that a mailbox's writes charge to the storage budgets
// (protocol/core/edge/budget/machine.ts). Each cost includes the rows needed to delete the data
// later, so reading, acknowledging and deleting mail are always free.
//
// Cloudflare bills each row that is written or deleted, so a cost counts rows as well as bytes.
// *Prekeys* are the public keys to which senders encrypt a first message, and an *envelope* is one
// encrypted message.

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
 * The cost of creating a mailbox: its tables, its access rules, its expiry time and alarm, and its
 * entries in the metrics and the backup catalog.
 */
export const NEW_MAILBOX_COST = ownerCost(16, 32 * KIB)
/**
 * The cost of adding a device. It covers updating the device list, deleting the prekeys and
 * push subscription of any device that is replaced, and recording its own removal later.
 */
export const NEW_DEVICE_COST = ownerCost(6)
/**
 * The cost of handing out a one-time prekey. It covers updating the remaining prekeys and recording
 * who took the prekey.
 */
export const PREKEY_DRAW_COST = ownerCost(2)

/**
 * Returns the cost of publishing prekeys: storing the new publication, deleting the old one,
 * clearing the record of who has taken prekeys, and recording what was paid.
 *
 * A mailbox retains two publications, so its owner never pays for the bytes of more than two.
 * `paidBytes` is what it has paid for so far.
 */
export function publicationCost(bytes: number, paidBytes: number): Cost {
  const unpaidBytes = Math.max(0, 2 * bytes - paidBytes)
  return ownerCost(6, Math.min(bytes, unpaidBytes))
}

/**
 * Freed space is credited back to the budget only if it is at least this large, because each credit
 * costs a request and a row write.
 */
export const RELEASED_BYTES_MIN = 64 * KIB

/**
 * Returns the cost of an envelope: writing it, deleting it, reporting both changes to the metrics
 * service, and setting the alarm. An envelope that expires within a day may also cause the alarm to
 * fire and be set again. `extraRows` is the cost of a push notification, if one may be sent.
 */
export function envelopeCost(bytes: number, ttlMs: number, extraRows: number): Cost {
  const baseRows = ttlMs < DAY_MS ? 6 : 5
  const creditRows = bytes < RELEASED_BYTES_MIN ? 0 : 1

  return {
    rows: baseRows + creditRows + extraRows,
    bytes: bytes + KIB,
    retentionDays: Math.ceil(Math.min(ttlMs, MAIL_TTL_MAX_MS) / DAY_MS),
  }
}
