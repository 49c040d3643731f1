// Writes the envelope of a message, once seal.ts has chosen the session and advanced its ratchet.
// A *first* message carries the *introduction* that starts the session, and every other message is
// a *later* one. decryption.ts reads both.
//
//   first  version ‖ salt ‖ lookup tag ‖ KEM ciphertext ‖ address ‖ introduction ‖ body
//   later  version ‖ salt ‖ lookup tag ‖ decoy          ‖ ratchet header         ‖ body

import { concat } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import {
  ADDRESS,
  appendPart,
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
import { deriveAddressKey, deriveIntroductionKey } from './first-message-keys.ts'
import { SEAL_BODY, SEAL_HEADER } from './labels.ts'
import { computeTag, type SendingStep } from './ratchet.ts'
import type { PendingIntroduction } from './session.ts'
import { encapsulateTo } from './session-start.ts'

/** Encrypts a message together with our introduction, for a peer that has not replied yet. */
export async function sealFirst(
  suite: Suite,
  recipient: Uint8Array,
  introduction: PendingIntroduction,
  { session, messageKey, number }: SendingStep,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const { oneTimeId, sessionCiphertext, psk, signedIntroduction, signedPrekey } = introduction

  // In a later message, the lookup tag identifies the session. A first message has a random one, so
  // that it looks the same.
  const salt = suite.random(SALT_BYTES)
  let envelope = writePreamble({ salt, lookupTag: suite.random(LOOKUP_TAG_BYTES) })

  // Each envelope carries a new secret to the recipient's published key, for the next two parts.
  const { ciphertext, sharedSecret: envelopeSecret } = await encapsulateTo(suite, signedPrekey)
  envelope = concat([envelope, ciphertext])

  // The address tells the recipient which session and one-time prekey to use.
  const address = { oneTimeId, sessionCiphertext, sessionId: session.id, number }
  const addressKey = await deriveAddressKey(suite, envelopeSecret, recipient)
  envelope = await appendPart(addressKey, envelope, t.encode(ADDRESS, address))

  const sessionPsk = { id: oneTimeId, key: psk }
  const introductionKey = await deriveIntroductionKey(suite, envelopeSecret, recipient, sessionPsk)
  envelopeSecret.fill(0)
  envelope = await appendPart(introductionKey, envelope, signedIntroduction)

  const bodyKey = await deriveSaltedKey(suite, messageKey, SEAL_BODY, salt)
  return sealBody(bodyKey, envelope, content, size)
}

/**
 * Encrypts a message together with the header that advances the peer's ratchet.
 * `recordCreatedAtMs` is when we began to store sessions with this peer.
 */
export async function sealLater(
  suite: Suite,
  recordCreatedAtMs: number,
  { session, messageKey, number }: SendingStep,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const { headerKeys, turnCiphertext, ratchetKey, previousTurnLength } = session.phase
  if (headerKeys === undefined) {
    throw new TypeError('a later message needs header keys, which the first turn does not have')
  }

  const salt = suite.random(SALT_BYTES)
  const lookupTag = await computeTag(suite.hash, headerKeys.tagKey, salt)
  let envelope = writePreamble({ salt, lookupTag })

  // A first message has a KEM ciphertext at this offset. If this envelope is large enough to be
  // mistaken for one, it gets a decoy there. All KEM ciphertexts look alike, so any key will do.
  if (hasKemCiphertext(size)) {
    const decoy = await encapsulateTo(suite, ratchetKey)
    envelope = concat([envelope, decoy.ciphertext])
  }

  const header = { turnCiphertext, ratchetKey, recordCreatedAtMs, number, previousTurnLength }
  const headerKey = await deriveSaltedKey(suite, headerKeys.encryptionKey, SEAL_HEADER, salt)
  envelope = await appendPart(headerKey, envelope, t.encode(HEADER, header, HEADER_BYTES))

  const bodyKey = await deriveSaltedKey(suite, messageKey, SEAL_BODY, salt)
  return sealBody(bodyKey, envelope, content, size)
}
