// Encrypts the updates that peers send each other. Each change of a document's keys starts a new
// *epoch*, and a message names the epoch whose keys it uses.
//
// Normally the list of members says whether a peer may write. But in a room's document, all users
// with the same role share one member, called a *group*. There, the encryption itself has to prove
// that the sender has the write key, as it does for the live edits that the edge relays.

import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { EpochKeys } from '../../protocol/documents/crypto/keys.ts'
import type { Membership } from './membership.ts'
import type { SealedMessage } from './peer-messages.ts'

/**
 * Returns the keys for a message of this epoch. In a room's document only the current keys are
 * accepted, because knowing them is the only proof that the sender still has access.
 */
export function findKeys(membership: Membership, epoch: number): EpochKeys | undefined {
  return membership.group === undefined ? membership.epochs[epoch] : membership.keys
}

export async function sealUpdate(
  { group, hasReaders }: Membership,
  keys: EpochKeys,
  update: Uint8Array,
): Promise<Uint8Array> {
  if (group === undefined) {
    return keys.seal('peer', update)
  }

  // A reader has no write key, so it can send no update.
  if (group.role !== 'write') {
    return NO_BYTES
  }

  // Writers check a MAC, but readers lack its key and need a signature.
  const needsSignature = hasReaders
  return keys.sealLive(update, needsSignature)
}

/** Resolves to undefined if we lack the keys, or the message is forged. */
export async function openUpdate(
  membership: Membership,
  { epoch, sealed }: SealedMessage,
): Promise<Uint8Array | undefined> {
  const keys = findKeys(membership, epoch)
  return membership.group === undefined ? keys?.open('peer', sealed) : keys?.openLive(sealed)
}
