// Writes the envelope of a message, once session-record.ts has chosen the session and advanced its
// ratchet. A *first* message carries the *introduction* that starts the session, and every other
// message is a *later* one. envelope.ts has both layouts, and decryption.ts reads them.

import { concat } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import {
  ADDRESS,
  deriveSaltedKey,
  type EnvelopeSize,
  HEADER,
  HEADER_BYTES,
  hasKemCiphertext,
  LOOKUP_TAG_BYTES,
  SALT_BYTES,
  sealBody,
  writePreamble,
} from './envelope.ts'
import { SEAL_BODY, SEAL_HEADER } from './labels.ts'
import { computeTag, type SendingStep } from './ratchet.ts'
import type { PendingIntroduction } from './session.ts'
import { deriveAddressKey, deriveIntroductionKey, encapsulateTo } from './session-start.ts'

/** Encrypts a message together with our introduction, for a peer that has not replied yet. */
export async function sealFirst(
  suite: Suite,
  recipient: Uint8Array,
  introduction: PendingIntroduction,
  { session, messageKey, number }: SendingStep,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const { oneTimeId, ciphertext, psk, plaintext, signedPrekey } = introduction

  // The envelope starts with unencrypted fields. In a later message, the tag identifies the
  // session. A first message has a random one, so that it looks the same.
  const salt = suite.random(SALT_BYTES)
  const preamble = writePreamble({ salt, tag: suite.random(LOOKUP_TAG_BYTES) })
  const { ciphertext: encapsulation, sharedSecret } = await encapsulateTo(suite, signedPrekey)
  const prefix = concat([preamble, encapsulation])

  // Each of the next steps appends one encrypted part, and authenticates everything before it. The
  // *address* tells the recipient which session and one-time prekey to use.
  const addressKey = await deriveAddressKey(suite, sharedSecret, recipient)
  const address = t.encode(ADDRESS, { oneTimeId, ciphertext, session: session.id, number })
  const sealedAddress = await addressKey.key.seal(addressKey.nonce, prefix, address)
  const withAddress = concat([prefix, sealedAddress])

  const introductionKey = await deriveIntroductionKey(suite, sharedSecret, recipient, {
    id: oneTimeId,
    key: psk,
  })
  sharedSecret.fill(0)
  const sealedIntroduction = await introductionKey.key.seal(
    introductionKey.nonce,
    withAddress,
    plaintext,
  )
  const withIntroduction = concat([withAddress, sealedIntroduction])

  const bodyKey = await deriveSaltedKey(suite, messageKey, SEAL_BODY, salt)
  return sealBody(bodyKey, withIntroduction, content, size)
}

/** Encrypts a message together with the header that advances the peer's ratchet. */
export async function sealLater(
  suite: Suite,
  createdAtMs: number,
  { sending, messageKey, number }: SendingStep,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const { headerKeys, ciphertext, ratchetKey, previousTurnLength } = sending
  if (headerKeys === undefined) {
    throw new TypeError('the session has neither header keys nor an introduction')
  }

  const salt = suite.random(SALT_BYTES)
  const preamble = writePreamble({
    salt,
    tag: await computeTag(suite.hash, headerKeys.tagKey, salt),
  })

  // A first message has a KEM ciphertext at this offset. If this envelope is large enough to be
  // mistaken for one, it gets a decoy there. All KEM ciphertexts look alike, so any key will do.
  const decoy = hasKemCiphertext(size) ? await encapsulateTo(suite, ratchetKey) : undefined
  const prefix = decoy === undefined ? preamble : concat([preamble, decoy.ciphertext])

  const fields = { ciphertext, ratchetKey, createdAtMs, number, previousTurnLength }
  const header = t.encode(HEADER, fields, HEADER_BYTES)
  const { key, nonce } = await deriveSaltedKey(suite, headerKeys.encryptionKey, SEAL_HEADER, salt)
  const withHeader = concat([prefix, await key.seal(nonce, prefix, header)])

  const bodyKey = await deriveSaltedKey(suite, messageKey, SEAL_BODY, salt)
  return sealBody(bodyKey, withHeader, content, size)
}
