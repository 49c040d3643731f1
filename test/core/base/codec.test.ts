// Tests the building blocks from which binary formats are described.

import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { fromHex, toHex } from '../../../protocol/core/base/formats/encoding.ts'

const FRAME = t.union(
  {
    ping: { token: t.u32, isUrgent: t.flag },
    chat: { from: t.sized(t.text, t.u8), body: t.rest },
    ids: { ids: t.list(t.hex(2), { max: 2 }) },
    counted: { hops: t.list(t.atMost(t.u8, 9), { count: t.u16 }), note: t.optional(t.u8) },
    hello: t.extensible(t.record({ mode: t.oneOf('read', 'write'), reason: t.code({ full: 7 }) })),
  },
  { first: 0x10 },
)

describe('the codec', () => {
  test.each<[string, t.Infer<typeof FRAME>]>([
    ['100000000701', { kind: 'ping', token: 7, isUrgent: true }],
    ['1102c3a9ff', { kind: 'chat', from: 'é', body: Uint8Array.of(255) }],
    ['12abcd0001', { kind: 'ids', ids: ['abcd', '0001'] }],
    ['13000109', { kind: 'counted', hops: [9], note: undefined }],
    ['13000005', { kind: 'counted', hops: [], note: 5 }],
    ['140107', { kind: 'hello', mode: 'write', reason: 'full' }],
  ])('encodes and decodes %s', (hex, frame) => {
    expect(toHex(t.encode(FRAME, frame))).toBe(hex)
    expect(t.decode(FRAME, fromHex(hex))).toEqual(frame)
  })

  test.each([
    ['an unknown type', '15', 'unknown-type'],
    ['a missing field', '1000000007', 'truncated'],
    ['trailing bytes', '10000000070100', 'trailing'],
    ['a flag other than 0 or 1', '100000000702', 'bad-value'],
    ['invalid UTF-8', '1101ff', 'bad-text'],
    ['a list that is too long', '12000000000000', 'bad-value'],
    ['a count that exceeds the input', '13ffff01', 'truncated'],
    ['a number above its maximum', '1300010a', 'bad-value'],
    ['an unknown code', '140108', 'bad-value'],
  ])('rejects %s', (_, hex, problem) => {
    expect(() => t.decode(FRAME, fromHex(hex))).toThrow(problem)
    expect(t.tryDecode(FRAME, fromHex(hex))).toBeUndefined()
  })

  test('ignores bytes that a later version appends to an extensible value', () => {
    expect(t.decode(FRAME, fromHex('140007ffff'))).toEqual({
      kind: 'hello',
      mode: 'read',
      reason: 'full',
    })
  })

  test('supports a version prefix, explicit type numbers and a length before the fields', () => {
    const codec = t.prefixed(
      1,
      t.union({ size: { size: t.u8 } }, { numbers: { size: 0xc0 }, length: t.u16 }),
    )
    expect(toHex(t.encode(codec, { kind: 'size', size: 5 }))).toBe('01c0000105')
    expect(() => t.decode(codec, fromHex('01c000020505'))).toThrow('trailing')
    expect(() => t.decode(codec, fromHex('02c0000105'))).toThrow('bad-value')
  })

  test('refuses to encode a value whose length does not fit its length field', () => {
    expect(() => t.encode(t.sized(t.rest, t.u8), new Uint8Array(256))).toThrow(RangeError)
  })

  test('never throws from tryDecode, whatever the input', async () => {
    const input = fc.tuple(fc.integer({ min: 0x10, max: 0x15 }), fc.uint8Array())
    await fc.assert(
      fc.property(input, ([type, body]) => void t.tryDecode(FRAME, Uint8Array.of(type, ...body))),
    )
  })
})
