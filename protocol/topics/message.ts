// The binary formats of a topic's messages and of *publisher keys*, which are the short-lived
// records with which a peer's messages are verified. Numbers are sizes in bytes.
//
//   key      session 8, peer 32, expiry 8, nonce 8, preimage of the peer id 65
//            on a closed edge also: the edge's signature 64, the user as JSON
//   message  session 8, time 4, flags 1, id of the previous message 12, body, compact signature 64
//            a redated message has its original id (12) before the body
//
// A closed edge is one that requires tokens. A message is *redated* if the relay has refused its
// timestamp, and its publisher signs it once more with the current time.
//
// A publisher key needs no signature of its own. A peer id is a hash, and its *preimage* shows
// which Ed25519 key belongs to the peer, and the signature of each message covers the publisher
// key.
//
// A session is the lifetime of one publisher key. The session id and the time together form the
// message id. The time is on the edge's clock, in ms modulo 2^32, and increases with each message
// of a session. Each message also names the publisher's previous reliable message, so that
// subscribers can detect gaps. That field is all zeros if there is no previous message.

import { concat, Reader, WireError } from '../core/base/bytes.ts'
import * as t from '../core/base/codec.ts'
import { fromHex, toHex } from '../core/base/encoding.ts'
import { PRIORITIES, type Priority } from '../core/base/priority-queue.ts'
import { SIZES } from '../core/crypto/suite.ts'
import { peerIdCodec } from '../core/identity/peer-id-codec.ts'
import { BODY_BYTES_MAX } from './limits.ts'

export const SESSION_ID_BYTES = 8
export const ID_BYTES = SESSION_ID_BYTES + 4
/** The nonce gives each tab of an identity its own session. */
export const NONCE_BYTES = 8
export const PREIMAGE_OFFSET = SESSION_ID_BYTES + SIZES.hash + 8 + NONCE_BYTES
/** The size of a publisher key without the edge's endorsement. */
export const PUBLISHER_KEY_BYTES = PREIMAGE_OFFSET + SIZES.idPreimage
const TRACE_ID_BYTES = 16
/** The most that an edge's endorsement, with the user's JSON, may add to a publisher key. */
const ENDORSEMENT_BYTES_MAX = 1_024
const PREVIOUS_ID_OFFSET = ID_BYTES + 1
const HEADER_BYTES = PREVIOUS_ID_OFFSET + ID_BYTES
/** The bits of the flags byte. The lowest two hold the index of the priority. */
const FLAG = { priority: 3, unreliable: 4, compressed: 8, redated: 16 } as const

/** The first fields of a publisher key, which are only a claim until it has been verified. */
const CLAIM = t.record({
  session: t.hex(SESSION_ID_BYTES),
  peer: peerIdCodec,
  expiresAtMs: t.u64,
})
const HEADER = t.record({
  session: t.hex(SESSION_ID_BYTES),
  time: t.u32,
  flags: t.u8,
  previousId: t.hex(ID_BYTES),
})
const NO_ID = '00'.repeat(ID_BYTES)

export type PublisherKey = t.Infer<typeof CLAIM> & { readonly bytes: Uint8Array }

export interface MessageFlags {
  readonly priority: Priority
  readonly isReliable: boolean
  readonly isCompressed: boolean
}

export interface TopicMessage extends MessageFlags {
  readonly id: string
  readonly session: string
  readonly bytes: Uint8Array
}

/** Parses without verifying the signature. Throws a WireError for malformed input. */
export function parsePublisherKey(bytes: Uint8Array): PublisherKey {
  if (bytes.length < PUBLISHER_KEY_BYTES) {
    throw new WireError('truncated')
  }

  if (bytes.length > PUBLISHER_KEY_BYTES + ENDORSEMENT_BYTES_MAX) {
    throw new WireError('trailing')
  }

  return { ...CLAIM.read(new Reader(bytes)), bytes }
}

/** Parses without verifying the signature. Throws a WireError for malformed input. */
export function parseMessage(bytes: Uint8Array): TopicMessage {
  const bodyBytes = bytes.length - bodyOffset(bytes) - SIZES.compactSignature
  if (bodyBytes < 0 || bodyBytes > BODY_BYTES_MAX) {
    throw new WireError('bad-value')
  }

  const id = toHex(bytes.subarray(0, ID_BYTES))
  const flags = bytes[ID_BYTES] as number
  return {
    id,
    session: messageSession(id),
    priority: PRIORITIES[flags & FLAG.priority] as Priority,
    isReliable: (flags & FLAG.unreliable) === 0,
    isCompressed: (flags & FLAG.compressed) !== 0,
    bytes,
  }
}

/** Returns the bytes of a message before its body. */
export function messageHeader(
  session: string,
  timeMs: number,
  { priority, isReliable, isCompressed }: MessageFlags,
  previousId = NO_ID,
  originalId?: string,
): Uint8Array {
  const flags =
    PRIORITIES.indexOf(priority) |
    (isReliable ? 0 : FLAG.unreliable) |
    (isCompressed ? FLAG.compressed : 0) |
    (originalId === undefined ? 0 : FLAG.redated)

  const fields = { session, time: timeMs % 2 ** 32, flags, previousId }
  const header = t.encode(HEADER, fields, HEADER_BYTES)

  return originalId === undefined ? header : concat([header, fromHex(originalId)])
}

/**
 * Returns the id under which the message is traced. It is taken from the signature, because a trace
 * id should be random and the message's own id is predictable.
 */
export function readTraceId({ bytes }: TopicMessage): Uint8Array {
  const signature = bytes.subarray(-SIZES.compactSignature)
  return signature.subarray(0, TRACE_ID_BYTES)
}

function isRedated(bytes: Uint8Array): boolean {
  return ((bytes[ID_BYTES] ?? 0) & FLAG.redated) !== 0
}

function bodyOffset(bytes: Uint8Array): number {
  return isRedated(bytes) ? HEADER_BYTES + ID_BYTES : HEADER_BYTES
}

/**
 * A publisher redates a message if it became stale, which gives it a new id. Returns the id that
 * such a message had first, under which some subscribers may have received it.
 */
export function readOriginalId({ bytes }: TopicMessage): string | undefined {
  return isRedated(bytes) ? toHex(bytes.subarray(HEADER_BYTES, bodyOffset(bytes))) : undefined
}

/**
 * Returns the id of the reliable message that the same client sent before this one, if there is
 * one.
 */
export function readPreviousId({ bytes }: TopicMessage): string | undefined {
  const id = bytes.subarray(PREVIOUS_ID_OFFSET, HEADER_BYTES)
  return id.some((byte) => byte !== 0) ? toHex(id) : undefined
}

export function messageSession(id: string): string {
  return id.slice(0, 2 * SESSION_ID_BYTES)
}

export function splitMessage({ bytes }: TopicMessage): { header: Uint8Array; body: Uint8Array } {
  const offset = bodyOffset(bytes)
  return {
    header: bytes.subarray(0, offset),
    body: bytes.subarray(offset, -SIZES.compactSignature),
  }
}

/**
 * Recovers the full timestamp from the 32 bits in an id, by choosing the matching time that is
 * closest to `nowMs`.
 */
export function messageTimeMs(id: string, nowMs: number): number {
  const wholeMs = Math.floor(nowMs)
  const lowBits = Number.parseInt(id.slice(2 * SESSION_ID_BYTES), 16)

  // `| 0` wraps the difference into the range of a signed 32-bit integer.
  const differenceMs = (lowBits - wholeMs) | 0
  return wholeMs + differenceMs
}
