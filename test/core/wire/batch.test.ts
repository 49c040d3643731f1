// Tests batching. Frames are unpacked in the order in which they were packed, and use as few
// messages as the limits allow.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { WireError } from '../../../protocol/core/base/formats/bytes.ts'
import {
  BATCH_FRAMES_MAX,
  MESSAGE_BYTES_MAX,
  packMessages,
  splitFrames,
} from '../../../protocol/core/wire/batch.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'

/**
 * Returns a frame of `length` bytes that is filled with `number`, so that a test can check the
 * order of frames.
 */
function sized(length: number, number: number): Uint8Array {
  const frame = new Uint8Array(length).fill(number)
  frame[0] = FRAME.relay
  return frame
}

const sizes = fc.oneof(
  fc.integer({ min: 1, max: 60 }),
  fc.integer({ min: 1, max: MESSAGE_BYTES_MAX }),
  fc.constantFrom(
    1,
    MESSAGE_BYTES_MAX - 5,
    MESSAGE_BYTES_MAX - 4,
    MESSAGE_BYTES_MAX - 3,
    MESSAGE_BYTES_MAX,
  ),
)
const frameLists = fc.array(sizes, { maxLength: 150 }).map((list) => list.map(sized))

describe('packing frames into messages', () => {
  it('preserves the frames and their order', async () => {
    await fc.assert(
      fc.property(frameLists, (frames) => {
        const out = packMessages(frames).flatMap((message) => splitFrames(message))
        expect(out.length).toBe(frames.length)

        for (const [i, frame] of out.entries()) {
          expect(Buffer.compare(frame, frames[i]!)).toBe(0)
        }
      }),
    )
  })

  it('keeps each message within its limits, and packs as many frames as fit', async () => {
    await fc.assert(
      fc.property(frameLists, (frames) => {
        const messages = packMessages(frames)
        const bytesOf = (list: readonly Uint8Array[]) =>
          list.reduce((sum, frame) => sum + 2 + frame.length, 1)

        for (const [i, message] of messages.entries()) {
          const inside = splitFrames(message)
          expect(message.length <= MESSAGE_BYTES_MAX && inside.length <= BATCH_FRAMES_MAX).toBe(
            true,
          )
          const next = messages[i + 1]
          if (next === undefined || inside.length === BATCH_FRAMES_MAX) {
            continue
          }

          expect(bytesOf([...inside, splitFrames(next)[0]!])).toBeGreaterThan(MESSAGE_BYTES_MAX)
        }
      }),
    )
  })

  it('sends a single frame unchanged', () => {
    const frame = sized(10, 1)
    expect(packMessages([frame])[0]).toBe(frame)
    expect(packMessages([])).toEqual([])
  })

  it('puts at most 64 frames into a batch', () => {
    const packed = (count: number) =>
      Uint8Array.from([
        FRAME.batch,
        ...Array.from({ length: count }, () => [0, 1, FRAME.sweep]).flat(),
      ])

    expect(splitFrames(packed(BATCH_FRAMES_MAX)).length).toBe(BATCH_FRAMES_MAX)
    expect(() => splitFrames(packed(BATCH_FRAMES_MAX + 1))).toThrow(WireError)
  })
})
