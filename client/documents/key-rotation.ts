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
  const validEditHashes = listEditsToKeep(rotation, stayingSlots)

  const readAndWriteKeys = suite.random(2 * SIZES.aeadKey)
  const newKeys = await EpochKeys.from(suite, readAndWriteKeys, { isWriter: true })

  // Whoever has the new keys can decrypt the old read key, and so read the earlier edits.
  const previousKey = await newKeys.seal('previous key', oldKeys.readKey)
  const rosterHash = roster.hashAt(roster.version)
  const envelopes = await Promise.all(
    stayingSlots.map((slot) => newKeys.envelopeFor(slot, rosterHash)),
  )
  const envelopesHash = await suite.hash.sha256(concat(envelopes))

  const body = new Writer().u16(endingSlots.length)
  for (const { number } of endingSlots) {
    body.u16(number)
  }

  body.u16(validEditHashes.length).bytes(concat(validEditHashes))
  body.bytes(previousKey).bytes(envelopesHash)

  return { body: body.done(), envelopes }
}

/**
 * Expired invitations end too. And an admin knows the keys of the invitations that it created, so
 * those end with that admin.
 */
function findStayingSlots({ roster, slotsToRemove, nowMs }: Rotation): RosterSlot[] {
  const isKept = (slot: RosterSlot) => !slotsToRemove.includes(slot)
  const memberNumbers = roster.members.filter(isKept).map(({ number }) => number)

  return roster.active.filter(isKept).filter(({ invitation }) => {
    if (invitation === undefined) {
      return true
    }

    return memberNumbers.includes(invitation.by) && nowMs < invitationExpiresAtMs(invitation)
  })
}

/**
 * A removal invalidates all log entries of the departing members, except those whose hashes it
 * lists. This returns that list.
 */
function listEditsToKeep(
  { roster, storedCopy }: Rotation,
  stayingSlots: readonly RosterSlot[],
): Uint8Array[] {
  // An earlier rotation has already listed the entries of the members that had left by then.
  const stayingNumbers = stayingSlots.map(({ number }) => number)
  const isDeparting = (signer: number) =>
    !stayingNumbers.includes(signer) && !roster.isRotatedOut(signer)

  return purgeAndListHarmless(storedCopy)
    .filter(({ source }) => isDeparting(source.signer))
    .slice(0, RETAINED_ENTRIES_MAX)
    .map(({ source }) => source.hash)
}

/** We leave out the entries that would damage a Y.Doc, so that new devices ignore them too. */
function purgeAndListHarmless(storedCopy: StoredCopy): StoredCopy['rows'] {
  // This keeps the row of a harmful entry, but empties its update.
  storedCopy.dropHarmful()

  // The application's server may have all entries without their content. It then lists them all,
  // and each device detects the harmful ones.
  return storedCopy.rows.filter(({ update }) => update.length > 0 || storedCopy.isRosterOnly)
}
