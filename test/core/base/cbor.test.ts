// Tests that application values survive encoding unchanged, and that malicious bytes are rejected
// safely.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { WireError } from '../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { cases } from '../../support/cases.ts'

const arriving = (value: unknown) => decodeCbor(encodeCbor([value], 'message'))[0]
const hex = (value: unknown) => Buffer.from(encodeCbor([value], 'message')).toString('hex')

/** The encoder refuses the key `__proto__`, which fast-check sometimes generates. */
const key = fc.string().filter((name) => name !== '__proto__')

class Player {
  name = 'Ada'
}

describe('a supported value', () => {
  it.each([
    [
      'numbers',
      [
        0,
        1,
        23,
        24,
        255,
        65_535,
        65_536,
        2 ** 32,
        2 ** 53 - 1,
        -1,
        -24,
        -25,
        -(2 ** 53 - 1),
        0.1,
        1e300,
      ],
    ],
    [
      'numbers that JSON cannot represent',
      [-0, Number.NaN, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY],
    ],
    [
      'text',
      [
        '',
        'a',
        'ümläut',
        '🎉',
        '\ufeffmark',
        'fifteen letters',
        'x'.repeat(23),
        'ü'.repeat(70_000),
      ],
    ],
    ['empty values and booleans', [null, undefined, true, false, { a: undefined }, [], {}]],
    ['bigint', [0n, -1n, 255n, 256n, 2n ** 64n, -(2n ** 200n)]],
    [
      'Date',
      [
        new Date(0),
        new Date(1_766_100_000_123),
        new Date(-8.64e15),
        new Date(8.64e15 - 1),
        new Date(Number.NaN),
      ],
    ],
    [
      'Map and Set',
      [
        new Map<unknown, unknown>([
          ['a', 1],
          [{ key: 1 }, new Set([1, [2]])],
        ]),
        new Set(),
        new Map(),
      ],
    ],
    ['bytes', [new Uint8Array([1, 2, 3]), new Uint8Array(), new Uint8Array([1, 2, 3]).buffer]],
    [
      'typed arrays',
      [
        new Int8Array([-1]),
        new Uint8ClampedArray([255]),
        new Int16Array([-300]),
        new Uint16Array([300]),
        new Int32Array([-70_000]),
        new Uint32Array([2 ** 31]),
        new Float32Array([0.5]),
        new Float64Array([Math.PI]),
        new BigInt64Array([-5n]),
        new BigUint64Array([5n]),
      ],
    ],
  ])('arrives unchanged (%s)', (_, values) => {
    expect(arriving(values)).toStrictEqual(values)
  })

  it('is sent without the rest of its buffer if it is a typed array view', () => {
    const samples = new Float32Array([1, 2, 3, 4]).subarray(1, 3)
    expect(arriving(samples)).toStrictEqual(new Float32Array([2, 3]))
    expect((arriving(samples) as Float32Array).buffer.byteLength).toBe(8)
  })

  it('arrives unchanged, whatever its shape', async () => {
    const value = fc.anything({
      key,
      withBigInt: true,
      withDate: true,
      withMap: true,
      withSet: true,
      withTypedArray: true,
    })

    await fc.assert(
      fc.property(value, (sent) => {
        expect(arriving([sent])).toEqual([sent])
      }),
    )
  })

  it('is encoded as the CBOR specification requires', () => {
    expect(hex({ a: 1, b: [2, 3] })).toBe('a26161016162820203') // RFC 8949, appendix A
    expect(hex([false, true, null, undefined])).toBe('84f4f5f6f7')
    expect(hex(1.1)).toBe('fb3ff199999999999a')
    expect(hex(18446744073709551616n)).toBe('c249010000000000000000')
  })
})

