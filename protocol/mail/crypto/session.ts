// The state of the encrypted sessions with one peer, and the format in which the host stores it.
// The stored bytes contain secrets. All objects are immutable: a change returns a new object.

import * as t from '../../core/base/formats/codec.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { PEER_ID_BYTES } from '../../core/identity/peer-id.ts'
import { MAIL_CLOCK_SKEW_MS } from '../limits.ts'
import { INTRODUCTION_BYTES } from './envelope.ts'
import {
  copiedBytes,
  MAILBOX_BYTES,
  ONE_TIME_ID_BYTES,
  SESSION_ID_BYTES,
  shortList,
} from './layout.ts'

const VERSION = 1

/** Codec for an optional value, which is preceded by a flag that says whether it is present. */
function flaggedOptional<Value>(codec: t.Codec<Value>): t.Codec<Value | undefined> {
  return {
    write(value, to) {
      return value === undefined ? to.u8(0) : codec.write(value, to.u8(1))
    },
    read(from) {
      const isPresent = t.flag.read(from)
      return isPresent ? codec.read(from) : undefined
    },
  }
}

/** A stored 0 means that the time is unknown, so a known time must be at least this. */
export const EARLIEST_KNOWN_TIME_MS = 1

const TIME_IF_KNOWN = t.mapped(
  t.u48,
  (stored): number | undefined => (stored === 0 ? undefined : stored),
  (timeMs) => timeMs ?? 0,
)

const SECRET_KEY = copiedBytes(32)
const PUBLIC_KEY = copiedBytes(SIZES.kemPublicKey)
const KEM_CIPHERTEXT = copiedBytes(SIZES.kemCiphertext)

const HEADER_KEYS = t.record({
  /** Makes the tags by which the recipient recognises a turn's messages. */
  tagKey: SECRET_KEY,
  /** Encrypts their headers. */
  encryptionKey: SECRET_KEY,
})
export type HeaderKeys = t.Infer<typeof HEADER_KEYS>

/** The keys with which we decrypt one of the peer's turns. */
const RECEIVING_CHAIN = t.record({
  turn: t.u32,
  /**
   * Undefined for turn 0, because we recognise that turn's messages by decrypting them with our
   * prekeys.
   */
  headerKeys: flaggedOptional(HEADER_KEYS),
  /** The chain key for message number `nextNumber`. It is undefined once the turn has ended. */
  chainKey: flaggedOptional(SECRET_KEY),
  nextNumber: t.u32,
  /** The keys of skipped messages, retained in case those messages arrive late. */
  skipped: shortList(t.record({ number: t.u32, messageKey: SECRET_KEY, untilMs: t.u48 })),
})
export type ReceivingChain = t.Infer<typeof RECEIVING_CHAIN>

/**
 * Introduces this client to a new peer. It is included in every message until the peer replies. It
 * must not contain the session's secret, from which the keys of all those messages can be derived.
 */
const PENDING_INTRODUCTION = t.record({
  signedPrekey: PUBLIC_KEY,
  /** If no one-time prekey was used, this field is all zeros. */
  oneTimeId: copiedBytes(ONE_TIME_ID_BYTES),
  /**
   * Encapsulates the session's secret to the one-time prekey, or to the signed prekey if there is
   * none.
   */
  sessionCiphertext: KEM_CIPHERTEXT,
  /** HPKE's pre-shared key for encrypting `signedIntroduction`. */
  psk: SECRET_KEY,
  signedIntroduction: copiedBytes(INTRODUCTION_BYTES),
  /** After this time, the introduction is no longer sent, and a new session is needed. */
  untilMs: t.u48,
})
export type PendingIntroduction = t.Infer<typeof PENDING_INTRODUCTION>

const PHASE = t.union({
  /** The peer sent the session's most recent message. */
  receiving: {
    /** Our next turn encapsulates its secret to this key. */
    peerKey: PUBLIC_KEY,
    /** The number of messages that we sent in our last turn. */
    previousTurnLength: t.u32,
  },
  /** We sent the session's most recent message. */
  sending: {
    /** The chain key for message number `nextNumber` of our turn. */
    chainKey: SECRET_KEY,
    nextNumber: t.u32,
    /** The number of messages that we sent in our previous turn. */
    previousTurnLength: t.u32,
    /** Undefined for turn 0, which has an introduction instead. */
    headerKeys: flaggedOptional(HEADER_KEYS),
    introduction: flaggedOptional(PENDING_INTRODUCTION),
    /**
     * A secret encapsulated to the peer's latest key. Every message of the turn includes it,
     * together with our new `ratchetKey`.
     */
    turnCiphertext: KEM_CIPHERTEXT,
    ratchetKey: PUBLIC_KEY,
    /** The private half of `ratchetKey`. It is deleted when the peer replies. */
    ratchetSeed: copiedBytes(SIZES.kemSeed),
    /** The keys with which we will recognise the peer's reply. */
    replyKeys: HEADER_KEYS,
  },
})
export type SendingPhase = Extract<t.Infer<typeof PHASE>, { kind: 'sending' }>

const SESSION = t.record({
  id: copiedBytes(SESSION_ID_BYTES),
  /**
   * All devices of a user share one identity key, so that key does not prove which device we are
   * talking to. This is true if we know that it is the device which owns the mailbox: because we
   * began the session with that mailbox's prekeys, or because the peer has sent a `deviceProof`.
   */
  isDeviceVerified: t.flag,
  /** When the peer created its session record. Undefined until it has written in this session. */
  peerRecordCreatedAtMs: TIME_IF_KNOWN,
  /** The number of the latest turn, whether it is ours or the peer's. */
  turn: t.u32,
  /** The root key, from which the next turn derives its secrets. */
  rootKey: SECRET_KEY,
  phase: PHASE,
  /** The peer's turns, newest first. Only the newest can still be open. */
  receivingChains: shortList(RECEIVING_CHAIN),
})
export type Session = t.Infer<typeof SESSION>

/** Everything that we store for one device of a peer. */
export const SESSION_RECORD = t.prefixed(
  VERSION,
  t.record({
    /** The 32 bytes of the peer's PeerId. */
    peer: copiedBytes(PEER_ID_BYTES),
    /**
     * When this record was created, by our clock. A client that has lost its state creates a new
     * record with a later time.
     */
    createdAtMs: t.u48,
    /** The id of the peer's mailbox, from its latest introduction. */
    mailbox: flaggedOptional(copiedBytes(MAILBOX_BYTES)),
    /**
     * If true, we send only in sessions whose device is verified, but still receive in all. It is
     * set once the peer has removed a device, or has failed to decrypt one of our messages.
     */
    sendsOnlyIfVerified: t.flag,
    /** The most recently used session comes first. */
    sessions: shortList(SESSION),
  }),
)
export type SessionRecord = t.Infer<typeof SESSION_RECORD>

/**
 * Limits the time at which a peer claims to have created its record. We send in the sessions of its
 * newest record, so a time in the far future would outrank every later session.
 */
export function clampCreationTime(claimedMs: number, nowMs: number): number {
  return Math.max(EARLIEST_KNOWN_TIME_MS, Math.min(claimedMs, nowMs + MAIL_CLOCK_SKEW_MS))
}
