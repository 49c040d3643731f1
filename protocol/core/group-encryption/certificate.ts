// Certifies the temporary Ed25519 key with which a connection signs its presence. As in topics, the
// identity's ML-DSA key signs that key once, so that each update needs a signature of only 64
// bytes. README.md has the layout.

import { concat, utf8 } from '../base/bytes.ts'
import { SIZES, type SigningKey } from '../crypto/suite.ts'
import { isKeyOf } from '../identity/keys.ts'
import { parsePeerId } from '../identity/peer-id-codec.ts'
import { PRESENCE_CERTIFICATE } from '../wire/frame-registry.ts'
import type { RoomContext } from './sender.ts'

const CONTEXT = utf8('waypost/1 presence key')
/** The identity's key follows the type byte and the Ed25519 public key. */
const IDENTITY_KEY_AT = 1 + 32
const SIGNATURE_AT = IDENTITY_KEY_AT + SIZES.signaturePublicKey

type Author = Readonly<Record<'id' | 'connectionId', string>>

/** Names an endpoint in its certificate, and in the associated data of its presence. */
export const addressOf = ({ id, connectionId }: Author) => utf8(`${id} ${connectionId}`)

/** Generates a key and its certificate. */
export async function createSigner(
  { suite, ed25519 }: RoomContext,
  self: Author & { key: SigningKey },
) {
  const key = await ed25519.signingKey(suite.random(SIZES.signatureSeed))
  const signature = await self.key.sign(CONTEXT, concat([key.publicKey, addressOf(self)]))
  const type = Uint8Array.of(PRESENCE_CERTIFICATE)
  return { key, certificate: concat([type, key.publicKey, self.key.publicKey, signature]) }
}

/**
 * Resolves to the Ed25519 public key if the author has certified it for its connection, and to
 * undefined otherwise.
 */
export async function certifiedKey({ suite }: RoomContext, author: Author, bytes: Uint8Array) {
  const [key, owner] = [bytes.slice(1, IDENTITY_KEY_AT), bytes.slice(IDENTITY_KEY_AT, SIGNATURE_AT)]
  const claim = concat([key, addressOf(author)])
  const isValid =
    (await isKeyOf(suite.hash, parsePeerId(author.id), owner)) &&
    (await suite.signatures.verify(owner, CONTEXT, claim, bytes.slice(SIGNATURE_AT)))
  return isValid ? key : undefined
}
