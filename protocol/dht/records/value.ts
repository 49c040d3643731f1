// A value is stored under its own digest. Its header is not signed: each peer that stores the value chooses the TTL.
//
//   1 tag (1) ‖ 1 hash code ‖ 4 TTL in seconds ‖ bytes

import { Writer } from '../../core/base/bytes.ts'
import { DHT_VALUE_BYTES_MAX } from '../limits.ts'
import { BLAKE3, type HashCode, SHA2_256 } from '../types.ts'
import { check, demand, isTtl, parsed } from './layout.ts'

export const VALUE_TAG = 1
export const VALUE_HEAD_BYTES = 6
export const VALUE_RECORD_BYTES_MAX = VALUE_HEAD_BYTES + DHT_VALUE_BYTES_MAX

export interface ReadValue {
  readonly kind: 'value'
  readonly code: HashCode
  readonly ttlSeconds: number
  readonly value: Uint8Array
}

export function encodeValue({ code, ttlSeconds, value }: Omit<ReadValue, 'kind'>): Uint8Array<ArrayBuffer> {
  demand(isTtl(ttlSeconds), 'a TTL is a whole number of seconds')
  demand(value.length <= DHT_VALUE_BYTES_MAX, `a value has at most ${DHT_VALUE_BYTES_MAX} bytes`)
  const to = new Writer(VALUE_HEAD_BYTES + value.length)
  return to.u8(VALUE_TAG).u8(code).u32(ttlSeconds).bytes(value).done()
}

export function readValue(bytes: Uint8Array): ReadValue | undefined {
  return parsed(bytes, (from) => {
    check(from.u8() === VALUE_TAG)
    const [code, ttlSeconds, value] = [from.u8(), from.u32(), from.rest()]
    check(value.length <= DHT_VALUE_BYTES_MAX)
    if (code !== SHA2_256 && code !== BLAKE3) return undefined
    return { kind: 'value', code, ttlSeconds, value }
  })
}
