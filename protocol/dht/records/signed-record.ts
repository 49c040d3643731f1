// The format of names and announcements, which are both a value with a sequence number. The
// signature covers the kind, so a name cannot be passed off as an announcement.
//
//   field        bytes     value
//   tag          1         2
//   magic        4         "WPM1"
//   kind         1         see `SIGNED_KIND`
//   flags        1         0
//   suite        1         1
//   sequence     8
//   created      8         in milliseconds
//   TTL          4         in seconds
//   salt         1 + n     its length, then its bytes
//   value        2 + n     its length, then its bytes
//   public key   1985      the signer's
//   signature    3309      over everything above, except the tag

import { concat } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { DHT_ANNOUNCEMENT_BYTES_MAX, DHT_NAME_BYTES_MAX, DHT_SALT_BYTES_MAX } from '../limits.ts'
import {
  bigU64,
  checkArgument,
  isMs,
  isTtl,
  isU64,
  PUBLIC_KEY_BYTES,
  SIGNATURE_BYTES,
  timestamp,
  withFlagsAndSuite,
  withMagic,
} from './layout.ts'

export const SIGNED_TAG = 2
/** These numbers are part of the wire format and must never be reused. */
export const SIGNED_KIND = { name: 1, announcement: 2 } as const
export type SignedKind = keyof typeof SIGNED_KIND

const MAGIC = 'WPM1'
/** Offset of the kind in a record. `recordBytesMax` reads it before the record is parsed. */
export const SIGNED_KIND_OFFSET = 1 + MAGIC.length
/** The kind, the flags, the suite, the sequence, the creation time, the TTL and the two lengths. */
const NUMBER_FIELDS_BYTES = 1 + 1 + 1 + 8 + 8 + 4 + 1 + 2
/** The size of a record without its salt and value, which is 5,325 bytes. */
const FIXED_BYTES = SIGNED_KIND_OFFSET + NUMBER_FIELDS_BYTES + PUBLIC_KEY_BYTES + SIGNATURE_BYTES
const VALUE_BYTES_MAX = {
  name: DHT_NAME_BYTES_MAX,
  announcement: DHT_ANNOUNCEMENT_BYTES_MAX,
} as const
const SALT_BYTES_MAX = { name: DHT_SALT_BYTES_MAX, announcement: 0 } as const
export const SIGNED_RECORD_BYTES_MAX = {
  name: FIXED_BYTES + DHT_SALT_BYTES_MAX + DHT_NAME_BYTES_MAX,
  announcement: FIXED_BYTES + DHT_ANNOUNCEMENT_BYTES_MAX,
} as const

/** The signed fields, except the signer's key. */
export interface SignedFields {
  readonly kind: SignedKind
  readonly sequence: bigint
  readonly createdMs: number
  readonly ttlSeconds: number
  /** Tells one peer's names apart. It is empty in an announcement. */
  readonly salt: Uint8Array
  readonly value: Uint8Array
}

export interface ParsedSignedRecord extends SignedFields {
  readonly publicKey: Uint8Array
  /** The part that the signature covers. */
  readonly signedBytes: Uint8Array
  readonly signature: Uint8Array
}

/** The part of a record that its signature covers. */
const COVERED_PART = withMagic(
  MAGIC,
  t.checked(
    t.record({
      kind: t.code(SIGNED_KIND),
      // The flags and the suite are constant, so they are just a prefix of the next field.
      sequence: withFlagsAndSuite(bigU64),
      createdMs: timestamp,
      ttlSeconds: t.u32,
      salt: t.sized(t.rest, t.u8),
      value: t.sized(t.rest),
      publicKey: t.bytes(PUBLIC_KEY_BYTES),
    }),
    ({ kind, salt, value }) =>
      salt.length <= SALT_BYTES_MAX[kind] && value.length <= VALUE_BYTES_MAX[kind],
  ),
)

export function recordBytesToSign(
  fields: SignedFields,
  publicKey: Uint8Array,
): Uint8Array<ArrayBuffer> {
  const { kind, sequence, createdMs, ttlSeconds, salt, value } = fields
  checkArgument(isU64(sequence), 'the sequence number must fit in 64 bits')
  checkArgument(isMs(createdMs), 'the creation time must be a whole number of milliseconds')
  checkArgument(isTtl(ttlSeconds), 'the TTL must be a whole number of seconds')
  checkArgument(
    salt.length <= SALT_BYTES_MAX[kind],
    `the salt of this ${kind} must not exceed ${SALT_BYTES_MAX[kind]} bytes`,
  )
  checkArgument(
    value.length <= VALUE_BYTES_MAX[kind],
    `the value of this ${kind} must not exceed ${VALUE_BYTES_MAX[kind]} bytes`,
  )
  checkArgument(
    publicKey.length === PUBLIC_KEY_BYTES,
    `the public key must be ${PUBLIC_KEY_BYTES} bytes`,
  )

  const capacityHint = FIXED_BYTES + salt.length + value.length
  return t.encode(COVERED_PART, { ...fields, publicKey }, capacityHint)
}

export function encodeSignedRecord(
  signedBytes: Uint8Array,
  signature: Uint8Array,
): Uint8Array<ArrayBuffer> {
  checkArgument(
    signature.length === SIGNATURE_BYTES,
    `the signature must be ${SIGNATURE_BYTES} bytes`,
  )

  return concat([Uint8Array.of(SIGNED_TAG), signedBytes, signature])
}

/** Parses a record without verifying its signature. Returns undefined if it is malformed. */
export function readSignedRecord(bytes: Uint8Array): ParsedSignedRecord | undefined {
  if (bytes[0] !== SIGNED_TAG) {
    return undefined
  }

  const signedBytes = bytes.subarray(1, -SIGNATURE_BYTES)
  const signature = bytes.subarray(-SIGNATURE_BYTES)
  const fields = t.tryDecode(COVERED_PART, signedBytes)

  return fields && { ...fields, signedBytes, signature }
}
