// Starts an encrypted session: the sender calls `initiateSession`, and the recipient
// `acceptSession`.
//
// The sender encapsulates a session secret to one of the recipient's prekeys, and both sides start
// their ratchets from it. In its introduction, the sender signs the transcript. That includes the
// recipient and its prekeys, so an introduction cannot be forwarded to anyone else. It includes no
// message content.

import { equalBytes } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import { SIZES, type Suite } from '../../core/crypto/suite.ts'
import { derivePeerId, type Signer } from '../../core/identity/keys.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_INTRODUCTION_REPEAT_MS, MAIL_LATE_ARRIVAL_MS } from '../limits.ts'
import { DROP, type DropReason } from './drops.ts'
import { INTRODUCTION, introductionPsk } from './envelope.ts'
import { SIGN_FIRST, TRANSCRIPT } from './labels.ts'
import { ONE_TIME_ID_BYTES, SESSION_ID_BYTES, toHour, u32, u48 } from './layout.ts'
import type { Bundle } from './prekey-publication.ts'
import { deriveFirstTurnKeys, recipientRatchet, senderRatchet } from './ratchet.ts'
import { clampCreationTime, type PendingIntroduction, type Session } from './session.ts'

/** This client's identity, and the mailbox to which replies should go. */
export interface Sender {
  readonly identity: Signer
  /** The 32 bytes of our mailbox's id. */
  readonly mailbox: Uint8Array
}

type Introduction = t.Infer<typeof INTRODUCTION>

/** The recipient, and how the session secret has reached it. Both sides know these values. */
export interface RecipientKeys {
  readonly recipient: Uint8Array
  readonly signedPrekey: Uint8Array
  /** Undefined if no one-time prekey is used. Its id is then all zeros. */
  readonly oneTimeKey: Uint8Array | undefined
  readonly oneTimeId: Uint8Array
  /** Encapsulates the session secret to the one-time prekey, or else to the signed prekey. */
  readonly sessionCiphertext: Uint8Array
}

const NO_KEY = new Uint8Array(SIZES.kemPublicKey)

function hashTranscript(
  { hash }: Suite,
  recipientKeys: RecipientKeys,
  sender: Uint8Array,
  introduction: Omit<Introduction, 'publicKey' | 'signature'>,
): Promise<Uint8Array> {
  const { recipient, signedPrekey, oneTimeKey, oneTimeId, sessionCiphertext } = recipientKeys
  const { signedAtHour, recordCreatedAtMs, mailbox, ratchetKey } = introduction

  const ofRecipient = [recipient, signedPrekey, oneTimeKey ?? NO_KEY, oneTimeId, sessionCiphertext]
  const ofSender = [sender, u32(signedAtHour), u48(recordCreatedAtMs), mailbox, ratchetKey]
  return hash.sha256(TRANSCRIPT, ...ofRecipient, ...ofSender)
}

/**
 * Begins a session from the peer's prekeys. `recordCreatedAtMs` is when we first stored sessions
 * for this peer. A later time shows the peer that we have lost the earlier ones.
 */
