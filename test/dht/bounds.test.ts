// Tests the size limits of DHT records, which both the encoder and the decoder enforce.

import { describe, expect, it } from 'vitest'
import { MESSAGE_BYTES_MAX } from '../../protocol/core/wire/batch.ts'
import {
  DHT_IPNS_BYTES_MAX,
  DHT_NAME_BYTES_MAX,
  DHT_PROVIDED_KEYS_MAX,
  DHT_VALUE_BYTES_MAX,
} from '../../protocol/dht/limits.ts'
import {
  encodeProvidedKey,
  encodeProviderList,
  PROVIDER_HEAD_BYTES_MAX,
  PROVIDER_LIST_BYTES_MAX,
  readProvidedKey,
  readProviderList,
  readProviderListHead,
} from '../../protocol/dht/records/provider-list.ts'
import {
  encodeIpns,
  encodeValue,
  IPNS_RECORD_BYTES_MAX,
  RECORD_BYTES_MAX,
  readRecord,
  recordBytesMax,
  VALUE_HEAD_BYTES,
  VALUE_RECORD_BYTES_MAX,
} from '../../protocol/dht/records/record.ts'
import {
  SIGNED_RECORD_BYTES_MAX,
  type SignedFields,
} from '../../protocol/dht/records/signed-record.ts'
import { SHA2_256 } from '../../protocol/dht/types.ts'
import { hex } from '../core/crypto/golden.ts'
import { filled, headOf, signedOf, TERMS } from './records/layouts.ts'

