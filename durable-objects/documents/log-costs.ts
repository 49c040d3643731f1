// Calculates what the edge charges to a writer's storage budget for each write to a document.
//
// An admin must be able to remove a member even if the budget is used up. So each entry that adds a
// slot to the roster pays in advance for the removal of that slot.
//
// The *roster* is the signed list of members, with a *slot* for each. An *envelope* holds the
// document's keys, encrypted for one slot. A removal replaces the envelopes of all who stay, and
// lists the hashes of the departing members' edits that remain valid.

import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { type Amount, NOTHING } from '../../protocol/core/edge/budget/machine.ts'
import {
  type EntryKind,
  KEY_ENVELOPE_BYTES,
  type LogEntry,
  parseLogEntry,
} from '../../protocol/documents/entry.ts'
import type { RosterChange, RosterSlot } from '../../protocol/documents/roster-slot.ts'
import { type LogStore, storedBytes } from './log-store.ts'

/**
 * The extra cost of creating a document: its tables, its expiry and alarm, and its entry in the
 * backup catalog.
 */
export const NEW_DOCUMENT_COST = { rows: 14, bytes: 24_576 } as const

/** The roster entries that add a slot. */
const PREPAYING_KINDS: readonly EntryKind[] = ['invite', 'join', 'add', 'replace', 'group']
/** An upper bound for a `remove` of one slot, without its envelopes and its retained hashes. */
const REMOVAL_BYTES = SIZES.signature + 256

/**
 * Each entry and each part of a blob takes one row. Each row costs two writes: one to insert it,
 * and one to delete it or its envelopes later.
 */
export function storageCost(
  entries: readonly LogEntry[],
  parts: readonly Uint8Array[],
  extra: Amount = NOTHING,
): Amount {
  return {
    rows: 2 * (entries.length + parts.length) + extra.rows,
    bytes: storedBytes(entries) + extra.bytes,
  }
}

/** Returns what a run of roster entries pays in advance for removing the slots that it adds. */
export function prepaymentFor(run: readonly LogEntry[]): Amount {
  const slotCount = run.filter(({ kind }) => PREPAYING_KINDS.includes(kind)).length
  return { rows: 2 * slotCount, bytes: slotCount * (REMOVAL_BYTES + KEY_ENVELOPE_BYTES) }
}

export function envelopeBytes({ envelopes }: LogEntry): number {
  return envelopes.length * KEY_ENVELOPE_BYTES
}

/**
 * Returns true if this entry is a removal that has been paid for in advance, and so is free.
 *
 * Each removal follows the end of a slot, so there cannot be more removals than prepayments, and a
 * removal's envelopes only replace older ones. However, an admin could pad a removal to store data
 * for free. It is therefore free only if it is no larger than an honest removal, which lists one
 * hash for each edit of a departing member.
 */
export function isPrepaidRemoval(log: LogStore, entry: LogEntry, change: RosterChange): boolean {
  const { ended = [], rotation } = change
  if (rotation === undefined) {
    return false
  }

  // A member departs if no earlier removal has dealt with it, and this one gives it no new keys.
  const isDeparting = (signer: number) =>
    !log.roster.isRotatedOut(signer) &&
    !rotation.envelopes.has(log.roster.slots[signer] as RosterSlot)

  const prepaidBytes = Math.max(1, ended.length) * REMOVAL_BYTES
  let excessBytes = storedBytes([entry]) - envelopeBytes(entry) - prepaidBytes

  // Each edit of a departing member justifies one hash. We read only as many pages as we have to.
  let seq = log.checkpoint.seq
  while (excessBytes > 0 && seq < log.head.seq) {
    const page = log.entriesAfter(seq)
    const departing = page.filter((bytes) => isDeparting(parseLogEntry(bytes).signer))
    excessBytes -= departing.length * SIZES.hash
    seq += page.length
  }

  return excessBytes <= 0
}