export async function initiateSession(
  suite: Suite,
  { identity, mailbox }: Sender,
  bundle: Bundle,
  recordCreatedAtMs: number,
  nowMs: number,
): Promise<Session> {
  const prekey = bundle.oneTime?.publicKey ?? bundle.signedPrekey
  const { ciphertext, sharedSecret: sessionSecret } = await encapsulateTo(suite, prekey)
  const recipientKeys: RecipientKeys = {
    recipient: bundle.owner,
    signedPrekey: bundle.signedPrekey,
    oneTimeKey: bundle.oneTime?.publicKey,
    oneTimeId: bundle.oneTime?.id ?? new Uint8Array(ONE_TIME_ID_BYTES),
    sessionCiphertext: ciphertext,
  }

  // The peer will encapsulate its reply to this key, so the signature covers it too.
  const ratchetSeed = suite.random(SIZES.kemSeed)
  const { publicKey: ratchetKey } = await suite.kem.keyPair(ratchetSeed)

  const unsigned = { signedAtHour: toHour(nowMs), recordCreatedAtMs, mailbox, ratchetKey }
  const transcript = await hashTranscript(suite, recipientKeys, identity.id, unsigned)
  const signature = await identity.key.sign(SIGN_FIRST, transcript)
  const signed = { ...unsigned, publicKey: identity.key.publicKey, signature }

  // We store this, to repeat it in every message until the peer replies. None of it reveals the
  // session secret: only the peer can open the ciphertext, and the pre-shared key is derived one
  // way. So whoever steals our storage cannot derive the keys of the messages that we have sent.
  const introduction: PendingIntroduction = {
    signedPrekey: recipientKeys.signedPrekey,
    oneTimeId: recipientKeys.oneTimeId,
    sessionCiphertext: ciphertext,
    psk: await introductionPsk(suite, sessionSecret),
    signedIntroduction: t.encode(INTRODUCTION, signed),
    untilMs: nowMs + MAIL_INTRODUCTION_REPEAT_MS,
  }

  const firstKeys = await deriveFirstTurnKeys(suite.hash, sessionSecret, transcript)
  sessionSecret.fill(0)

  return {
    id: transcript.slice(0, SESSION_ID_BYTES),
    // We used the prekeys from the device's own mailbox, so only that device can reply.
    isDeviceVerified: true,
    peerRecordCreatedAtMs: undefined,
    ...(await senderRatchet(suite.hash, firstKeys, { introduction, ratchetKey, ratchetSeed })),
  }
}

export async function encapsulateTo(suite: Suite, publicKey: Uint8Array) {
  const encapsulation = await suite.kem.encapsulate(publicKey)
  if (encapsulation === undefined) {
    throw new TypeError('invalid prekey: readBundle should have rejected it')
  }

  return encapsulation
}

/** What the recipient has decrypted from a first message. None of it is verified yet. */
interface SessionOffer {
  readonly sessionId: Uint8Array
  readonly sessionSecret: Uint8Array
  readonly introduction: Introduction
}

export interface AcceptedSession {
  readonly from: Uint8Array
  readonly mailbox: Uint8Array
  readonly session: Session
}

/**
 * Verifies the peer's introduction. Resolves to the new session, or to the reason for dropping the
 * message. The cheap checks run before the signature check.
 */
export async function acceptSession(
  suite: Suite,
  recipientKeys: RecipientKeys,
  { sessionId, sessionSecret, introduction }: SessionOffer,
  nowMs: number,
): Promise<AcceptedSession | DropReason> {
  const from = await derivePeerId(suite.hash, introduction.publicKey)

  // We reject an introduction that is too old, but accept one with a timestamp in the future. The
  // sender's clock is probably just wrong, and it has already been told that the message was
  // stored.
  const oldestAcceptedMs =
    nowMs - MAIL_INTRODUCTION_REPEAT_MS - MAIL_LATE_ARRIVAL_MS - MAIL_CLOCK_SKEW_MS
  if (introduction.signedAtHour * HOUR_MS < oldestAcceptedMs) {
    return DROP.introductionTooOld
  }

  const transcript = await hashTranscript(suite, recipientKeys, from, introduction)
  if (!equalBytes(transcript.subarray(0, SESSION_ID_BYTES), sessionId)) {
    return DROP.misaddressed
  }

  const { publicKey, signature, ratchetKey } = introduction
  if (!(await suite.signatures.verify(publicKey, SIGN_FIRST, transcript, signature))) {
    return DROP.badSignature
  }

  // Our reply will encapsulate to this key, so an invalid one must be rejected now.
  if ((await suite.kem.encapsulate(ratchetKey)) === undefined) {
    return DROP.invalidKeyOrCiphertext
  }

  // We copy the bytes that we keep, because a view would retain the whole decrypted buffer.
  const firstKeys = await deriveFirstTurnKeys(suite.hash, sessionSecret, transcript)
  const session: Session = {
    id: sessionId.slice(),
    // The signature proves the sender's identity, but not which of its devices has sent this.
    isDeviceVerified: false,
    peerRecordCreatedAtMs: clampCreationTime(introduction.recordCreatedAtMs, nowMs),
    ...recipientRatchet(firstKeys, ratchetKey.slice()),
  }

  return { from, mailbox: introduction.mailbox.slice(), session }
}
