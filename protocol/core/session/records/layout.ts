// The layout of a *record*, which is one encrypted message of a session between two peers:
//
//   type (1 byte) ‖ epoch (1 byte) ‖ sequence number (6 bytes) ‖ ciphertext ‖ tag (16 bytes)
//
// The first three fields are the header, which is authenticated but not encrypted. The epoch tells
// the receiver which keys were used, because they change during a session.

import * as t from '../../base/basic-codecs.ts'
import { concat } from '../../base/bytes.ts'
import { SIZES } from '../../crypto/suite.ts'
import { PAYLOAD_AT } from '../../wire/frame-registry.ts'

export const HEADER_BYTES = 8
export const OVERHEAD_BYTES = HEADER_BYTES + SIZES.tag
/**
 * A record may be sent as the payload of a relay frame, which starts at the offset `PAYLOAD_AT`. We
 * leave that many bytes free before each record, so that the frame can be built without a copy.
 */
export const RECORD_FRONT_BYTES = PAYLOAD_AT
const SEQUENCE_BYTES = 6
export const SEQUENCE_MAX = 2 ** 48 - 1

/**
 * Record types. Numbers are never reused. Handshake messages begin with 'W' (0x57), so they cannot
 * be mistaken for records.
 */
export const RECORD = {
  data: 0x01, // link frames
  rekeyOffer: 0x02, // an X-Wing public key
  rekeyAnswer: 0x03, // the ciphertext encapsulated to that key
  rekeyDone: 0x04, // empty: the first record with the new keys, from each side
} as const
export type RecordType = keyof typeof RECORD

const HEADER = t.record({ type: t.code(RECORD), epoch: t.u8, sequence: t.u48 })
export type Header = t.Infer<typeof HEADER>

export function writeHeader(header: Header): Uint8Array {
  return t.encode(HEADER, header, HEADER_BYTES)
}

/** Returns undefined if the record is too short, or its type is unknown. */
export function readHeader(record: Uint8Array): Header | undefined {
  if (record.length < OVERHEAD_BYTES) {
    return undefined
  }

  return t.tryDecode(HEADER, record.subarray(0, HEADER_BYTES))
}

/**
 * Builds the nonce as TLS does, by XORing the sequence number into the end of the IV. The sequence
 * number is at the end of the header, so we walk both arrays backwards.
 */
export function recordNonce(iv: Uint8Array, header: Uint8Array): Uint8Array {
  const nonce = iv.slice()

  for (let fromEnd = 1; fromEnd <= SEQUENCE_BYTES; fromEnd++) {
    const index = SIZES.nonce - fromEnd
    nonce[index] = (nonce[index] ?? 0) ^ (header[HEADER_BYTES - fromEnd] ?? 0)
  }

  return nonce
}

/**
 * Concatenates the parts. The result is a view into a larger buffer, which has `RECORD_FRONT_BYTES`
 * of free space before the view.
 */
export function concatWithHeadroom(...parts: Uint8Array[]): Uint8Array {
  return concat([new Uint8Array(RECORD_FRONT_BYTES), ...parts]).subarray(RECORD_FRONT_BYTES)
}
