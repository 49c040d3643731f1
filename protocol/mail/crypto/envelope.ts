// The binary format of envelopes, which are the encrypted messages that a mailbox stores. They come
// in four sizes and look like random bytes.
//
// There are two kinds. A *first* message goes to a peer that has not replied yet, and carries an
// address and an *introduction* that start a session. A *later* message carries a ratchet header
// instead. A first message needs a key encapsulation (KEM) ciphertext at an offset that we call the
// *slot*. A later message of the same size has a decoy there, so an observer cannot tell them
// apart.
//
//   first  version ‖ salt ‖ tag ‖ slot ‖ address ‖ introduction ‖ body
//   later  version ‖ salt ‖ tag ‖ slot (except in the smallest size) ‖ header ‖ body
//
// The *lookup tag* after the salt lets the recipient find the key. The parts after the slot are
// encrypted separately, and each ends with an AEAD tag (`SIZES.tag`).

import { concat } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import { type AeadKey, type Hash, SIZES, type Suite } from '../../core/crypto/suite.ts'
import { MAIL_ENVELOPE_CLASSES } from '../limits.ts'
import {
  CREATED_AT_BYTES,
  expand,
  ID_BYTES,
  isZero,
  MAILBOX_BYTES,
  SESSION_ID_BYTES,
  u32,
} from './layout.ts'

export const VERSION = 1
export const SALT_BYTES = 16
export const LOOKUP_TAG_BYTES = 16
/** The size of a message number, or of a time in hours. */
const U32_BYTES = 4
export const SLOT_OFFSET = 1 + SALT_BYTES + LOOKUP_TAG_BYTES

/**
 * The encrypted header of a `later` message. Messages of kind `first` carry an introduction
 * instead.
 */
export const HEADER = t.record({
  /**
   * Encapsulates the secret of this turn (the messages that one side sends before it gets a reply)
   * to the recipient's latest ratchet key.
   */
  ciphertext: t.bytes(SIZES.kemCiphertext),
  ratchetKey: t.bytes(SIZES.kemPublicKey),
  /** When the sender created its session record. */
  createdAtMs: t.u48,
  number: t.u32,
  /** The number of messages in the sender's previous turn. */
  before: t.u32,
})

export const HEADER_BYTES =
  SIZES.kemCiphertext + SIZES.kemPublicKey + CREATED_AT_BYTES + 2 * U32_BYTES

/**
 * The part of a first message that names its one-time prekey and its session, and encapsulates the
 * session's secret.
 */
export const ADDRESS = t.record({
  oneTimeId: t.bytes(ID_BYTES),
  ciphertext: t.bytes(SIZES.kemCiphertext),
  session: t.bytes(SESSION_ID_BYTES),
  number: t.u32,
})

const ADDRESS_BYTES = ID_BYTES + SIZES.kemCiphertext + SESSION_ID_BYTES + U32_BYTES

/** The plaintext of an introduction. */
export const INITIAL_MESSAGE = t.record({
  publicKey: t.bytes(SIZES.signaturePublicKey),
  signature: t.bytes(SIZES.signature),
  /** When the introduction was signed, in hours since 1970. */
  hour: t.u32,
  createdAtMs: t.u48,
  mailbox: t.bytes(MAILBOX_BYTES),
  ratchetKey: t.bytes(SIZES.kemPublicKey),
})

export const INITIAL_MESSAGE_BYTES =
  SIZES.signaturePublicKey +
  SIZES.signature +
  U32_BYTES +
  CREATED_AT_BYTES +
  MAILBOX_BYTES +
  SIZES.kemPublicKey

export const ADDRESS_OFFSET = SLOT_OFFSET + SIZES.kemCiphertext
export const INTRODUCTION_OFFSET = ADDRESS_OFFSET + ADDRESS_BYTES + SIZES.tag
const FIRST_BODY_OFFSET = INTRODUCTION_OFFSET + INITIAL_MESSAGE_BYTES + SIZES.tag
const LENGTH_BYTES = 4

