// Calculates what the edge charges to a writer's storage budget for each write to a document.
//
// The *roster* is the document's signed list of members, with a *slot* for each. A slot ends when
// its member is removed, leaves, is demoted or changes its key. An admin's `remove` entry then
// rotates the document's keys, at once or later. It gives each remaining slot a new *envelope* with
// those keys, and lists the hashes of the ended slots' edits that stay valid.
//
// An admin must be able to do that even if the budget is used up. So each entry that adds a slot
// pays in advance for one `remove`.

import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { type Amount, NOTHING } from '../../protocol/core/edge/budget/machine.ts'
import {
  type EntryKind,
  KEY_ENVELOPE_BYTES,
  type LogEntry,
  parseLogEntry,
} from '../../protocol/documents/entry.ts'
import type { KeyRotation, RosterChange, RosterSlot } from '../../protocol/documents/roster-slot.ts'
import { storedBytes } from './entry-rows.ts'
import type { LogStore } from './log-store.ts'

/**
 * The extra cost of creating a document: its tables, its expiry and alarm, and its entry in the
 * backup catalog.
 */
export const NEW_DOCUMENT_COST = { rows: 14, bytes: 24_576 } as const

/** The roster entries that add a slot. */
const PREPAYING_KINDS: readonly EntryKind[] = ['invite', 'join', 'add', 'replace', 'group']
/** An upper bound for a `remove` of one slot, without its envelopes and its retained hashes. */
const REMOVAL_BYTES = SIZES.signature + 256

/** The budget counts writes of rows: one to insert a row, and one to delete or shrink it later. */
const WRITES_PER_ROW = 2

/**
 * Each entry takes one row. Content that does not fit in an entry is stored in *parts*, which take
 * one more row each. `storedBytes` already includes the size of the parts.
 */
export function storageCost(
  entries: readonly LogEntry[],
  { partCount = 0, extra = NOTHING }: { partCount?: number; extra?: Amount } = {},
): Amount {
  return {
    rows: WRITES_PER_ROW * (entries.length + partCount) + extra.rows,
    bytes: storedBytes(entries) + extra.bytes,
  }
}

/** Returns what these roster entries pay in advance for removing the slots that they add. */
export function prepaymentFor(entries: readonly LogEntry[]): Amount {
  const slotCount = entries.filter(({ kind }) => PREPAYING_KINDS.includes(kind)).length
  return {
    rows: WRITES_PER_ROW * slotCount,
    bytes: slotCount * (REMOVAL_BYTES + KEY_ENVELOPE_BYTES),
  }
}

export function envelopeBytes({ envelopes }: LogEntry): number {
  return envelopes.length * KEY_ENVELOPE_BYTES
}

/**
 * Returns the size of all envelopes that a rotation needs, less the `paidBytes` that its writer was
 * charged for them. An entry may arrive without its envelopes. They count even then, because a
 * later prepaid `remove` could store a full set for free.
 */
export function unpaidEnvelopeBytes({ rotation }: RosterChange, paidBytes: number): number {
  const allEnvelopeBytes = (rotation?.envelopes.size ?? 0) * KEY_ENVELOPE_BYTES
  return Math.max(0, allEnvelopeBytes - paidBytes)
}

/**
 * Returns true if this is a `remove` that has been paid for in advance, and so is free. Call this
 * before the change is applied.
 *
 * An admin could pad a `remove` to store data for free, so it counts as prepaid only if it is no
 * larger than an honest one. Its envelopes are not counted, because they replace older ones.
 */
export function isPrepaidRemoval(log: LogStore, entry: LogEntry, change: RosterChange): boolean {
  const { ended = [], rotation } = change
  if (entry.kind !== 'remove' || rotation === undefined) {
    return false
  }

  // A `remove` that ends no slot itself rotates the keys for one that has ended earlier.
  const prepaidBytes = Math.max(1, ended.length) * REMOVAL_BYTES
  const bytesWithoutEnvelopes = storedBytes([entry]) - envelopeBytes(entry)

  // Anything beyond that must be the hashes of edits that stay valid.
  const hashCount = Math.ceil((bytesWithoutEnvelopes - prepaidBytes) / SIZES.hash)
  return hasEditsToRetain(log, rotation, hashCount)
}

/** True if the slots that lose the keys in this rotation have at least `count` edits in the log. */
function hasEditsToRetain(log: LogStore, rotation: KeyRotation, count: number): boolean {
  const losesKeys = (slotNumber: number) => {
    const hasLostKeysEarlier = log.roster.isRotatedOut(slotNumber)
    if (hasLostKeysEarlier) {
      return false
    }

    const slot = log.roster.slots[slotNumber] as RosterSlot
    return !rotation.envelopes.has(slot)
  }

  // We read only as many pages as we have to.
  let found = 0
  let seq = log.checkpoint.seq
  while (found < count && seq < log.head.seq) {
    const page = log.entriesAfter(seq)
    found += page.filter((bytes) => losesKeys(parseLogEntry(bytes).signer)).length
    seq += page.length
  }

  return found >= count
}