describe('record limits', () => {
  it('let the largest value fit in one message together with its request', () => {
    const largest = encodeValue({
      code: SHA2_256,
      ttlSeconds: 60,
      value: filled(DHT_VALUE_BYTES_MAX, 0),
    })

    expect(largest.length).toBe(VALUE_RECORD_BYTES_MAX)
    expect(readRecord(largest)?.kind).toBe('value')
    expect(MESSAGE_BYTES_MAX - largest.length).toBe(505)
    expect(readRecord(Uint8Array.from([...largest, 0]))).toBeUndefined()
    expect(() =>
      encodeValue({ code: SHA2_256, ttlSeconds: 60, value: filled(DHT_VALUE_BYTES_MAX + 1, 0) }),
    ).toThrow(RangeError)
    expect(MESSAGE_BYTES_MAX - PROVIDER_LIST_BYTES_MAX).toBeGreaterThan(1_000)
    expect(RECORD_BYTES_MAX).toBe(VALUE_RECORD_BYTES_MAX)
  })

  it('equal the size of the largest record of each kind', () => {
    const most = { ...TERMS, value: filled(DHT_NAME_BYTES_MAX, 1), salt: filled(64, 1) }
    const name = signedOf({ kind: 'name', ...most })
    expect(name.length).toBe(SIGNED_RECORD_BYTES_MAX.name)
    expect(recordBytesMax(name)).toBe(name.length)
    expect(readRecord(name)?.kind).toBe('name')
    const announcement = signedOf({
      kind: 'announcement',
      ...TERMS,
      value: filled(2_048, 1),
      salt: filled(0, 0),
    })

    expect(recordBytesMax(announcement)).toBe(announcement.length)
    expect(announcement.length).toBe(SIGNED_RECORD_BYTES_MAX.announcement)
    const ipns = encodeIpns({ name: filled(64, 1), record: filled(DHT_IPNS_BYTES_MAX, 1) })
    expect(ipns.length).toBe(IPNS_RECORD_BYTES_MAX)
    expect(recordBytesMax(ipns)).toBe(ipns.length)
    expect(recordBytesMax(Uint8Array.of(1))).toBe(VALUE_RECORD_BYTES_MAX)
    expect(recordBytesMax(Uint8Array.of(9))).toBeUndefined()
    expect(recordBytesMax(new Uint8Array())).toBeUndefined()
  })

  it.each<readonly [string, Partial<SignedFields>]>([
    ['a salt of 65 bytes', { salt: filled(65, 0) }],
    ['a value of 4,097 bytes', { value: filled(DHT_NAME_BYTES_MAX + 1, 0) }],
    ['a 65-bit sequence number', { sequence: 2n ** 64n }],
    ['a negative sequence number', { sequence: -1n }],
    ['a fractional timestamp', { createdMs: 0.5 }],
    ['a TTL of NaN', { ttlSeconds: Number.NaN }],
    ['a TTL of 33 bits', { ttlSeconds: 2 ** 32 }],
    ['an announcement with a salt', { kind: 'announcement' }],
  ])('make the encoder reject %s', (_, wrong) => {
    expect(() => signedOf({ kind: 'name', ...TERMS, ...wrong })).toThrow(RangeError)
  })

  /** Byte offsets of the fields in a name record whose salt and value are empty. */
  const AT = { magic: 1, kind: 5, flags: 6, suite: 7, created: 16, salt: 28, value: 29 } as const
  const bare = signedOf({ kind: 'name', ...TERMS, salt: filled(0, 0), value: filled(0, 0) })
  it.each<readonly [string, number, readonly number[]]>([
    ['a wrong magic number', AT.magic, [0x77]],
    ['an unknown kind', AT.kind, [3]],
    ['the kind 0', AT.kind, [0]],
    ['unknown flags', AT.flags, [1]],
    ['an unknown cipher suite', AT.suite, [2]],
    ['a timestamp that is not a safe integer', AT.created, [0, 0x20]],
    ['a salt length that overruns the record', AT.salt, [64]],
    ['a salt length above the limit', AT.salt, [65]],
    ['a value length that overruns the record', AT.value, [0, 1]],
    ['a value length above the limit', AT.value, [0xff, 0xff]],
  ])('make the decoder reject %s', (_, at, patch) => {
    expect(readRecord(bare)?.kind).toBe('name')
    const bytes = bare.slice()
    bytes.set(patch, at)
    expect(readRecord(bytes)).toBeUndefined()
  })

  it('reject an oversized salt or value even if the record is complete', () => {
    const whole = new Uint8Array(bare.length + 5_000)
    const padded = (at: number, claim: readonly number[], length: number) => {
      whole.set(bare.subarray(0, at))
      whole.set(claim, at)
      whole.set(bare.subarray(at + claim.length), at + claim.length + length)

      return readRecord(whole.slice(0, bare.length + length))
    }

    expect(padded(AT.salt, [64], 64)?.kind).toBe('name')
    expect(padded(AT.salt, [65], 65)).toBeUndefined()
    expect(padded(AT.value, [0x10, 0x00], 4_096)?.kind).toBe('name')
    expect(padded(AT.value, [0x10, 0x01], 4_097)).toBeUndefined()
  })

  it('reject a value with an unknown hash function', () => {
    expect(readRecord(Uint8Array.of(1, 0x11, 0, 0, 0, 60))).toBeUndefined()
    expect(readRecord(Uint8Array.of(1, 0x12, 0, 0, 0, 60))?.kind).toBe('value')
    expect(VALUE_HEAD_BYTES).toBe(6)
  })

  it('reject IPNS names and records that are empty or too long', () => {
    expect(readRecord(Uint8Array.of(3, 0, 1))).toBeUndefined()
    expect(readRecord(Uint8Array.of(3, 1, 1))).toBeUndefined()
    expect(readRecord(Uint8Array.from([3, 65, ...filled(65, 1), 1]))).toBeUndefined()
    expect(
      readRecord(Uint8Array.from([3, 1, 1, ...filled(DHT_IPNS_BYTES_MAX + 1, 1)])),
    ).toBeUndefined()
    expect(readRecord(Uint8Array.of(3, 1, 1, 1))?.kind).toBe('ipns')

    for (const wrong of [
      { name: filled(65, 1), record: filled(1, 1) },
      { name: filled(1, 1), record: filled(0, 1) },
    ]) {
      expect(() => encodeIpns(wrong)).toThrow(RangeError)
    }
  })
})

