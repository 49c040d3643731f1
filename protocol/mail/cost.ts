// What a mailbox's writes cost in storage (protocol/core/edge/budget/machine.ts). Each cost includes the rows that will delete the data, so
// reading, acknowledging and deleting mail are always free.

import { KIB } from '../core/base/units.ts'
import type { Cost } from '../core/edge/budget/machine.ts'
import { MAIL_TTL_MAX_MS } from './limits.ts'
import { MAILBOX_ABANDONED_MS } from './mailbox/limits.ts'

const DAY_MS = 86_400_000

/** For what the owner stores, which stays until the mailbox is abandoned. */
export const ownerCost = (rows: number, bytes = 0): Cost => ({
  rows,
  bytes,
  keptDays: MAILBOX_ABANDONED_MS / DAY_MS,
})

/** The tables, the access rules, an expiry with its alarm, and entries in the metrics and the list of backups. */
export const NEW_MAILBOX_COST = ownerCost(16, 32 * KIB)
/** The device list, and the prekeys and the subscription of a device that is evicted. */
export const NEW_DEVICE_COST = ownerCost(4)
/** The prekeys that are left, and the list of who has drawn. */
export const PREKEY_DRAW_COST = ownerCost(2)

/**
 * The new publication, the one that it replaces, the list of who has drawn, and the note of what was paid. A mailbox keeps two
 * publications, so its owner pays for the bytes of no more than two.
 */
export const publicationCost = (bytes: number, paidBytes: number) =>
  ownerCost(6, Math.max(0, Math.min(bytes, 2 * bytes - paidBytes)))

/** An acknowledgement that deletes this many bytes is reported to the ledger, which takes a request and a row. */
export const RELEASED_BYTES_MIN = 64 * KIB

/**
 * An envelope is written and deleted, the metrics store both changes, and it may set the alarm. One that expires within a day may also make the alarm ring and be set
 * again. `extraRows` are those of other features, such as push.
 */
export function envelopeCost(bytes: number, ttlMs: number, extraRows: number): Cost {
  return {
    rows: (ttlMs < DAY_MS ? 6 : 5) + (bytes < RELEASED_BYTES_MIN ? 0 : 1) + extraRows,
    bytes: bytes + KIB,
    keptDays: Math.ceil(Math.min(ttlMs, MAIL_TTL_MAX_MS) / DAY_MS),
  }
}