/** Until the peer has replied, every message is of kind `first` and includes an introduction. */
export type MessageKind = 'first' | 'later'
export type EnvelopeSize = (typeof MAIL_ENVELOPE_CLASSES)[number]
const [SMALLEST_SIZE] = MAIL_ENVELOPE_CLASSES

/** Returns false for the smallest size, which has no room for the KEM ciphertext or its decoy. */
export function hasSlot(size: number): boolean {
  return size > SMALLEST_SIZE
}

export function headerOffset(size: number): number {
  return hasSlot(size) ? SLOT_OFFSET + SIZES.kemCiphertext : SLOT_OFFSET
}

export function bodyOffset(kind: MessageKind, size: number): number {
  return kind === 'first' ? FIRST_BODY_OFFSET : headerOffset(size) + HEADER_BYTES + SIZES.tag
}

/**
 * Returns how many bytes of content fit in an envelope of this size, or undefined if the envelope
 * is too small for this kind of message.
 */
export function contentMax(kind: MessageKind, size: EnvelopeSize): number | undefined {
  const freeBytes = size - bodyOffset(kind, size) - SIZES.tag - LENGTH_BYTES
  return freeBytes < 0 ? undefined : freeBytes
}

/** Returns the smallest size that fits the content. Throws a RangeError if no size does. */
export function sizeFor(kind: MessageKind, contentBytes: number): EnvelopeSize {
  const fits = (size: EnvelopeSize) => {
    const capacity = contentMax(kind, size)
    return capacity !== undefined && capacity >= contentBytes
  }

  const size = MAIL_ENVELOPE_CLASSES.find(fits)
  if (size !== undefined) {
    return size
  }

  const max = contentMax(kind, MAIL_ENVELOPE_CLASSES.at(-1) ?? SMALLEST_SIZE)
  throw new RangeError(`a ${kind} message holds at most ${max} bytes, not ${contentBytes}`)
}

/** The fields of an envelope that are not encrypted. */
export interface Outside {
  readonly salt: Uint8Array
  readonly tag: Uint8Array
}

/** Returns the unencrypted fields. Returns undefined if the size or the version is unknown. */
export function readOutside(envelope: Uint8Array): Outside | undefined {
  const hasValidSize = MAIL_ENVELOPE_CLASSES.some((size) => size === envelope.length)
  if (!hasValidSize || envelope[0] !== VERSION) {
    return undefined
  }

  return {
    salt: envelope.slice(1, 1 + SALT_BYTES),
    tag: envelope.slice(1 + SALT_BYTES, SLOT_OFFSET),
  }
}

export function writeOutside({ salt, tag }: Outside): Uint8Array {
  return concat([Uint8Array.of(VERSION), salt, tag])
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

/**
 * Returns the whole envelope, which consists of `prefix` followed by the encrypted content. The
 * content is padded to fill `size` bytes.
 */
export async function sealBody(
  { key, nonce }: SealingKey,
  prefix: Uint8Array,
  content: Uint8Array,
  size: EnvelopeSize,
): Promise<Uint8Array> {
  const padded = new Uint8Array(size - prefix.length - SIZES.tag)
  padded.set(u32(content.length))
  padded.set(content, LENGTH_BYTES)

  return concat([prefix, await key.seal(nonce, prefix, padded)])
}

/** Decrypts the content that begins at `offset`, and removes its padding, which must be zeros. */
export async function openBody(
  { key, nonce }: SealingKey,
  envelope: Uint8Array,
  offset: number,
): Promise<Uint8Array | 'unopened' | 'malformed'> {
  const padded = await key.open(nonce, envelope.slice(0, offset), envelope.slice(offset))
  if (padded === undefined) {
    return 'unopened'
  }

  const length = new DataView(padded.buffer, padded.byteOffset).getUint32(0)
  const end = LENGTH_BYTES + length
  if (end > padded.length || !isZero(padded.subarray(end))) {
    return 'malformed'
  }

  return padded.slice(LENGTH_BYTES, end)
}
