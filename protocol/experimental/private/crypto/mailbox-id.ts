// The ids of private mailboxes and of the envelopes stored in them.

import { utf8 } from '../../../core/base/formats/bytes.ts'
import { toBase64url } from '../../../core/base/formats/encoding.ts'
import type { Hash } from '../../../core/crypto/suite.ts'
import { type PeerId, peerIdText } from '../../../core/identity/peer-id.ts'

const LABEL = utf8('waypost/1 private mailbox')

/**
 * Derives the id of a user's mailbox for private messages. The user presents the salt to the edge
 * and to its delivery hop. Both have authenticated the user, so no other peer can claim the
 * mailbox.
 */
export async function privateMailboxId(
  hash: Hash,
  owner: Uint8Array,
  salt: Uint8Array,
): Promise<PeerId> {
  return peerIdText(await hash.sha256(LABEL, owner, salt))
}

/**
 * Derives the id under which the edge confirms that it has stored an envelope. It depends on the
 * mailbox, so a hop cannot fake a delivery by putting the envelope into a different mailbox.
 */
export async function confirmationId(
  hash: Hash,
  mailbox: string,
  envelopeId: Uint8Array,
): Promise<string> {
  const digest = await hash.sha256(utf8(mailbox), envelopeId)
  return toBase64url(digest.subarray(0, envelopeId.length))
}
