// Tests that a byte stream is split into the same frames however it is chunked.

import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { Reader, WireError, Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { FrameSplitter } from '../../../protocol/core/base/formats/frame-splitter.ts'

/**
 * In these tests, a frame is either the byte 0, or the byte 1 followed by a four-byte length and
 * the payload.
 */
function frameLength(header: Uint8Array): number | undefined {
  if (header[0] === 0) {
    return 1
  }

  if (header[0] !== 1) {
    throw new WireError('unknown-type')
  }

  return header.length < 5 ? undefined : 5 + new Reader(header.subarray(1)).u32()
}

const frameOf = (payload: Uint8Array | null) =>
  payload ? new Writer().u8(1).u32(payload.length).bytes(payload).done() : Uint8Array.of(0)

function split(frames: readonly Uint8Array[], chunkBytes: number): Uint8Array[] {
  const stream = frames.reduce((all, frame) => all.bytes(frame), new Writer()).done()
  const splitter = new FrameSplitter(5, frameLength)
  const found: Uint8Array[] = []

  for (let at = 0; at < stream.length; at += chunkBytes) {
    found.push(...splitter.push(stream.subarray(at, at + chunkBytes)))
  }

  expect(splitter.hasPartialFrame).toBe(false)
  return found
}

describe('FrameSplitter', () => {
  test('returns the same frames for every chunk size', async () => {
    const frames = fc.array(fc.option(fc.uint8Array()).map(frameOf))
    await fc.assert(
      fc.property(frames, fc.integer({ min: 1, max: 40 }), (sent, chunkBytes) => {
        expect(split(sent, chunkBytes)).toEqual(sent)
      }),
    )
  })

  test('reassembles a frame that is larger than the initial buffer', () => {
    const frame = frameOf(Uint8Array.from({ length: 400_000 }, (_, at) => at % 251))
    expect(Buffer.compare(split([frame], 9_999)[0] as Uint8Array, frame)).toBe(0)
  })

  test('throws on an invalid header, after yielding the frames before it', () => {
    const frames = new FrameSplitter(5, frameLength).push(Uint8Array.of(0, 9))
    expect(frames.next().value).toEqual(Uint8Array.of(0))
    expect(() => frames.next()).toThrow('unknown-type')
  })
})
