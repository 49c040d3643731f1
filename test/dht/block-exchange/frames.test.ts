// Tests the encoding of block exchange frames, reading them from chunks of any size, and rejecting
// malformed ones.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  BLOCK_BYTES_MAX,
  BLOCK_HEAD_BYTES,
  createAnswerReader,
  createWantReader,
  encodeBlockHead,
  encodeMissing,
  encodeWant,
} from '../../../protocol/dht/block-exchange/frames.ts'
import { BLAKE3, SHA2_256 } from '../../../protocol/dht/types.ts'

const digest = (n: number) => new Uint8Array(32).fill(n)
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')
const join = (...parts: readonly Uint8Array[]) => new Uint8Array(Buffer.concat(parts))

function pieces(bytes: Uint8Array, cuts: readonly number[]): Uint8Array[] {
  const at = [0, ...cuts.map((cut) => cut % (bytes.length + 1)).sort((a, b) => a - b), bytes.length]
  return at.slice(1).map((end, i) => bytes.subarray(at[i] as number, end))
}

describe('block frames', () => {
  it('encode to the expected bytes', () => {
    expect(hex(encodeWant({ code: SHA2_256, digest: digest(0xab) }))).toBe(`0112${'ab'.repeat(32)}`)
    expect(hex(encodeWant({ code: BLAKE3, digest: digest(1) }))).toBe(`011e${'01'.repeat(32)}`)
    expect(hex(encodeBlockHead(0x01020304))).toBe('0201020304')
    expect(hex(encodeMissing())).toBe('03')
  })

  it('can be read from chunks of any size', async () => {
    const wants = [1, 2, 3].map(
      (n) => ({ code: n === 2 ? BLAKE3 : SHA2_256, digest: digest(n) }) as const,
    )
    const blocks = [
      new Uint8Array(3).fill(7),
      undefined,
      new Uint8Array(),
      new Uint8Array(200).fill(9),
    ]

    const wanted = join(...wants.map(encodeWant))
    const answered = join(
      ...blocks.map((block) =>
        block ? join(encodeBlockHead(block.length), block) : encodeMissing(),
      ),
    )

    await fc.assert(
      fc.property(fc.array(fc.nat(1_000), { maxLength: 12 }), (cuts) => {
        const [reader, answers] = [createWantReader(), createAnswerReader()]
        expect(pieces(wanted, cuts).flatMap((piece) => [reader(piece)].flat())).toEqual(wants)
        expect(pieces(answered, cuts).flatMap((piece) => [answers(piece)].flat())).toEqual(
          blocks.map((bytes) => (bytes ? { kind: 'block', bytes } : { kind: 'missing' })),
        )
      }),
    )
  })

  it('may carry the largest block, but not one byte more', () => {
    const largest = createAnswerReader()
    expect(largest(encodeBlockHead(BLOCK_BYTES_MAX))).toEqual([])
    expect(largest(new Uint8Array(BLOCK_BYTES_MAX - 1))).toEqual([])
    expect(largest(new Uint8Array(1))).toHaveLength(1)
    expect(createAnswerReader()(encodeBlockHead(BLOCK_BYTES_MAX + 1))).toBe('too-large')
    expect(BLOCK_HEAD_BYTES).toBe(encodeBlockHead(0).length)
  })

  it('are malformed if their kind or hash function is unknown', () => {
    for (const bytes of [[0], [2, 0], [1, 0x13], [255]]) {
      expect(createWantReader()(Uint8Array.from(bytes))).toBe('malformed')
    }

    for (const bytes of [[0], [1], [4]]) {
      expect(createAnswerReader()(Uint8Array.from(bytes))).toBe('malformed')
    }
  })
})
