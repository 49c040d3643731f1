// Derives the keys for the two parts with which a first message starts a session. The *address*
// names the session, and the *introduction* proves who the sender is.
//
// Two secrets are involved, which are encapsulated to the keys that the recipient has published:
//
//   envelope secret   new for each envelope, and encapsulated to the signed prekey
//   session secret    one per session, and encapsulated to a one-time prekey if there is one
//
// The address needs only the first, and the introduction needs both.

import { concat } from '../../core/base/bytes.ts'
import { type Psk, schedule } from '../../core/crypto/hpke.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import type { SealingKey } from './envelope.ts'
import { BOX_ADDRESS, BOX_INTRODUCTION, INTRODUCTION_PSK } from './labels.ts'
import { expand } from './layout.ts'

/** The address is small, so the recipient can cheaply try each of its signed prekeys on it. */
export function deriveAddressKey(
  suite: Suite,
  envelopeSecret: Uint8Array,
  recipient: Uint8Array,
): Promise<SealingKey> {
  return schedule(suite, envelopeSecret, { info: concat([BOX_ADDRESS, recipient]) })
}

/**
 * Derives the pre-shared key (PSK) through which the session secret enters the introduction's key.
 * The sender can store the PSK, because it does not reveal that secret.
 */
export function introductionPsk({ hash }: Suite, sessionSecret: Uint8Array): Promise<Uint8Array> {
  return expand(hash, sessionSecret, INTRODUCTION_PSK, [])
}

export function deriveIntroductionKey(
  suite: Suite,
  envelopeSecret: Uint8Array,
  recipient: Uint8Array,
  psk: Psk,
): Promise<SealingKey> {
  return schedule(suite, envelopeSecret, { info: concat([BOX_INTRODUCTION, recipient]), psk })
}
