// Tests that every frame in the registry round-trips and has only one encoding, and that all other
// input throws a WireError.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { WireError } from '../../../protocol/core/base/formats/bytes.ts'
import { FRAME, type FrameKind } from '../../../protocol/core/wire/frame-registry.ts'
import { decode, encode, type Frame, tryDecode } from '../../../protocol/core/wire/frames.ts'
import { cases } from '../../support/cases.ts'
import { anyFrame, FRAMES, frameLike, KINDS } from './arbitrary.ts'
import { toHex } from './notation.ts'

/**
 * Returns the decoded frame, or the name of the decoding problem. Any error other than a WireError
 * fails the test.
 */
function read(bytes: Uint8Array): Frame | string {
  try {
    return decode(bytes)
  } catch (error) {
    if (error instanceof WireError) {
      return error.problem
    }

    throw error
  }
}

/** Asserts that the bytes are either refused or are the canonical encoding of a frame. */
function expectRefusedOrCanonical(bytes: Uint8Array): void {
  const frame = read(bytes)

  // A welcome frame ignores trailing bytes, so it has more than one valid encoding.
  if (typeof frame === 'string' || frame.kind === 'welcome') {
    return
  }

  expect(toHex(encode(frame))).toBe(toHex(bytes))
}

/** Sizes of the fixed-length frames. Such a frame is refused if it has any other length. */
const SIZES: Partial<Record<FrameKind, number>> = {
  refusal: 7,
  swept: 7,
  sweep: 1,
  probe: 5,
  pingWanted: 5,
  nextSweep: 9,
  drained: 5,
  passWanted: 1,
  appended: 5,
}
/** Minimum sizes of the variable-length frames. */
const LEAST_SIZES: Partial<Record<FrameKind, number>> = {
  batch: 1,
  awaiting: 1,
  join: 53,
  welcome: 55,
  roster: 2,
  member: 79,
  append: 11,
  logged: 11,
  metadata: 5,
  pass: 1,
  access: 18,
  relay: 5,
  broadcast: 5,
}

describe.each(KINDS)('%s', (kind) => {
  const frames = FRAMES[kind] as fc.Arbitrary<Frame>

  it('a frame decodes to what was encoded', async () => {
    await fc.assert(
      fc.property(frames, (frame) => {
        expect(decode(encode(frame))).toEqual(frame)
      }),
    )
  })

  it('a truncated frame is refused, or is another valid frame', async () => {
    const least = SIZES[kind] ?? LEAST_SIZES[kind]
    if (least === undefined) {
      throw new Error(`add the size of a ${kind} frame to SIZES or LEAST_SIZES`)
    }

    const cutAnywhere = (frame: Frame) => {
      const whole = encode(frame)
      for (let length = 0; length < whole.length; length++) {
        const cut = whole.subarray(0, length)
        if (length < least) {
          expect(read(cut)).toBe(length === 0 ? 'empty' : 'truncated')
        } else {
          expectRefusedOrCanonical(cut)
        }
      }
    }

    await fc.assert(fc.property(frames, cutAnywhere), { numRuns: cases(50) })
  })

  it('an extended frame is refused, or is another valid frame', async () => {
    const goOn = (frame: Frame, more: Uint8Array) => {
      const longer = Uint8Array.from([...encode(frame), ...more])
      if (SIZES[kind] !== undefined) {
        expect(read(longer)).toBe('trailing')
      } else if (kind === 'welcome') {
        expect(read(longer)).toEqual(frame)
      } else {
        expectRefusedOrCanonical(longer)
      }
    }

    await fc.assert(fc.property(frames, fc.uint8Array({ minLength: 1, maxLength: 60 }), goOn))
  })

  it('a changed frame is refused, or is another valid frame', async () => {
    const perturb = (frame: Frame, at: number, by: number) => {
      const bytes = encode(frame)
      bytes[at % bytes.length] = (bytes[at % bytes.length] ?? 0) ^ by
      expectRefusedOrCanonical(bytes)
    }

    await fc.assert(fc.property(frames, fc.nat(), fc.integer({ min: 1, max: 255 }), perturb), {
      numRuns: cases(300),
    })
  })
})

describe('length fields', () => {
  const peer = new Uint8Array(32)
  const session = new Uint8Array(16)
  const member = {
    address: 1,
    peer,
    session,
    state: 'connected',
    sinceMs: 1,
    changedAtMs: 1,
    mark: { number: 0, seenAtMs: 0 },
    credentials: new Uint8Array(),
    metadata: new Uint8Array([1, 2, 3]),
  } as const

  it.each([
    ['a frame in a batch', { kind: 'batch', frames: [new Uint8Array([FRAME.sweep, 0, 0])] }, 1],
    [
      'a hello',
      {
        kind: 'join',
        version: 1,
        peer,
        session,
        hello: Uint8Array.of(1, 2, 3),
        metadata: new Uint8Array(),
      },
      51,
    ],
    ['metadata in a roster', { kind: 'roster', last: true, members: [member] }, 78],
  ] as const)(
    '%s is refused if its declared length is too long, and never decodes to the same frame if it is too short',
    (_, frame: Frame, at) => {
      const bytes = encode(frame)
      const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
      expect(view.getUint16(at)).toBe(3)

      for (const claimed of [4, 5, 0x7fff, 0x8000, 0xffff]) {
        view.setUint16(at, claimed)
        expect(read(bytes)).toBe('truncated')
      }

      for (const claimed of [0, 1, 2]) {
        view.setUint16(at, claimed)
        expectRefusedOrCanonical(bytes)
        expect(read(bytes)).not.toEqual(frame)
      }
    },
  )
})

describe('decode', () => {
  it('throws only a WireError, for any bytes', async () => {
    await fc.assert(fc.property(frameLike, expectRefusedOrCanonical), { numRuns: cases(5_000) })
  })

  it('refuses each type that is not in the registry', () => {
    const known = new Set<number>(Object.values(FRAME))
    for (let type = 0; type <= 0xff; type++) {
      if (!known.has(type)) {
        expect(read(Uint8Array.of(type, 0, 0, 0))).toBe('unknown-type')
      }
    }
  })

  it('returns bytes as views, so that relaying copies nothing', () => {
    const bytes = encode({ kind: 'relay', address: 7, payload: new Uint8Array([1, 2, 3]) })
    const frame = decode(bytes)
    expect(frame.kind === 'relay' && frame.payload.buffer).toBe(bytes.buffer)
  })

  it('throws for exactly those inputs for which tryDecode returns undefined', async () => {
    await fc.assert(
      fc.property(fc.oneof(frameLike, anyFrame.map(encode)), (bytes) => {
        const frame = read(bytes)
        expect(tryDecode(bytes)).toEqual(typeof frame === 'string' ? undefined : frame)
      }),
    )
  })
})
