// Tests the binary formats of DHT records with golden bytes, round trips and random input. Every
// record has exactly one valid encoding.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { PUBLIC_KEY_BYTES, SIGNATURE_BYTES } from '../../../protocol/dht/records/layout.ts'
import {
  encodeProvidedKey,
  encodeProviderList,
  type HeadFields,
  readProvidedKey,
  readProviderList,
  readProviderListHead,
} from '../../../protocol/dht/records/provider-list.ts'
import {
  encodeIpns,
  encodeValue,
  type ParsedRecord,
  readRecord,
} from '../../../protocol/dht/records/record.ts'
import { BLAKE3, SHA2_256 } from '../../../protocol/dht/types.ts'
import { digest, hex } from '../../core/crypto/golden.ts'
import { cases } from '../../support/cases.ts'
import { filled, headOf, signedOf, TERMS } from './layouts.ts'

describe('record encoding', () => {
  it('encodes a value to the golden bytes', () => {
    const value = utf8('waypost')
    expect(hex(encodeValue({ code: SHA2_256, ttlSeconds: 604_800, value }))).toBe(
      '011200093a80776179706f7374',
    )
    expect(hex(encodeValue({ code: BLAKE3, ttlSeconds: 60, value }))).toBe(
      '011e0000003c776179706f7374',
    )
  })

  it('encodes a name to the golden bytes', () => {
    const bytes = signedOf({ kind: 'name', ...TERMS })
    const terms = `0102030405060708${'000001a3185c5000'}${'00000e10'}04${hex(utf8('news'))}0002${hex(utf8('{}'))}`
    expect(hex(bytes.subarray(0, 38))).toBe(`02${hex(utf8('WPM1'))}010001${terms}aa`)
    expect(bytes.length).toBe(37 + PUBLIC_KEY_BYTES + SIGNATURE_BYTES)
    expect(digest(bytes)).toMatchInlineSnapshot(
      `"5331 91dbb002bdba6b29bc9f7167526209a08e0be1221afe94ae8365878b29a1fbef 0257504d310100010102030405060708..bbbbbbbbbbbbbbbb"`,
    )
  })

  it('encodes an announcement to the golden bytes', () => {
    const bytes = signedOf({ kind: 'announcement', ...TERMS, salt: new Uint8Array() })
    expect(hex(bytes.subarray(0, 36))).toMatchInlineSnapshot(
      `"0257504d310200010102030405060708000001a3185c500000000e100000027b7daaaaaa"`,
    )
    expect(digest(bytes)).toMatchInlineSnapshot(
      `"5327 664680e048ca3d60aefd3408fe1f3e5e8b42b776e0acbaa9ed5a545d0ea755fd 0257504d310200010102030405060708..bbbbbbbbbbbbbbbb"`,
    )
  })

  it('encodes an IPNS record to the golden bytes', () => {
    const name = Uint8Array.of(0, 2, 8, 1)
    expect(hex(encodeIpns({ name, record: utf8('signed elsewhere') }))).toBe(
      `030400020801${hex(utf8('signed elsewhere'))}`,
    )
  })

  it('encodes a provider list, its head and a single key to the golden bytes', () => {
    const terms = { createdMs: 1_800_000_000_000, ttlSeconds: 86_400, region: 'weur', count: 2 }
    const head = headOf({ ...terms, root: filled(32, 0xcc) })
    expect(hex(head.subarray(0, 58))).toMatchInlineSnapshot(
      `"57504b310001000001a3185c50000001518004776575720002ccccccccccccccccccccccccccccccccccccccccccccccccccccccccccccccccaa"`,
    )
    expect(digest(head)).toMatchInlineSnapshot(
      `"5351 4dc4c8315e0c33dc26fb328c70c6e76120b13e2a3d539c94a48bb5e19f72ec89 57504b310001000001a3185c50000001..bbbbbbbbbbbbbbbb"`,
    )
    const list = encodeProviderList(head, [filled(32, 1), filled(32, 2)])
    expect(hex(list)).toBe(`${hex(head)}${'01'.repeat(32)}${'02'.repeat(32)}`)
    const one = encodeProvidedKey(head, { key: filled(32, 2), index: 1, path: filled(32, 3) })
    expect(hex(one)).toBe(`${hex(head)}${'02'.repeat(32)}0001${'03'.repeat(32)}`)
  })
})

const exactly = (length: number) => fc.uint8Array({ minLength: length, maxLength: length })
const few = fc.uint8Array({ maxLength: 40 })
const u32 = fc.integer({ min: 0, max: 0xffff_ffff })
const time = fc.integer({ min: 0, max: Number.MAX_SAFE_INTEGER })
// The encoders treat keys and signatures as opaque bytes, so generating random ones would only slow
// the tests down.
const filling = (length: number) => fc.nat({ max: 255 }).map((byte) => filled(length, byte))

const VALUES = fc.record({ code: fc.constantFrom(SHA2_256, BLAKE3), ttlSeconds: u32, value: few })
const SIGNED = fc
  .record({
    kind: fc.constantFrom('name' as const, 'announcement' as const),
    sequence: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
    createdMs: time,
    ttlSeconds: u32,
    salt: few,
    value: few,
    publicKey: filling(PUBLIC_KEY_BYTES),
    signature: filling(SIGNATURE_BYTES),
  })
  .map((one) => (one.kind === 'name' ? one : { ...one, salt: new Uint8Array() }))
