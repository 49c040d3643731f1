// Tests compute's frames, its compression of values, and its vector arithmetic.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { readFrames, writeFrame } from '../../../client/features/compute/stream-frames.ts'
import {
  decodeValues,
  encodeLeavingResidual,
} from '../../../protocol/features/compute/averaging/compression.ts'
import { segmentBounds } from '../../../protocol/features/compute/averaging/uplinks.ts'
import {
  encodeFrame,
  type Frame,
  tryDecodeFrame,
} from '../../../protocol/features/compute/frames.ts'
import { cases } from '../../support/cases.ts'

const vectors = fc.float32Array({
  min: -(2 ** 90),
  max: 2 ** 90,
  noNaN: true,
  minLength: 1,
  maxLength: 2_100,
  size: 'max',
})
const lossy = fc.constantFrom('int8' as const, 'top' as const)

it('splits a vector into decoded values and a residual that add up to the original', async () => {
  const property = fc.property(vectors, lossy, (vector, compress) => {
    const error = vector.slice()
    const decoded = decodeValues(
      encodeLeavingResidual(error, compress, 1 / 64),
      vector.length,
      compress,
    )!
    const tolerance = Math.max(...vector.map(Math.abs)) / 1e5 + 1e-37

    return vector.every((value, i) => Math.abs(decoded[i]! + error[i]! - value) <= tolerance)
  })

  await fc.assert(property, { numRuns: cases(30) })
})

it('keeps the largest values with `top` compression, however far apart their positions are', () => {
  const vector = new Float32Array(2_000).fill(0.001)
  for (const index of [0, 700, 1_999]) {
    vector[index] = -127
  }

  const decoded = decodeValues(encodeLeavingResidual(vector, 'top', 1 / 700), 2_000, 'top')!
  expect([...decoded.keys()].filter((index) => decoded[index] === -127)).toEqual([0, 700, 1_999])
})

it('does not let equal values crowd out a larger one with `top` compression', () => {
  const encoded = encodeLeavingResidual(Float32Array.of(1, 1, 127, 0), 'top', 1 / 2)
  expect([...decodeValues(encoded, 4, 'top')!]).toEqual([1, 0, 127, 0])
})

it('either rejects arbitrary bytes or decodes them to finite values', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 8, maxLength: 8 }), lossy, (bytes, compress) =>
      (decodeValues(bytes, compress === 'top' ? 600 : 4, compress) ?? []).every(Number.isFinite),
    ),
  )
})

it.each([Number.NaN, Infinity])('rejects uncompressed values that include %f', (value) => {
  expect(decodeValues(new Uint8Array(Float32Array.of(1, value).buffer), 2, 'none')).toBeUndefined()
})

it('sizes segments by uplink speed, but gives a peer that exaggerates its speed at most twice an equal share', () => {
  const bounds = (...kbps: number[]) => segmentBounds(kbps, 1_000)

  expect(bounds(7_000, 9_000, 10_000, 15_000)).toEqual([0, 250, 500, 750, 1_000])
  expect(bounds(10_000, 10_000, 20_000)).toEqual([0, 250, 500, 1_000])
  expect(bounds(4e9, 5_000, 5_000, 5_000)[1]).toBeLessThanOrEqual(500)
})

it('either rejects arbitrary bytes, or decodes them to a frame that encodes to the same bytes', async () => {
  await fc.assert(
    fc.property(fc.nat(15), fc.array(fc.nat(2), { maxLength: 30 }), (kind, rest) => {
      const bytes = Uint8Array.of(kind, ...rest)
      const frame = tryDecodeFrame(bytes)
      if (frame !== undefined) {
        expect(encodeFrame(frame)).toEqual(bytes)
      }
    }),
  )
})

it('reads frames from a stream that splits them at arbitrary points', async () => {
  const frames: Frame[] = [
    { kind: 'heartbeat' },
    { kind: 'baseData', tag: 'é', history: [1, 2], data: new Uint8Array(2_000).fill(7) },
  ]
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>({
    transform(chunk, controller) {
      for (let at = 0; at < chunk.length; at += 3) {
        controller.enqueue(chunk.slice(at, at + 3))
      }
    },
  })

  const writer = writable.getWriter()
  void Promise.all([...frames.map((frame) => writeFrame(writer, frame)), writer.close()])
  const read: Frame[] = []

  for await (const frame of readFrames(readable)) {
    read.push(frame)
  }

  expect(read).toEqual(frames)
})

it('fails a stream as soon as a frame announces a length above the limit', async () => {
  const readable = new ReadableStream({
    start: (controller) => controller.enqueue(Uint8Array.of(255, 0, 0, 0)),
  })
  await expect(readFrames(readable).next()).rejects.toThrow('bad-value')
})
