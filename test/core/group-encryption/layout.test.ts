// Tests the formats and the padding of broadcasts. Each message must have exactly one valid
// encoding.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  CLASSES,
  pad,
  readFrame,
  readService,
  SERVICE,
  type ServiceKind,
  unpad,
  writeFrame,
  writeService,
} from '../../../protocol/core/group-encryption/frames.ts'
import { BROADCAST_BYTES_MAX } from '../../../protocol/core/group-encryption/limits.ts'
import { MESSAGE_BYTES_MAX } from '../../../protocol/core/wire/batch.ts'
import { PAYLOAD_AT } from '../../../protocol/core/wire/frame-registry.ts'
import { cases } from '../../support/cases.ts'

const lengths = fc.oneof(fc.nat(300), fc.nat(BROADCAST_BYTES_MAX))
const ids = fc.uint8Array({ minLength: 8, maxLength: 8 })
const counters = fc.nat(0xffff_ffff)
const tag = new Uint8Array(32).fill(7)

describe('padding', () => {
  it('is reversible, and uses the smallest size class that fits', () => {
    fc.assert(
      fc.property(lengths, (length) => {
        const bytes = new Uint8Array(length).fill(0xff)
        const padded = pad(bytes)
        expect(unpad(padded)).toEqual(bytes)
        expect(padded.length).toBe(CLASSES.find((size) => size >= length + 2))
      }),
    )
  })

  it('at most doubles the length, with a minimum of 64 bytes', () => {
    for (let length = 0; length <= BROADCAST_BYTES_MAX; length += 61)
      expect(pad(new Uint8Array(length)).length).toBeLessThanOrEqual(Math.max(64, 2 * (length + 2)))
  })

  it('makes the largest allowed broadcast exactly fill a room message', () => {
    const largest = pad(new Uint8Array(BROADCAST_BYTES_MAX))
    const frame = writeFrame(
      { id: new Uint8Array(8), counter: 0 },
      new Uint8Array(largest.length + 16 + 64),
    )
    expect(frame.length).toBe(MESSAGE_BYTES_MAX - PAYLOAD_AT)
    expect(() => pad(new Uint8Array(BROADCAST_BYTES_MAX + 1))).toThrow(RangeError)
  })

  it('is invalid if it contains nonzero bytes, or has the wrong length or size class', () => {
    const good = pad(new Uint8Array(10))
    const changed = (at: number, to: number) =>
      good.map((byte, index) => (index === at ? to : byte))
    expect(unpad(changed(63, 1))).toBeUndefined()
    expect(unpad(changed(12, 1))).toBeUndefined()
    expect(unpad(changed(1, 63))).toBeUndefined()
    expect(unpad(changed(0, 255))).toBeUndefined()
    expect(unpad(Uint8Array.of(...good, ...new Uint8Array(64)))).toBeUndefined()
    expect(unpad(good.subarray(1))).toBeUndefined()
    expect(unpad(new Uint8Array())).toBeUndefined()
    expect(unpad(changed(1, 62))).toEqual(new Uint8Array(62))
  })
})

describe('a broadcast frame', () => {
  it('decodes to what was encoded', () => {
    fc.assert(
      fc.property(ids, counters, fc.constantFrom(...CLASSES), (id, counter, size) => {
        const sealed = new Uint8Array(size + 16 + 64).fill(3)
        expect(readFrame(writeFrame({ id, counter }, sealed))).toEqual({ id, counter, sealed })
      }),
      { numRuns: cases(50) },
    )
  })

  it('is invalid if it has the wrong type or size', () => {
    const frame = writeFrame({ id: new Uint8Array(8), counter: 1 }, new Uint8Array(64 + 16 + 64))
    expect(readFrame(frame)).toBeDefined()
    expect(readFrame(frame.subarray(0, -1))).toBeUndefined()
    expect(readFrame(Uint8Array.of(...frame, 0))).toBeUndefined()
    expect(readFrame(frame.map((byte, at) => (at === 0 ? byte ^ 1 : byte)))).toBeUndefined()
    expect(readFrame(new Uint8Array())).toBeUndefined()
  })
})

describe('a service message', () => {
  const bodies: Readonly<Record<ServiceKind, Uint8Array>> = {
    key: new Uint8Array(64).fill(2),
    want: new Uint8Array(),
  }
  const kinds = Object.keys(SERVICE) as ServiceKind[]

  it.each(kinds)('of kind %s decodes to what was encoded', (kind) => {
    fc.assert(
      fc.property(ids, counters, (id, counter) => {
        const bytes = writeService(tag, kind, { id, counter }, bodies[kind])
        expect(readService(bytes)).toEqual({ kind, tag, id, counter, body: bodies[kind] })
      }),
      { numRuns: cases(50) },
    )
  })

  it.each(kinds)(
    'of kind %s is invalid if it is truncated, extended, or has the wrong body',
    (kind) => {
      const position = { id: new Uint8Array(8), counter: 1 }
      const bytes = writeService(tag, kind, position, bodies[kind])
      for (let length = 0; length < bytes.length; length++)
        expect(readService(bytes.subarray(0, length))).toBeUndefined()
      expect(readService(Uint8Array.of(...bytes, 0))).toBeUndefined()
      expect(readService(writeService(tag, kind, position, new Uint8Array(31)))).toBeUndefined()
    },
  )

  it('of random bytes decodes to a message or to undefined, and never throws', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 180 }), (bytes) => {
        readService(bytes)
        readFrame(bytes)
      }),
    )
  })
})