const NONEMPTY = fc.uint8Array({ minLength: 1, maxLength: 40 })
const IPNS = fc.record({ name: NONEMPTY, record: NONEMPTY })

type Head = HeadFields & { readonly publicKey: Uint8Array; readonly signature: Uint8Array }
const HEADS: fc.Arbitrary<Head> = fc.record({
  createdMs: time,
  ttlSeconds: u32,
  region: fc.stringMatching(/^[A-Za-z]{0,16}$/),
  count: fc.integer({ min: 1, max: 5 }),
  root: exactly(32),
  publicKey: filling(PUBLIC_KEY_BYTES),
  signature: filling(SIGNATURE_BYTES),
})
const written = ({ publicKey, signature, ...terms }: Head) => headOf(terms, publicKey, signature)
const keysFrom = (seed: number, count: number) =>
  Array.from({ length: count }, (_, i) => Uint8Array.from([seed, i, ...filled(30, seed)]))

const FORMS: Readonly<
  Record<
    string,
    {
      readonly bytes: fc.Arbitrary<Uint8Array>
      readonly again: (bytes: Uint8Array) => Uint8Array | undefined
    }
  >
> = {
  value: { bytes: VALUES.map(encodeValue), again: againOfRecord },
  signed: {
    bytes: SIGNED.map(({ publicKey, signature, ...terms }) =>
      signedOf(terms, publicKey, signature),
    ),
    again: againOfRecord,
  },
  ipns: { bytes: IPNS.map(encodeIpns), again: againOfRecord },
  head: { bytes: HEADS.map(written), again: (bytes) => againOfHead(readProviderListHead(bytes)) },
  list: {
    bytes: fc
      .tuple(HEADS, fc.nat({ max: 255 }))
      .map(([head, seed]) => encodeProviderList(written(head), keysFrom(seed, head.count))),
    again: (bytes) => {
      const list = readProviderList(bytes)
      const head = againOfHead(list?.head)
      return list && head && encodeProviderList(head, list.keys)
    },
  },
  key: {
    bytes: fc
      .tuple(HEADS, exactly(32), fc.nat(), fc.nat({ max: 10 }))
      .map(([head, key, place, steps]) =>
        encodeProvidedKey(written(head), {
          key,
          index: place % head.count,
          path: filled(32 * steps, place),
        }),
      ),
    again: (bytes) => {
      const read = readProvidedKey(bytes)
      const head = againOfHead(read?.head)
      return read && head && encodeProvidedKey(head, read.provided)
    },
  },
}

function againOfRecord(bytes: Uint8Array): Uint8Array | undefined {
  const read = readRecord(bytes)
  if (read?.kind === 'value') {
    return encodeValue(read)
  }

  if (read?.kind === 'ipns') {
    return encodeIpns(read)
  }

  return read && signedOf(read, read.publicKey, read.signature)
}

function againOfHead(read: ReturnType<typeof readProviderListHead>): Uint8Array | undefined {
  return read && headOf(read, read.publicKey, read.signature)
}

describe.each(Object.entries(FORMS))('%s', (_, { bytes, again }) => {
  const expectRefusedOrCanonical = (given: Uint8Array) => {
    const written = again(given)
    if (written !== undefined) {
      expect(hex(written)).toBe(hex(given))
    }

    return written !== undefined
  }

  it('re-encodes to the same bytes after decoding', async () => {
    await fc.assert(
      fc.property(bytes, (whole) => expectRefusedOrCanonical(whole)),
      { numRuns: cases(200) },
    )
  })

  it('is either rejected or read as another valid record when truncated, extended or altered', async () => {
    const flip = fc.integer({ min: 1, max: 255 })
    const early = fc.nat({ max: 80 })
    await fc.assert(
      fc.property(bytes, fc.nat(), few, early, flip, (whole, cut, more, at, by) => {
        expectRefusedOrCanonical(whole.subarray(0, cut % whole.length))
        expectRefusedOrCanonical(Uint8Array.from([...whole, ...more]))
        const altered = whole.slice()
        altered[at % altered.length] = (altered[at % altered.length] ?? 0) ^ by
        expectRefusedOrCanonical(altered)
      }),
      { numRuns: cases(300) },
    )
  })

  it('is rejected without its last byte, unless its last field has a variable length', async () => {
    await fc.assert(
      fc.property(bytes, (whole) => {
        const isOpen = whole[0] === 1 || whole[0] === 3
        return isOpen || again(whole.subarray(0, -1)) === undefined
      }),
      { numRuns: cases(50) },
    )
  })

  it('is either rejected or read as a valid record when random bytes follow a valid prefix', async () => {
    await fc.assert(
      fc.property(
        bytes,
        fc.nat({ max: 60 }),
        fc.uint8Array({ maxLength: 300 }),
        (whole, kept, noise) => {
          expectRefusedOrCanonical(Uint8Array.from([...whole.subarray(0, kept), ...noise]))
        },
      ),
      { numRuns: cases(300) },
    )
  })
})

it('decodes records as views of the input, without copying', () => {
  const bytes = encodeValue({ code: SHA2_256, ttlSeconds: 60, value: utf8('waypost') })
  const read = readRecord(bytes) as Extract<ParsedRecord, { kind: 'value' }>
  expect(read.value.buffer).toBe(bytes.buffer)
})
