// Starts an encrypted session: the sender calls `initiateSession`, and the recipient
// `acceptSession`. The recipient may be offline, so it has published *prekeys* in advance: a signed
// prekey that all senders share, and one-time prekeys that are each used once.
//
// The sender's *introduction* proves its identity, and is encrypted to those prekeys. Its signature
// covers the recipient and those prekeys, so it cannot be forwarded to anyone else. The signature
// does not cover the message content.
//
// The session's secret is encapsulated to the one-time prekey, or to the signed prekey if there is
// none. The sender repeats its introduction in every message until it gets a reply, so it has to
// store it. It stores only the ciphertext, which it cannot decapsulate itself. An attacker who
// steals its storage therefore cannot derive the keys of the messages that it has sent.
//
// A *turn* is a run of messages that one side sends before it gets a reply. The first is turn 0.
// The *transcript* is a hash of all that both sides must agree on, and is what the sender signs.

import { concat, equalBytes } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import { type Psk, schedule } from '../../core/crypto/hpke.ts'
import { SIZES, type Suite } from '../../core/crypto/suite.ts'
import { derivePeerId, type Identity } from '../../core/identity/keys.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_LATE_MS, MAIL_REPEAT_MS } from '../limits.ts'
import type { MailDrop } from './drops.ts'
import { INTRODUCTION, type SealingKey } from './envelope.ts'
import {
  BOX_ADDRESS,
  BOX_INTRODUCTION,
  INTRODUCTION_PSK,
  SIGN_FIRST,
  TRANSCRIPT,
} from './labels.ts'
import { expand, ONE_TIME_ID_BYTES, SESSION_ID_BYTES, toHour, u32, u48 } from './layout.ts'
import type { Bundle } from './prekey-publication.ts'
import { deriveHeaderKeys, firstTurn } from './ratchet.ts'
import { clampCreationTime, type PendingIntroduction, type Session } from './session.ts'

/** This client's identity, and the mailbox to which replies should go. */
export interface Sender {
  readonly identity: Identity
  /** The 32 bytes of our mailbox's id. */
  readonly mailbox: Uint8Array
}

type Introduction = t.Infer<typeof INTRODUCTION>

/**
 * The recipient and the prekeys to which a first message is encrypted. Both sides know these
 * values.
 */
export interface RecipientKeys {
  readonly recipient: Uint8Array
  readonly signedPrekey: Uint8Array
  /** Undefined if no one-time prekey is used. */
  readonly oneTimeKey: Uint8Array | undefined
  readonly oneTimeId: Uint8Array
  /**
   * Encapsulates the session's secret to the one-time prekey, or to the signed prekey if there is
   * none.
   */
  readonly ciphertext: Uint8Array
}

const NO_KEY = new Uint8Array(SIZES.kemPublicKey)

function hashTranscript(
  { hash }: Suite,
  to: RecipientKeys,
  sender: Uint8Array,
  introduction: Omit<Introduction, 'publicKey' | 'signature'>,
): Promise<Uint8Array> {
  const { recipient, signedPrekey, oneTimeKey = NO_KEY, oneTimeId, ciphertext } = to
  const { hour, createdAtMs, mailbox, ratchetKey } = introduction
  const keys = [recipient, signedPrekey, oneTimeKey, oneTimeId, ciphertext]

  return hash.sha256(TRANSCRIPT, ...keys, sender, u32(hour), u48(createdAtMs), mailbox, ratchetKey)
}

/**
 * Derives the key that encrypts a first message's address. The address identifies the message's
 * session and one-time prekey. The address is small, so the recipient can cheaply try to decrypt it
 * with each of its signed prekeys.
 */
export function deriveAddressKey(
  suite: Suite,
  sharedSecret: Uint8Array,
  recipient: Uint8Array,
): Promise<SealingKey> {
  return schedule(suite, sharedSecret, { info: concat([BOX_ADDRESS, recipient]) })
}

/**
 * Derives HPKE's pre-shared key for the introduction. The sender stores this key, which does not
 * reveal the session's secret.
 */
export function introductionPsk({ hash }: Suite, secret: Uint8Array): Promise<Uint8Array> {
  return expand(hash, secret, INTRODUCTION_PSK, [])
}

/**
 * Derives the key that encrypts the introduction. It depends on both of the recipient's prekeys.
 */
export function deriveIntroductionKey(
  suite: Suite,
  sharedSecret: Uint8Array,
  recipient: Uint8Array,
  psk: Psk,
): Promise<SealingKey> {
  return schedule(suite, sharedSecret, { info: concat([BOX_INTRODUCTION, recipient]), psk })
}

/**
 * Begins a session from the peer's prekeys. `createdAtMs` is when we first stored sessions for this
 * peer. A later time shows the peer that we have lost the earlier ones.
 */
