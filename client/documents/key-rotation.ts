// Builds the content of a `remove` entry, which ends slots of a document's roster and gives new
// keys to all that stay. With nobody to remove, it only rotates the keys.
//
// The *roster* is the signed list of members and invitations, with a numbered *slot* for each. An
// *envelope* holds the new keys, encrypted for one slot.

import { concat, Writer } from '../../protocol/core/base/bytes.ts'
import { SIZES, type Suite } from '../../protocol/core/crypto/suite.ts'
import { EpochKeys } from '../../protocol/documents/crypto/keys.ts'
import type { DocumentRoster } from '../../protocol/documents/roster.ts'
import { invitationExpiresAtMs, type RosterSlot } from '../../protocol/documents/roster-slot.ts'
import type { LogRow } from './log-rows.ts'
import type { StoredCopy } from './stored-copy.ts'

/**
 * When members are removed, at most this number of their log entries stay valid. The other entries
 * become void, and the remaining writers append their content again.
 */
const RETAINED_ENTRIES_MAX = 8_192

interface Rotation {
  readonly suite: Suite
  readonly roster: DocumentRoster
  /** This device's copy of the document's log of edits. */
  readonly storedCopy: StoredCopy
  readonly oldKeys: EpochKeys
  readonly slotsToRemove: readonly RosterSlot[]
  readonly nowMs: number
}

export async function buildRotation(
  rotation: Rotation,
): Promise<{ body: Uint8Array; envelopes: Uint8Array[] }> {
  const { suite, roster, oldKeys } = rotation
  const stayingSlots = findStayingSlots(rotation)
  const endingSlots = roster.active.filter((slot) => !stayingSlots.includes(slot))
  const retainedHashes = listRetainedHashes(rotation, stayingSlots)

  const readAndWriteKeys = suite.random(2 * SIZES.aeadKey)
  const newKeys = await EpochKeys.from(suite, readAndWriteKeys, { isWriter: true })

  // Whoever has the new keys can decrypt the old read key, and so read the earlier edits.
  const previousKey = await newKeys.seal('previous key', oldKeys.readKey)
  const rosterHash = roster.hashAt(roster.version)
  const envelopes = await Promise.all(
    stayingSlots.map((slot) => newKeys.envelopeFor(slot, rosterHash)),
  )
  const envelopesHash = await suite.hash.sha256(concat(envelopes))

  // The body has two lists, each preceded by its length, and then two values of a fixed size.
  const body = new Writer().u16(endingSlots.length)
  for (const { number } of endingSlots) {
    body.u16(number)
  }

  body.u16(retainedHashes.length).bytes(concat(retainedHashes))
  body.bytes(previousKey).bytes(envelopesHash)

  return { body: body.done(), envelopes }
}

/**
 * Returns the slots that get the new keys. An invitation stays only if it has not expired and the
 * admin who created it stays too, because that admin knows the invitation's keys.
 */
function findStayingSlots({ roster, slotsToRemove, nowMs }: Rotation): RosterSlot[] {
  const stayingMembers = roster.members.filter((slot) => !slotsToRemove.includes(slot))
  const stayingMemberNumbers = stayingMembers.map(({ number }) => number)

  return roster.active.filter((slot) => {
    if (slotsToRemove.includes(slot)) {
      return false
    }

    const { invitation } = slot
    if (invitation === undefined) {
      return true
    }

    const isCreatorStaying = stayingMemberNumbers.includes(invitation.by)
    return isCreatorStaying && nowMs < invitationExpiresAtMs(invitation)
  })
}

/**
 * A removal invalidates all log entries of the departing members, except those whose hashes it
 * lists. This returns that list.
 */
function listRetainedHashes(
  { roster, storedCopy }: Rotation,
  stayingSlots: readonly RosterSlot[],
): Uint8Array[] {
  // An earlier rotation has already listed the entries of the members that had left by then.
  const stayingNumbers = stayingSlots.map(({ number }) => number)
  const isDeparting = (signer: number) =>
    !stayingNumbers.includes(signer) && !roster.isRotatedOut(signer)

  // We do not retain entries that would damage a Y.Doc, so that new devices ignore them too.
  storedCopy.dropHarmful()

  return listRemainingEntries(storedCopy)
    .filter(({ source }) => isDeparting(source.signer))
    .slice(0, RETAINED_ENTRIES_MAX)
    .map(({ source }) => source.hash)
}

/** Returns the log entries that `dropHarmful` has not dropped. */
function listRemainingEntries(storedCopy: StoredCopy): readonly LogRow[] {
  // The application's server may have a copy without any content, in which it cannot recognise
  // harmful entries. It retains them all, and each device detects the harmful ones by itself.
  if (storedCopy.isRosterOnly) {
    return storedCopy.rows
  }

  // A dropped entry keeps its row, but its update is empty.
  return storedCopy.rows.filter(({ update }) => update.length > 0)
}
