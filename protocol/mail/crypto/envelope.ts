// The binary format of envelopes, and the keys of their parts. Envelopes come in four sizes and
// look like random bytes.
//
//   first  preamble ‖ KEM ciphertext ‖ address ‖ introduction ‖ body
//   later  preamble ‖ decoy          ‖ ratchet header         ‖ body
//
// Address, introduction, header and body are each encrypted separately. The KEM ciphertext carries
// a secret to the recipient's published key, from which it derives the keys for the address and the
// introduction. The decoy keeps an observer from telling the two kinds apart. The smallest size has
// no decoy, because it is too small for a first message anyway.

import { concat } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { type Psk, schedule } from '../../core/crypto/hpke.ts'
import { type AeadKey, type Hash, SIZES, type Suite } from '../../core/crypto/suite.ts'
import { MAIL_ENVELOPE_SIZES } from '../limits.ts'
import { DROP } from './drops.ts'
import { BOX_ADDRESS, BOX_INTRODUCTION, INTRODUCTION_PSK } from './labels.ts'
import {
  encodedSize,
  expand,
  isZero,
  MAILBOX_BYTES,
  ONE_TIME_ID_BYTES,
  SESSION_ID_BYTES,
  u32,
} from './layout.ts'

export const VERSION = 1
export const SALT_BYTES = 16
export const LOOKUP_TAG_BYTES = 16
export const PREAMBLE_BYTES = 1 + SALT_BYTES + LOOKUP_TAG_BYTES

/** Advances the recipient's ratchet. */
export const HEADER = t.record({
  /** Encapsulates the secret of this turn to the recipient's latest ratchet key. */
  turnCiphertext: t.bytes(SIZES.kemCiphertext),
  ratchetKey: t.bytes(SIZES.kemPublicKey),
  /** When the sender began to store sessions with the recipient. A later time shows a loss. */
  recordCreatedAtMs: t.u48,
  /** The message's position in its turn. */
  number: t.u32,
  previousTurnLength: t.u32,
})

/** Tells the recipient which session a first message starts, and with which of its keys. */
export const ADDRESS = t.record({
  /** The recipient's one-time prekey, or all zeros if none was used. */
  oneTimeId: t.bytes(ONE_TIME_ID_BYTES),
  /** Encapsulates the session's secret to that prekey, or else to the signed one. */
  sessionCiphertext: t.bytes(SIZES.kemCiphertext),
  sessionId: t.bytes(SESSION_ID_BYTES),
  /** The message's position in the session's first turn. */
  number: t.u32,
})

/** Proves who has sent a first message, and says how to reply. */
export const INTRODUCTION = t.record({
  publicKey: t.bytes(SIZES.signaturePublicKey),
  signature: t.bytes(SIZES.signature),
  /** When the introduction was signed, in hours since 1970. */
  signedAtHour: t.u32,
  /** As in `HEADER`. */
  recordCreatedAtMs: t.u48,
  /** The id of the sender's mailbox. */
  mailbox: t.bytes(MAILBOX_BYTES),
  ratchetKey: t.bytes(SIZES.kemPublicKey),
})

export const HEADER_BYTES = encodedSize(HEADER)
export const INTRODUCTION_BYTES = encodedSize(INTRODUCTION)
/** The body begins with the length of its content, which is followed by padding. */
const LENGTH_BYTES = 4

/** Encryption appends an authentication tag. */
const encryptedSize = (plaintextBytes: number) => plaintextBytes + SIZES.tag

export const ADDRESS_OFFSET = PREAMBLE_BYTES + SIZES.kemCiphertext
export const INTRODUCTION_OFFSET = ADDRESS_OFFSET + encryptedSize(encodedSize(ADDRESS))

export type MessageKind = 'first' | 'later'
export type EnvelopeSize = (typeof MAIL_ENVELOPE_SIZES)[number]
const [SMALLEST_SIZE] = MAIL_ENVELOPE_SIZES

/** Returns false for the smallest size, which has no room for the KEM ciphertext or its decoy. */
export function hasKemCiphertext(size: number): boolean {
  return size > SMALLEST_SIZE
}

export function headerOffset(size: number): number {
  return hasKemCiphertext(size) ? PREAMBLE_BYTES + SIZES.kemCiphertext : PREAMBLE_BYTES
}

export function bodyOffset(kind: MessageKind, size: number): number {
  return kind === 'first'
    ? INTRODUCTION_OFFSET + encryptedSize(INTRODUCTION_BYTES)
    : headerOffset(size) + encryptedSize(HEADER_BYTES)
}

/**
 * Returns how many bytes of content fit in an envelope of this size, or undefined if the envelope
 * is too small for this kind of message.
 */
