// The binary formats of a topic's messages, certificates and permits.
//
//   certificate  `CERTIFICATE`, and an endorsement if the edge requires tokens
//   message      `HEADER`, the original id if the message is redated, the body, and a signature
//
// An endorsement is the edge's signature, followed by the user as JSON.

import { PRIORITIES, type Priority } from '../../core/base/containers/priority-queue.ts'
import { concat, Reader, WireError } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { fromHex, toHex } from '../../core/base/formats/encoding.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { PEER_ID_BYTES, type PeerId } from '../../core/identity/peer-id.ts'
import { peerIdCodec } from '../../core/identity/peer-id-codec.ts'
import { BODY_BYTES_MAX } from './limits.ts'

export const CERTIFICATE_ID_BYTES = 8
/** Ids are handled as hex strings, which have two characters per byte. */
export const CERTIFICATE_ID_LENGTH = 2 * CERTIFICATE_ID_BYTES
const TIME_BYTES = 4
export const TOPIC_MESSAGE_ID_BYTES = CERTIFICATE_ID_BYTES + TIME_BYTES
/** The nonce gives each tab of an identity its own certificate. */
export const NONCE_BYTES = 8
const EXPIRY_BYTES = 8
/** The size of a certificate without the edge's endorsement. */
export const CERTIFICATE_BYTES =
  CERTIFICATE_ID_BYTES + PEER_ID_BYTES + EXPIRY_BYTES + NONCE_BYTES + SIZES.idPreimage
const TRACE_ID_BYTES = 16
/** The most that an edge's endorsement, with the user's JSON, may add to a certificate. */
const ENDORSEMENT_BYTES_MAX = 1_024
/** The lowest two bits of the flags byte hold the index of the priority. */
const PRIORITY_MASK = 0b11
const FLAG = { unreliable: 0b100, compressed: 0b1000, redated: 0b1_0000 } as const

/** The publisher does not sign this record, because the signature of each message covers it. */
const CERTIFICATE = t.record({
  /** The beginning of the hash of all the fields below. */
  id: t.hex(CERTIFICATE_ID_BYTES),
  peer: peerIdCodec,
  expiresAtMs: t.u64,
  nonce: t.bytes(NONCE_BYTES),
  /** The bytes whose hash is the peer id. They show which Ed25519 key belongs to the peer. */
  preimage: t.bytes(SIZES.idPreimage),
})

const MESSAGE_ID = t.record({
  certificateId: t.hex(CERTIFICATE_ID_BYTES),
  /**
   * The publisher's estimate of the edge's clock in ms, modulo 2^32. It increases with each message
   * under one certificate.
   */
  time: t.u32,
})

const HEADER = t.record({
  /** An encoded `MESSAGE_ID`. */
  id: t.bytes(TOPIC_MESSAGE_ID_BYTES),
  flags: t.u8,
  /** The publisher's previous reliable message, or zeros. Subscribers detect gaps with it. */
  previousId: t.bytes(TOPIC_MESSAGE_ID_BYTES),
})
const NO_ID = '00'.repeat(TOPIC_MESSAGE_ID_BYTES)

/** The fields are only a claim until the certificate has been verified. */
export interface Certificate {
  readonly id: string
  readonly peer: PeerId
  readonly expiresAtMs: number
  readonly bytes: Uint8Array
}

export interface MessageFlags {
  readonly priority: Priority
  readonly isReliable: boolean
  readonly isCompressed: boolean
}

export interface TopicMessage extends MessageFlags {
  readonly id: string
  readonly certificateId: string
  readonly bytes: Uint8Array
}

/** Parses without verifying the signature. Throws a WireError for malformed input. */
export function parseCertificate(bytes: Uint8Array): Certificate {
  if (bytes.length < CERTIFICATE_BYTES) {
    throw new WireError('truncated')
  }

  if (bytes.length > CERTIFICATE_BYTES + ENDORSEMENT_BYTES_MAX) {
    throw new WireError('trailing')
  }

  const { id, peer, expiresAtMs } = CERTIFICATE.read(new Reader(bytes))
  return { id, peer, expiresAtMs, bytes }
}

/**
 * Returns views of a certificate's parts. The last two are empty unless the edge has endorsed it.
 */
