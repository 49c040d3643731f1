// The layouts of the handshake messages. Each message has a fixed length and a single valid
// encoding. Anything else is rejected before any cryptography runs.
//
// M1, M2 and M3 are the three messages of a handshake. `join` and `accept` add a further path to
// its session (path-joiner.ts). A *box* is a peer's encrypted proof of identity. The numbers in
// comments are lengths in bytes.
//
//   header        magic 4 ‖ type 1 ‖ flags 1
//   M1            header ‖ random 32 ‖ ephemeral public key 1216
//   M2            header ‖ random 32 ‖ ciphertext 1120 ‖ box 5310
//   M3            header ‖ box 5310
//   join, accept  header ‖ path number 2 ‖ link id 16 ‖ random 32 ‖ MAC 32

import { concat, equalBytes } from '../../base/bytes.ts'
import { SIZES } from '../../crypto/suite.ts'
import { encodeHeader, MAGIC, type MessageType, NO_FLAGS, RANDOM_BYTES, TYPE } from './header.ts'

export const LINK_ID_BYTES = 16
export const HANDSHAKE_MAC_BYTES = SIZES.hash

export const HEADER_BYTES = MAGIC.length + 2
const BOX_BYTES = SIZES.signaturePublicKey + SIZES.signature + SIZES.tag

/** The length of each message's *prefix*: the part that precedes its box or its MAC. */
export const PREFIX_BYTES = {
  m2: HEADER_BYTES + RANDOM_BYTES + SIZES.kemCiphertext, // 1158
  m3: HEADER_BYTES, // 6
  join: HEADER_BYTES + 2 + LINK_ID_BYTES + RANDOM_BYTES, // 56
  accept: HEADER_BYTES + 2 + LINK_ID_BYTES + RANDOM_BYTES, // 56
} as const

export const LENGTH = {
  m1: HEADER_BYTES + RANDOM_BYTES + SIZES.kemPublicKey, // 1254
  m2: PREFIX_BYTES.m2 + BOX_BYTES, // 6468
  m3: PREFIX_BYTES.m3 + BOX_BYTES, // 5316
  join: PREFIX_BYTES.join + HANDSHAKE_MAC_BYTES, // 88
  accept: PREFIX_BYTES.accept + HANDSHAKE_MAC_BYTES, // 88
} as const

/** Identifies a handshake message by its length and header. Returns undefined for anything else. */
export function readHandshakeType(bytes: Uint8Array): MessageType | undefined {
  const types = Object.keys(TYPE) as MessageType[]
  const type = types.find((name) => TYPE[name] === bytes[MAGIC.length])
  return type !== undefined && isMessage(type, bytes) ? type : undefined
}

export function isMessage(type: MessageType, bytes: Uint8Array): boolean {
  return (
    bytes.length === LENGTH[type] &&
    equalBytes(bytes.subarray(0, MAGIC.length), MAGIC) &&
    bytes[MAGIC.length] === TYPE[type] &&
    bytes[MAGIC.length + 1] === NO_FLAGS
  )
}

/** Returns the initiator's ephemeral public key. */
export function readM1(bytes: Uint8Array): Uint8Array | undefined {
  return isMessage('m1', bytes) ? bytes.subarray(HEADER_BYTES + RANDOM_BYTES) : undefined
}

export interface M2 {
  readonly ciphertext: Uint8Array
  /** Everything before the box. These bytes go into the hash of the handshake's transcript. */
  readonly prefix: Uint8Array
  readonly box: Uint8Array
}

/** Returns the part of M2 that precedes the box. */
export function writeM2Prefix(random: Uint8Array, ciphertext: Uint8Array): Uint8Array {
  return concat([encodeHeader('m2'), random, ciphertext])
}

export function readM2(bytes: Uint8Array): M2 | undefined {
  if (!isMessage('m2', bytes)) {
    return undefined
  }

  const prefix = bytes.subarray(0, PREFIX_BYTES.m2)
  return {
    ciphertext: prefix.subarray(HEADER_BYTES + RANDOM_BYTES),
    prefix,
    box: bytes.subarray(PREFIX_BYTES.m2),
  }
}

export function writeM3(box: Uint8Array): Uint8Array {
  return concat([encodeHeader('m3'), box])
}

/** Returns the box. */
export function readM3(bytes: Uint8Array): Uint8Array | undefined {
  return isMessage('m3', bytes) ? bytes.subarray(PREFIX_BYTES.m3) : undefined
}

/** The content of a box: the peer's public key, and a signature made with that key. */
export interface Auth {
  readonly publicKey: Uint8Array
  readonly signature: Uint8Array
}

export function writeAuth({ publicKey, signature }: Auth): Uint8Array {
  return concat([publicKey, signature])
}

/** Parses the content of a box. No length check is needed, because a box has a fixed length. */
export function readAuth(bytes: Uint8Array): Auth {
  return {
    publicKey: bytes.slice(0, SIZES.signaturePublicKey),
    signature: bytes.slice(SIZES.signaturePublicKey),
  }
}