describe('limits of provider lists', () => {
  const terms = { createdMs: 5, ttlSeconds: 60, region: '', count: 2, root: filled(32, 0) }
  const withTerms = (more: Partial<typeof terms>) => headOf({ ...terms, ...more })
  const [low, high] = [filled(32, 1), filled(32, 2)]

  it('equal the size of the largest list', () => {
    const head = withTerms({ region: 'abcdefghijklmnop', count: DHT_PROVIDED_KEYS_MAX })
    expect(head.length).toBe(PROVIDER_HEAD_BYTES_MAX)
    const keys = Array.from({ length: DHT_PROVIDED_KEYS_MAX }, (_, i) =>
      Uint8Array.from([i >> 8, i & 255, ...filled(30, 0)]),
    )
    const list = encodeProviderList(head, keys)
    expect(list.length).toBe(PROVIDER_LIST_BYTES_MAX)
    expect(readProviderList(list)?.keys.length).toBe(DHT_PROVIDED_KEYS_MAX)
  })

  it('require keys to be sorted and unique', () => {
    expect(readProviderList(encodeProviderList(withTerms({}), [low, high]))?.keys.map(hex)).toEqual(
      [hex(low), hex(high)],
    )
    expect(readProviderList(encodeProviderList(withTerms({}), [high, low]))).toBeUndefined()
    expect(readProviderList(encodeProviderList(withTerms({}), [low, low]))).toBeUndefined()
    expect(
      readProviderList(encodeProviderList(withTerms({ count: 1 }), [low, high])),
    ).toBeUndefined()
    expect(
      readProviderList(encodeProviderList(withTerms({ count: 3 }), [low, high])),
    ).toBeUndefined()
  })

  it.each<readonly [string, Partial<typeof terms>]>([
    ['no keys', { count: 0 }],
    ['1,025 keys', { count: 1_025 }],
    ['a region of 17 letters', { region: 'abcdefghijklmnopq' }],
    ['a region that contains a digit', { region: 'w3' }],
    ['a root of 31 bytes', { root: filled(31, 0) }],
    ['a negative timestamp', { createdMs: -1 }],
    ['a fractional TTL', { ttlSeconds: 1.5 }],
  ])('make the encoder reject a head with %s', (_, wrong) => {
    expect(() => withTerms(wrong)).toThrow(RangeError)
  })

  it.each<readonly [string, number, readonly number[]]>([
    ['a wrong magic number', 3, [0x32]],
    ['unknown flags', 4, [1]],
    ['an unknown cipher suite', 5, [0]],
    ['a timestamp that is not a safe integer', 6, [1]],
    ['a region length that overruns the head', 18, [16]],
    ['no keys', 19, [0, 0]],
    ['1,025 keys', 19, [4, 1]],
  ])('make the decoder reject a head with %s', (_, at, patch) => {
    const bytes = withTerms({})
    expect(readProviderListHead(bytes)).toBeDefined()
    bytes.set(patch, at)
    expect(readProviderListHead(bytes)).toBeUndefined()
  })

  it('reject a region that contains anything but letters', () => {
    const bytes = withTerms({ region: 'weur' })
    for (const letter of [0x20, 0x2d, 0x31, 0x5b, 0x60, 0x7b, 0xc3, 0xff]) {
      bytes[20] = letter
      expect(readProviderListHead(bytes)).toBeUndefined()
    }
  })

  it("require a key's index to be below the key count, and its Merkle path to be a bounded number of whole hashes", () => {
    const one = (index: number, path: Uint8Array) =>
      readProvidedKey(Uint8Array.from([...withTerms({}), ...low, 0, index, ...path]))
    expect(one(1, filled(32, 0))).toBeDefined()
    expect(one(1, filled(320, 0))).toBeDefined()
    expect(one(2, filled(32, 0))).toBeUndefined()
    expect(one(1, filled(33, 0))).toBeUndefined()
    expect(one(1, filled(352, 0))).toBeUndefined()
    expect(() =>
      encodeProvidedKey(withTerms({}), { key: low, index: 1_024, path: filled(0, 0) }),
    ).toThrow(RangeError)
  })
})
