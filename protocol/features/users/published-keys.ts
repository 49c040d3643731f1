// The public keys that a user's identity publishes in the edge's user directory.

import { utf8 } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { SIZES } from '../../core/crypto/suite.ts'

/** The context in which an identity signs its sealing key. */
export const SEALING_KEY_CONTEXT = utf8('waypost/1 user sealing key')

/**
 * An identity's public keys, and its signature over the sealing key. Clients verify them, and the
 * edge only stores them.
 */
export const PUBLISHED_KEYS = t.record({
  signingKey: t.bytes(SIZES.signaturePublicKey),
  sealingKey: t.bytes(SIZES.kemPublicKey),
  signature: t.bytes(SIZES.signature),
})

/** The length of `PUBLISHED_KEYS` in base64url. */
export const KEYS_LENGTH = Math.ceil(
  ((SIZES.signaturePublicKey + SIZES.kemPublicKey + SIZES.signature) * 4) / 3,
)