describe('unsupported values', () => {
  const loop: Record<string, unknown> = { list: [] }
  loop.list = [{ back: loop }]

  it.each([
    [() => 1, 'message is a function'],
    [{ user: { onClick: () => 1 } }, 'message.user.onClick is a function'],
    [{ list: [1, Symbol('x')] }, 'message.list[1] is a symbol'],
    [{ 'first name': new Player() }, 'message["first name"] is an instance of Player'],
    [new Map([['ada', [new WeakMap()]]]), 'message.ada[0] is an instance of WeakMap'],
    [new Set([1, /x/]), 'message[1] is an instance of RegExp'],
    [[Promise.resolve()], 'message[0] is an instance of Promise'],
    [new DataView(new ArrayBuffer(1)), 'message is an instance of DataView'],
    [loop, 'message.list[0].back contains itself'],
    [{ a: JSON.parse('{"__proto__": {"isAdmin": true}}') }, 'message.a.__proto__ is not allowed'],
    [JSON.parse('{"a": 1, "__proto__": 1}'), 'message.__proto__ is not allowed'],
  ])('the encoder refuses an unsupported value (%#: %s)', (value, problem) => {
    expect(() => encodeCbor([value], 'message')).toThrow(TypeError)
    expect(() => encodeCbor([value], 'message')).toThrow(problem)
  })

  it('an object that appears twice in a value is not treated as a cycle', () => {
    const shared = { x: 1 }
    expect(arriving([shared, { shared }])).toEqual([shared, { shared }])
  })

  it('the encoder and the decoder have the same nesting limit', () => {
    const nested = (depth: number, wrap: (inner: unknown) => unknown) => {
      let value: unknown = 1
      for (let i = 0; i < depth; i++) {
        value = wrap(value)
      }

      return value
    }

    for (const wrap of [
      (inner: unknown) => [inner],
      (inner: unknown) => ({ inner }),
      (inner: unknown) => new Set([inner]),
      (inner: unknown) => new Map([[1, inner]]),
    ]) {
      expect(arriving(nested(200, wrap))).toEqual(nested(200, wrap))
      expect(() => arriving(nested(201, wrap))).toThrow(/nested more than 200 deep/)
    }
  })

  it('decodes a bigint at the greatest depth at which it can be encoded', () => {
    const value = Array.from({ length: 200 }).reduce((inner) => [inner], 1n)
    expect(arriving(value)).toEqual(value)
  })
})

describe('untrusted input', () => {
  const bytes = (text: string) => new Uint8Array(Buffer.from(text, 'hex'))

  it.each([
    ['text longer than the message', '7bffffffff00000001'],
    ['a list of 2^53 items', '9b001fffffffffffff'],
    ['a count beyond 2^53', '1bffffffffffffffff'],
    ['an object with a prototype', 'a1695f5f70726f746f5f5fa0'],
    ['an object with a key that is not a string', 'a10101'],
    ['text that is not UTF-8', '61ff'],
    ['a typed array that ends in the middle of an element', 'd84542ffffff'],
    ['an unknown tag', 'd901f401'],
    ['a Date that is encoded as text', 'c16161'],
    ['a list of indefinite length', '9f01ff'],
    ['lists nested ten thousand levels deep', '81'.repeat(10_000)],
    ['ten thousand tags', 'c1'.repeat(10_000)],
    ['maps nested ten thousand levels deep', 'd90103a101'.repeat(10_000)],
  ])('the decoder refuses %s', (_, text) => {
    expect(() => decodeCbor(bytes(text))).toThrow(WireError)
  })

  it('random bytes decode to a value or throw a WireError, and never modify a prototype', async () => {
    const anyBytes = fc.uint8Array({ maxLength: 60 })
    const flipped = fc
      .tuple(
        fc.anything({ key, withMap: true, withSet: true, withBigInt: true }),
        fc.nat(),
        fc.integer({ min: 1, max: 255 }),
      )
      .map(([value, at, flip]) => {
        const good = encodeCbor([value], 'message')
        good[at % good.length] = (good[at % good.length] as number) ^ flip
        return good
      })

    await fc.assert(
      fc.property(fc.oneof(anyBytes, flipped), (hostile) => {
        try {
          decodeCbor(hostile)
        } catch (error) {
          expect(error).toBeInstanceOf(WireError)
        }
      }),
      { numRuns: cases(2_000) },
    )

    expect(({} as { isAdmin?: boolean }).isAdmin).toBeUndefined()
  })
})