export function splitCertificate({ bytes }: Certificate) {
  const userOffset = CERTIFICATE_BYTES + SIZES.compactSignature
  return {
    /** The whole `CERTIFICATE` record. */
    unendorsed: bytes.subarray(0, CERTIFICATE_BYTES),
    id: bytes.subarray(0, CERTIFICATE_ID_BYTES),
    /** The rest of that record, from which the id is derived. */
    hashedFields: bytes.subarray(CERTIFICATE_ID_BYTES, CERTIFICATE_BYTES),
    signature: bytes.subarray(CERTIFICATE_BYTES, userOffset),
    user: bytes.subarray(userOffset),
  }
}

export function getPreimage({ bytes }: Certificate): Uint8Array {
  return CERTIFICATE.read(new Reader(bytes)).preimage
}

/** Reads everything before the body. `length` is the number of those bytes. */
function readHeader(bytes: Uint8Array) {
  const reader = new Reader(bytes)
  const { id, flags, previousId } = HEADER.read(reader)
  const isRedated = (flags & FLAG.redated) !== 0
  const originalId = isRedated ? reader.bytes(TOPIC_MESSAGE_ID_BYTES) : undefined

  return { id, flags, previousId, originalId, length: bytes.length - reader.remaining }
}

/** Parses without verifying the signature. Throws a WireError for malformed input. */
export function parseMessage(bytes: Uint8Array): TopicMessage {
  const header = readHeader(bytes)
  const bodyBytes = bytes.length - header.length - SIZES.compactSignature
  if (bodyBytes < 0 || bodyBytes > BODY_BYTES_MAX) {
    throw new WireError('bad-value')
  }

  const id = toHex(header.id)
  const { flags } = header
  return {
    id,
    certificateId: extractCertificateId(id),
    priority: PRIORITIES[flags & PRIORITY_MASK] as Priority,
    isReliable: (flags & FLAG.unreliable) === 0,
    isCompressed: (flags & FLAG.compressed) !== 0,
    bytes,
  }
}

/** Returns the bytes of a message before its body. */
export function messageHeader(
  certificateId: string,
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

  const id = t.encode(MESSAGE_ID, { certificateId, time: timeMs % 2 ** 32 })
  const header = t.encode(HEADER, { id, flags, previousId: fromHex(previousId) })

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

/**
 * A publisher redates a message if it became stale, which gives it a new id. Returns the id that
 * such a message had first, under which some subscribers may have received it.
 */
export function readOriginalId({ bytes }: TopicMessage): string | undefined {
  const { originalId } = readHeader(bytes)
  return originalId === undefined ? undefined : toHex(originalId)
}

/**
 * Returns the id of the reliable message that the same client sent before this one, if there is
 * one.
 */
export function readPreviousId({ bytes }: TopicMessage): string | undefined {
  const { previousId } = readHeader(bytes)
  return previousId.some((byte) => byte !== 0) ? toHex(previousId) : undefined
}

export function extractCertificateId(messageId: string): string {
  return messageId.slice(0, CERTIFICATE_ID_LENGTH)
}

export function splitMessage({ bytes }: TopicMessage): { header: Uint8Array; body: Uint8Array } {
  const offset = readHeader(bytes).length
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
  const lowBits = Number.parseInt(id.slice(CERTIFICATE_ID_LENGTH), 16)

  // `| 0` wraps the difference into the range of a signed 32-bit integer.
  const differenceMs = (lowBits - wholeMs) | 0
  return wholeMs + differenceMs
}

// ---- permits ------------------------------------------------------------------------------------

/** The signature also covers the topic and the holder, which the verifier already knows. */
export const PERMIT = t.record({
  /** Both times are on the edge's clock. */
  issuedAtMs: t.u64,
  expiresAtMs: t.u64,
  signature: t.bytes(SIZES.compactSignature),
})

/**
 * The client to which a permit is issued. A link proves both of its ids. The peer id alone would
 * not do, because a removed device shares that with its user's other devices.
 */
export interface PermitHolder {
  readonly peer: string
  readonly connectionId: string
}

export type Permit = t.Infer<typeof PERMIT>
export type PermitPeriod = Omit<Permit, 'signature'>
