// The formats of values and IPNS records, and a parser that recognizes any kind of record by its
// first byte. Only the layout is checked here; digests, signatures and lifetimes are verified in
// protocol/dht/crypto/.

import * as t from '../../core/base/formats/codec.ts'
import { DHT_IPNS_BYTES_MAX, DHT_VALUE_BYTES_MAX } from '../limits.ts'
import { BLAKE3, type HashCode, SHA2_256 } from '../types.ts'
import { checkArgument, isTtl } from './layout.ts'
import {
  type ParsedSignedRecord,
  readSignedRecord,
  SIGNED_KIND,
  SIGNED_KIND_OFFSET,
  SIGNED_RECORD_BYTES_MAX,
  SIGNED_TAG,
} from './signed-record.ts'

/** The media type of signed records in HTTP. Plain values are sent as octet streams. */
export const RECORD_TYPE = 'application/vnd.waypost.record'

/** Maximum size of an IPNS name's multihash. An Ed25519 key needs 38 bytes. */
const DHT_IPNS_NAME_BYTES_MAX = 64

// ---- values
//
// A value is stored under its own digest. Its header is unsigned, so whoever stores the value
// chooses the TTL.
//
//   1 tag (1) ‖ 1 hash code ‖ 4 TTL in seconds ‖ bytes

export const VALUE_TAG = 1
export const VALUE_HEAD_BYTES = 6
export const VALUE_RECORD_BYTES_MAX = VALUE_HEAD_BYTES + DHT_VALUE_BYTES_MAX

export interface ParsedValue {
  readonly kind: 'value'
  readonly code: HashCode
  readonly ttlSeconds: number
  readonly value: Uint8Array
}

const VALUE = t.prefixed(
  VALUE_TAG,
  t.record({
    code: t.checked(t.u8, (code) => code === SHA2_256 || code === BLAKE3) as t.Codec<HashCode>,
    ttlSeconds: t.u32,
    value: t.checked(t.rest, ({ length }) => length <= DHT_VALUE_BYTES_MAX),
  }),
)

export function readValue(bytes: Uint8Array): ParsedValue | undefined {
  const fields = t.tryDecode(VALUE, bytes)
  return fields && { kind: 'value', ...fields }
}

export function encodeValue({
  code,
  ttlSeconds,
  value,
}: Omit<ParsedValue, 'kind'>): Uint8Array<ArrayBuffer> {
  checkArgument(isTtl(ttlSeconds), 'the TTL must be a whole number of seconds')
  checkArgument(
    value.length <= DHT_VALUE_BYTES_MAX,
    `a value must not exceed ${DHT_VALUE_BYTES_MAX} bytes`,
  )

  return t.encode(VALUE, { code, ttlSeconds, value }, VALUE_HEAD_BYTES + value.length)
}

// ---- IPNS records
//
// The record itself is in libp2p's format and is not parsed here. The IPNS name is stored with the
// record, because the name is often the only place that contains the public key.
//
//   1 tag (3) ‖ 1 length ‖ the name's multihash ‖ record

const IPNS_TAG = 3
export const IPNS_RECORD_BYTES_MAX = 2 + DHT_IPNS_NAME_BYTES_MAX + DHT_IPNS_BYTES_MAX

interface ParsedIpns {
  readonly kind: 'ipns'
  /** The multihash of the name. */
  readonly name: Uint8Array
  readonly record: Uint8Array
}

const hasNameLength = ({ length }: Uint8Array) => length > 0 && length <= DHT_IPNS_NAME_BYTES_MAX
const hasRecordLength = ({ length }: Uint8Array) => length > 0 && length <= DHT_IPNS_BYTES_MAX
const IPNS = t.prefixed(
  IPNS_TAG,
  t.record({
    name: t.checked(t.sized(t.rest, t.u8), hasNameLength),
    record: t.checked(t.rest, hasRecordLength),
  }),
)

export function readIpns(bytes: Uint8Array): ParsedIpns | undefined {
  const fields = t.tryDecode(IPNS, bytes)
  return fields && { kind: 'ipns', ...fields }
}

export function encodeIpns({ name, record }: Omit<ParsedIpns, 'kind'>): Uint8Array<ArrayBuffer> {
  checkArgument(
    hasNameLength(name),
    `the name's multihash must be 1 to ${DHT_IPNS_NAME_BYTES_MAX} bytes`,
  )
  checkArgument(hasRecordLength(record), `an IPNS record must be 1 to ${DHT_IPNS_BYTES_MAX} bytes`)
  return t.encode(IPNS, { name, record }, 2 + name.length + record.length)
}

// ---- records of any kind

export type ParsedRecord = ParsedValue | ParsedSignedRecord | ParsedIpns

/**
 * Maximum size of a record of any kind. A reader applies this limit before it knows the record's
 * kind.
 */
export const RECORD_BYTES_MAX = VALUE_RECORD_BYTES_MAX

/**
 * Returns the maximum size of a record that begins with these bytes, or undefined if no record
 * begins with them.
 */
export function recordBytesMax(bytes: Uint8Array): number | undefined {
  switch (bytes[0]) {
    case VALUE_TAG:
      return VALUE_RECORD_BYTES_MAX
    case SIGNED_TAG: {
      const isAnnouncement = bytes[SIGNED_KIND_OFFSET] === SIGNED_KIND.announcement
      return isAnnouncement ? SIGNED_RECORD_BYTES_MAX.announcement : SIGNED_RECORD_BYTES_MAX.name
    }
    case IPNS_TAG:
      return IPNS_RECORD_BYTES_MAX
    default:
      return undefined
  }
}

export function readRecord(bytes: Uint8Array): ParsedRecord | undefined {
  switch (bytes[0]) {
    case VALUE_TAG:
      return readValue(bytes)
    case SIGNED_TAG:
      return readSignedRecord(bytes)
    case IPNS_TAG:
      return readIpns(bytes)
    default:
      return undefined
  }
}
