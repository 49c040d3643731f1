// Verifies the Ed25519 signatures that a peer makes with `signCompact`. They need only the preimage
// of the peer's id, and not its whole public key. See crypto/identity-keys.ts for the format.

import { equalBytes } from '../base/formats/bytes.ts'
import { compactSignedBytes, KEY_HEADER_BYTES } from '../crypto/identity-keys.ts'
import { SIZES, type Suite } from '../crypto/suite.ts'
import { peerIdOfPreimage } from './keys.ts'

export interface CompactVerifier {
  /** Resolves to false, and never rejects, if the key or the signature is malformed. */
  verify(context: Uint8Array, message: Uint8Array, signature: Uint8Array): Promise<boolean>
}

/**
 * Resolves to undefined unless the preimage belongs to the id. Reuse the verifier for all of a
 * peer's signatures, because it imports the key only once.
 */
export async function compactVerifier(
  { hash, ed25519 }: Pick<Suite, 'hash' | 'ed25519'>,
  id: Uint8Array,
  preimage: Uint8Array,
): Promise<CompactVerifier | undefined> {
  if (preimage.length !== SIZES.idPreimage) {
    return undefined
  }

  // A view would keep the whole frame in memory.
  const preimageCopy = Uint8Array.from(preimage)
  const claimedId = await peerIdOfPreimage(hash, preimageCopy)
  if (!equalBytes(claimedId, id)) {
    return undefined
  }

  // The Ed25519 key follows the byte that holds the kind of identity.
  const publicKey = preimageCopy.slice(1, KEY_HEADER_BYTES)
  return {
    async verify(context, message, signature) {
      if (signature.length !== SIZES.compactSignature) {
        return false
      }

      const signed = compactSignedBytes(preimageCopy, context, message)
      return ed25519.verify(publicKey, signature, signed).catch(() => false)
    },
  }
}
