// Reads the parts with which a first message starts a session, for decryption.ts. They are
// encrypted to our *prekeys*, the keys that we publish so that we get mail while we are offline.
//
//   preamble ‖ KEM ciphertext ‖ address ‖ introduction ‖ body
//
// 1. Our signed prekey opens the KEM ciphertext, which gives the envelope secret.
// 2. The envelope secret decrypts the *address*, which names the session and a one-time prekey.
// 3. That prekey opens a second ciphertext inside the address, which gives the session secret.
// 4. Both secrets together decrypt the *introduction*, in which the sender proves who it is.

import * as t from '../../core/base/codec.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import { DROP, type DropReason } from './drops.ts'
import {
  ADDRESS,
  ADDRESS_OFFSET,
  bodyOffset,
  INTRODUCTION,
  INTRODUCTION_OFFSET,
  openPart,
  PREAMBLE_BYTES,
} from './envelope.ts'
import { deriveAddressKey, deriveIntroductionKey, introductionPsk } from './first-message-keys.ts'
import { isZero } from './layout.ts'
import { deriveKeyPair, findOneTime } from './prekeys.ts'
import { needsOneTimePrekey } from './replay-list.ts'
import { type AcceptedSession, acceptSession } from './session-start.ts'
import type { Prekeys, SignedPrekey } from './stored-prekeys.ts'

/** The result of steps 1 and 2. */
export interface PrekeyMatch {
  readonly signedPrekey: SignedPrekey
  readonly signedPublicKey: Uint8Array
  readonly envelopeSecret: Uint8Array
  readonly address: t.Infer<typeof ADDRESS>
}

/**
 * Steps 1 and 2: finds the signed prekey by trial decryption, newest first. The envelope does not
 * name the prekey, because observers could then recognise the envelope as a first message.
 */
export async function findPrekey(
  suite: Suite,
  ownId: Uint8Array,
  prekeys: Prekeys,
  envelope: Uint8Array,
): Promise<PrekeyMatch | undefined> {
  const kemCiphertext = envelope.slice(PREAMBLE_BYTES, ADDRESS_OFFSET)

  for (const signedPrekey of prekeys.signed) {
    const keyPair = await deriveKeyPair(suite, signedPrekey)
    const envelopeSecret = await keyPair.decapsulate(kemCiphertext)
    if (envelopeSecret === undefined) {
      continue
    }

    const addressKey = await deriveAddressKey(suite, envelopeSecret, ownId)
    const bytes = await openPart(addressKey, envelope, ADDRESS_OFFSET, INTRODUCTION_OFFSET)
    const address = bytes && t.tryDecode(ADDRESS, bytes)
    if (address !== undefined) {
      return { signedPrekey, signedPublicKey: keyPair.publicKey, envelopeSecret, address }
    }
  }

  return undefined
}

/** Steps 3 and 4. Resolves to the new session, or to the reason for dropping the envelope. */
export async function openIntroduction(
  suite: Suite,
  ownId: Uint8Array,
  prekeys: Prekeys,
  { signedPrekey, signedPublicKey, envelopeSecret, address }: PrekeyMatch,
  envelope: Uint8Array,
  nowMs: number,
): Promise<AcceptedSession | DropReason> {
  const { oneTimeId, sessionCiphertext, sessionId } = address
  const usesOneTimePrekey = !isZero(oneTimeId)

  // Without a one-time prekey to use up, only a list of past sessions stops a replay.
  if (!usesOneTimePrekey && needsOneTimePrekey(prekeys, signedPrekey)) {
    return DROP.replayListFull
  }

  const oneTimePrekey = usesOneTimePrekey ? findOneTime(prekeys, oneTimeId) : undefined
  if (usesOneTimePrekey && oneTimePrekey === undefined) {
    return DROP.prekeyUsed
  }

  // A sender that got no one-time prekey has used the signed prekey for this secret too.
  const oneTimePair = oneTimePrekey && (await suite.kem.keyPair(oneTimePrekey.seed))
  const keyPair = oneTimePair ?? (await deriveKeyPair(suite, signedPrekey))
  const sessionSecret = await keyPair.decapsulate(sessionCiphertext)
  if (sessionSecret === undefined) {
    return DROP.invalidKeyOrCiphertext
  }

  // The session secret enters the introduction's key as a pre-shared key.
  const psk = { id: oneTimeId, key: await introductionPsk(suite, sessionSecret) }

  try {
    const introductionKey = await deriveIntroductionKey(suite, envelopeSecret, ownId, psk)
    const introductionEnd = bodyOffset('first', envelope.length)
    const bytes = await openPart(introductionKey, envelope, INTRODUCTION_OFFSET, introductionEnd)
    const introduction = bytes && t.tryDecode(INTRODUCTION, bytes)
    if (introduction === undefined) {
      return DROP.undecryptable
    }

    const ownKeys = {
      recipient: ownId,
      signedPrekey: signedPublicKey,
      oneTimeKey: oneTimePair?.publicKey,
      oneTimeId,
      sessionCiphertext,
    }
    return await acceptSession(suite, ownKeys, { sessionId, sessionSecret, introduction }, nowMs)
  } finally {
    sessionSecret.fill(0)
    psk.key.fill(0)
  }
}
