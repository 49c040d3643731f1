// Calculates what a change to a document's ACL costs in its writer's allowance.
//
// An admin must be able to remove a member and rotate the keys even if the allowance is used up. So
// each entry that adds a slot pays in advance for one `remove`.

import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import type { Cost } from '../../../protocol/core/edge/allowance/account.ts'
import type {
  AclChange,
  AclSlot,
  KeyRotation,
} from '../../../protocol/features/documents/acl-slot.ts'
import {
  type EntryKind,
  KEY_ENVELOPE_BYTES,
  type LogEntry,
  parseLogEntry,
} from '../../../protocol/features/documents/entry.ts'
import { type LogStore, storageCost, storedBytes, WRITES_PER_ROW } from './log-store.ts'

/**
 * The extra cost of creating a document: its tables, its expiry and alarm, and its entry in the
 * backup catalog.
 */
export const NEW_DOCUMENT_COST = { rows: 14, bytes: 24_576 } as const

/** The ACL entries that add a slot. */
const PREPAYING_KINDS: readonly EntryKind[] = ['invite', 'join', 'add', 'replace', 'group']
/** An upper bound for a `remove` of one slot, without its envelopes and its retained hashes. */
const REMOVAL_BYTES = SIZES.signature + 256

/**
 * The ACL entries with which users lock out a thief, or undo what the thief has done. They may
 * be paid from a reserve, so that they still work when the normal allowance is used up.
 */
const RESERVE_KINDS: readonly EntryKind[] = ['remove', 'leave', 'replace', 'delete', 'undelete']

/**
 * Besides its own storage, a run pays for setting up a new document, or else in advance for
 * removing the slots that it adds.
 */
export function runCost(run: readonly LogEntry[]): Cost {
  const slotCount = run.filter(({ kind }) => PREPAYING_KINDS.includes(kind)).length
  const prepayment = {
    rows: WRITES_PER_ROW * slotCount,
    bytes: slotCount * (REMOVAL_BYTES + KEY_ENVELOPE_BYTES),
  }

  const extra = run[0]?.kind === 'create' ? NEW_DOCUMENT_COST : prepayment
  const { rows, bytes } = storageCost(run)
  return { rows: rows + extra.rows, bytes: bytes + extra.bytes }
}

/** True for a demotion and for `RESERVE_KINDS`. `change` is that of the run's first entry. */
export function mayUseReserve(run: readonly LogEntry[], change: AclChange): boolean {
  const isDemotion = run.length === 1 && change.added?.isDemoted === true
  return isDemotion || run.every(({ kind }) => RESERVE_KINDS.includes(kind))
}

function envelopeBytes({ envelopes }: LogEntry): number {
  return envelopes.length * KEY_ENVELOPE_BYTES
}

/**
 * Returns true if this is a `remove` that has been paid for in advance, and so is free. Call this
 * before the change is applied.
 *
 * An admin could pad a `remove` to store data for free, so it counts as prepaid only if it is no
 * larger than an honest one. Its envelopes are not counted, because they replace older ones.
 */
export function isPrepaidRemoval(log: LogStore, entry: LogEntry, change: AclChange): boolean {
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
    const hasLostKeysEarlier = log.acl.isRotatedOut(slotNumber)
    if (hasLostKeysEarlier) {
      return false
    }

    const slot = log.acl.slots[slotNumber] as AclSlot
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