export function contentMax(kind: MessageKind, size: EnvelopeSize): number | undefined {
  const freeBytes = size - bodyOffset(kind, size) - encryptedSize(LENGTH_BYTES)
  return freeBytes < 0 ? undefined : freeBytes
}

/** Returns the smallest size that fits the content. Throws a RangeError if no size does. */
export function sizeFor(kind: MessageKind, contentBytes: number): EnvelopeSize {
  const fits = (size: EnvelopeSize) => {
    const capacity = contentMax(kind, size)
    return capacity !== undefined && capacity >= contentBytes
  }

  const size = MAIL_ENVELOPE_SIZES.find(fits)
  if (size !== undefined) {
    return size
  }

  const max = contentMax(kind, MAIL_ENVELOPE_SIZES.at(-1) ?? SMALLEST_SIZE)
  throw new RangeError(`a ${kind} message holds at most ${max} bytes, not ${contentBytes}`)
}

/** The unencrypted start of an envelope, after its version byte. */
export interface Preamble {
  readonly salt: Uint8Array
  /** Lets the recipient find the key for this envelope. */
  readonly lookupTag: Uint8Array
}

/** Returns undefined if the envelope's size or version is unknown. */
export function readPreamble(envelope: Uint8Array): Preamble | undefined {
  const hasValidSize = MAIL_ENVELOPE_SIZES.some((size) => size === envelope.length)
  if (!hasValidSize || envelope[0] !== VERSION) {
    return undefined
  }

  return {
    salt: envelope.slice(1, 1 + SALT_BYTES),
    lookupTag: envelope.slice(1 + SALT_BYTES, PREAMBLE_BYTES),
  }
}

export function writePreamble({ salt, lookupTag }: Preamble): Uint8Array {
  return concat([Uint8Array.of(VERSION), salt, lookupTag])
}

export interface SealingKey {
  readonly key: AeadKey
  readonly nonce: Uint8Array
}

/**
 * Derives a key and a nonce from a secret and the envelope's random salt. The salt prevents nonce
 * reuse if a host encrypts twice from the same state.
 */
export async function deriveSaltedKey(
  { hash, aead }: { readonly hash: Hash; readonly aead: Suite['aead'] },
  secret: Uint8Array,
  label: Uint8Array,
  salt: Uint8Array,
): Promise<SealingKey> {
  const material = await expand(hash, secret, label, [salt], SIZES.aeadKey + SIZES.nonce)
  const key = await aead.key(material.subarray(0, SIZES.aeadKey))
  const nonce = material.slice(SIZES.aeadKey)
  material.fill(0)

  return { key, nonce }
}

/** Encrypts one more part onto the end of an envelope, and authenticates everything before it. */
export async function appendPart(
  { key, nonce }: SealingKey,
  envelopeSoFar: Uint8Array,
  plaintext: Uint8Array,
): Promise<Uint8Array> {
  return concat([envelopeSoFar, await key.seal(nonce, envelopeSoFar, plaintext)])
}

/** Decrypts the part between two offsets. Resolves to undefined if that fails. */
export function openPart(
  { key, nonce }: SealingKey,
  envelope: Uint8Array,
  start: number,
  end: number,
): Promise<Uint8Array | undefined> {
  return key.open(nonce, envelope.slice(0, start), envelope.slice(start, end))
}

/**
 * Returns the whole envelope, which consists of `prefix` followed by the encrypted content. The
 * content is padded to fill `size` bytes.
 */
export async function sealBody(
  bodyKey: SealingKey,
  prefix: Uint8Array,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const padded = new Uint8Array(size - prefix.length - SIZES.tag)
  padded.set(u32(content.length))
  padded.set(content, LENGTH_BYTES)

  return appendPart(bodyKey, prefix, padded)
}

/**
 * Decrypts the content that begins at `offset`, and removes its padding, which must be zeros.
 * Resolves to the content, or to the reason for dropping the envelope.
 */
export async function openBody(
  bodyKey: SealingKey,
  envelope: Uint8Array,
  offset: number,
): Promise<Uint8Array | typeof DROP.undecryptable | typeof DROP.malformed> {
  const padded = await openPart(bodyKey, envelope, offset, envelope.length)
  if (padded === undefined) {
    return DROP.undecryptable
  }

  const length = new DataView(padded.buffer, padded.byteOffset).getUint32(0)
  const end = LENGTH_BYTES + length
  if (end > padded.length || !isZero(padded.subarray(end))) {
    return DROP.malformed
  }

  return padded.slice(LENGTH_BYTES, end)
}

// ---- the keys of a first message ----------------------------------------------------------------
//
// Two secrets are involved, which are encapsulated to the keys that the recipient has published:
//
//   envelope secret   new for each envelope, and encapsulated to the signed prekey
//   session secret    one per session, and encapsulated to a one-time prekey if there is one
//
// The address needs only the first, and the introduction needs both.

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