export async function initiateSession(
  suite: Suite,
  { identity, mailbox }: Sender,
  bundle: Bundle,
  createdAtMs: number,
  nowMs: number,
): Promise<Session> {
  const prekey = bundle.oneTime?.publicKey ?? bundle.signedPrekey
  const { ciphertext, sharedSecret } = await encapsulateTo(suite, prekey)
  const to: RecipientKeys = {
    recipient: bundle.owner,
    signedPrekey: bundle.signedPrekey,
    oneTimeKey: bundle.oneTime?.publicKey,
    oneTimeId: bundle.oneTime?.id ?? new Uint8Array(ONE_TIME_ID_BYTES),
    ciphertext,
  }

  // The peer will encapsulate its reply to this key, so the signature covers it too.
  const seed = suite.random(SIZES.kemSeed)
  const { publicKey: ratchetKey } = await suite.kem.keyPair(seed)
  const unsigned = { hour: toHour(nowMs), createdAtMs, mailbox, ratchetKey }
  const transcript = await hashTranscript(suite, to, identity.id, unsigned)
  const signature = await identity.key.sign(SIGN_FIRST, transcript)

  const introduction: PendingIntroduction = {
    signedPrekey: to.signedPrekey,
    oneTimeId: to.oneTimeId,
    ciphertext,
    psk: await introductionPsk(suite, sharedSecret),
    plaintext: t.encode(INTRODUCTION, {
      ...unsigned,
      publicKey: identity.key.publicKey,
      signature,
    }),
    untilMs: nowMs + MAIL_REPEAT_MS,
  }

  const { root, chain } = await firstTurn(suite.hash, sharedSecret, transcript)
  sharedSecret.fill(0)

  return {
    id: transcript.slice(0, SESSION_ID_BYTES),
    // We used the prekeys from the device's own mailbox, so only that device can reply.
    isVerified: true,
    peerCreatedAtMs: undefined,
    turn: 0,
    root,
    phase: {
      kind: 'sending',
      key: chain,
      next: 0,
      previousTurnLength: 0,
      headerKeys: undefined,
      introduction,
      // The first turn has no header, so this field is never sent.
      ciphertext: new Uint8Array(SIZES.kemCiphertext),
      ratchetKey,
      seed,
      // The keys with which we will recognise the peer's reply, which is turn 1.
      replyKeys: await deriveHeaderKeys(suite.hash, root, 1),
    },
    receiving: [],
  }
}

export async function encapsulateTo(suite: Suite, publicKey: Uint8Array) {
  const encapsulation = await suite.kem.encapsulate(publicKey)
  if (encapsulation === undefined) {
    throw new TypeError('invalid prekey: readBundle should have rejected it')
  }

  return encapsulation
}

export interface AcceptedSession {
  readonly from: Uint8Array
  readonly mailbox: Uint8Array
  readonly session: Session
}

/**
 * Verifies the peer's introduction and returns the new session. `secret` is what `to.ciphertext`
 * encapsulates. The cheap checks run before the signature check.
 */
export async function acceptSession(
  suite: Suite,
  to: RecipientKeys,
  id: Uint8Array,
  secret: Uint8Array,
  introduction: Introduction,
  nowMs: number,
): Promise<AcceptedSession | MailDrop> {
  const from = await derivePeerId(suite.hash, introduction.publicKey)

  // We reject an introduction that is too old, but accept one with a timestamp in the future. The
  // sender's clock is probably just wrong, and it has already been told that the message was
  // stored.
  const oldestAcceptedMs = nowMs - MAIL_REPEAT_MS - MAIL_LATE_MS - MAIL_CLOCK_SKEW_MS
  if (introduction.hour * HOUR_MS < oldestAcceptedMs) {
    return 'hour'
  }

  const transcript = await hashTranscript(suite, to, from, introduction)
  if (!equalBytes(transcript.subarray(0, SESSION_ID_BYTES), id)) {
    return 'misaddressed'
  }

  const { publicKey, signature } = introduction
  if (!(await suite.signatures.verify(publicKey, SIGN_FIRST, transcript, signature))) {
    return 'signature'
  }

  // Our reply will encapsulate to this key, so an invalid one must be rejected now.
  if ((await suite.kem.encapsulate(introduction.ratchetKey)) === undefined) {
    return 'not-a-key'
  }

  const { root, chain } = await firstTurn(suite.hash, secret, transcript)

  const session: Session = {
    id,
    // The signature proves the sender's identity, but not which of its devices has sent this.
    isVerified: false,
    peerCreatedAtMs: clampCreationTime(introduction.createdAtMs, nowMs),
    turn: 0,
    root,
    phase: { kind: 'receiving', peerKey: introduction.ratchetKey.slice(), previousTurnLength: 0 },
    receiving: [{ turn: 0, headerKeys: undefined, key: chain, next: 0, skipped: [] }],
  }

  return { from, mailbox: introduction.mailbox.slice(), session }
}
