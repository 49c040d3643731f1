// Reads the two encrypted parts with which a *first* message starts a session, for decryption.ts.
// The *address* is encrypted to our signed prekey, and names the session and the one-time prekey.
// The *introduction* names the sender. *Prekeys* are the keys that we publish so that others can
// start a session while we are offline.

import * as t from '../../core/base/codec.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import type { MailDrop } from './drops.ts'
import {
  ADDRESS,
  ADDRESS_OFFSET,
  bodyOffset,
  INTRODUCTION,
  INTRODUCTION_OFFSET,
  PREAMBLE_BYTES,
} from './envelope.ts'
import { isZero } from './layout.ts'
import {
  canRemember,
  deriveKeyPair,
  findOneTime,
  type Prekeys,
  type SignedPrekey,
} from './prekeys.ts'
import {
  type AcceptedSession,
  acceptSession,
  deriveAddressKey,
  deriveIntroductionKey,
  introductionPsk,
} from './session-start.ts'

type Address = t.Infer<typeof ADDRESS>

export interface PrekeyMatch {
  readonly signed: SignedPrekey
  readonly signedPublicKey: Uint8Array
  /** The secret that the envelope encapsulates to the signed prekey. */
  readonly sharedSecret: Uint8Array
  readonly address: Address
}

/**
 * Finds the signed prekey by trial decryption, newest first. The envelope does not name the prekey,
 * because observers could then recognise the envelope as a first message.
 */
export async function findPrekey(
  suite: Suite,
  ownId: Uint8Array,
  prekeys: Prekeys,
  envelope: Uint8Array,
): Promise<PrekeyMatch | undefined> {
  for (const signed of prekeys.signed) {
    const pair = await deriveKeyPair(suite, signed)
    const sharedSecret = await pair.decapsulate(envelope.slice(PREAMBLE_BYTES, ADDRESS_OFFSET))
    if (sharedSecret === undefined) {
      continue
    }

    const { key, nonce } = await deriveAddressKey(suite, sharedSecret, ownId)
    const sealed = envelope.slice(ADDRESS_OFFSET, INTRODUCTION_OFFSET)
    const bytes = await key.open(nonce, envelope.slice(0, ADDRESS_OFFSET), sealed)
    const address = bytes && t.tryDecode(ADDRESS, bytes)
    if (address !== undefined) {
      return { signed, signedPublicKey: pair.publicKey, sharedSecret, address }
    }
  }

  return undefined
}

/** Decrypts and verifies the introduction. Resolves to the new session, or to a reason to drop. */
export async function openIntroduction(
  suite: Suite,
  ownId: Uint8Array,
  prekeys: Prekeys,
  { signed, signedPublicKey, sharedSecret, address }: PrekeyMatch,
  envelope: Uint8Array,
  nowMs: number,
): Promise<AcceptedSession | MailDrop> {
  const { oneTimeId, ciphertext, session: sessionId } = address
  const usesOneTimePrekey = !isZero(oneTimeId)

  // Without a one-time prekey to use up, only a list of past sessions stops a replay.
  if (!usesOneTimePrekey && !canRemember(prekeys)) {
    return 'too-much-held'
  }

  const oneTime = usesOneTimePrekey ? findOneTime(prekeys, oneTimeId) : undefined
  if (usesOneTimePrekey && oneTime === undefined) {
    return 'prekey-used'
  }

  // `sharedSecret` is new for each envelope, whereas this secret is the basis of the whole session.
  // The introduction's key depends on both.
  const oneTimePair = oneTime && (await suite.kem.keyPair(oneTime.seed))
  const recipientPair = oneTimePair ?? (await deriveKeyPair(suite, signed))
  const sessionSecret = await recipientPair.decapsulate(ciphertext)
  if (sessionSecret === undefined) {
    return 'not-a-key'
  }

  const psk = { id: oneTimeId, key: await introductionPsk(suite, sessionSecret) }
  const { key, nonce } = await deriveIntroductionKey(suite, sharedSecret, ownId, psk)
  const end = bodyOffset('first', envelope.length)
  const sealed = envelope.slice(INTRODUCTION_OFFSET, end)
  const bytes = await key.open(nonce, envelope.slice(0, INTRODUCTION_OFFSET), sealed)
  const introduction = bytes && t.tryDecode(INTRODUCTION, bytes)

  const to = {
    recipient: ownId,
    signedPrekey: signedPublicKey,
    oneTimeKey: oneTimePair?.publicKey,
    oneTimeId,
    ciphertext,
  }

  const accepted =
    introduction &&
    (await acceptSession(suite, to, sessionId.slice(), sessionSecret, introduction, nowMs))

  sessionSecret.fill(0)
  psk.key.fill(0)

  return accepted ?? 'unopened'
}
