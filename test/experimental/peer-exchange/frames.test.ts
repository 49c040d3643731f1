// Runs the examples in protocol/experimental/peer-exchange/README.md. Frames must be the same after
// encoding and decoding, and malformed bytes must be rejected.

import { readFileSync } from 'node:fs'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  ANSWER_BYTES_MAX,
  encodePex,
  PEX_FRAME,
  type PexFrame,
  tryDecodePex,
} from '../../../protocol/experimental/peer-exchange/frames.ts'
import { u32 } from '../../core/wire/arbitrary.ts'
import { annotated, blocksOf, columns, toHex } from '../../core/wire/notation.ts'
import { cases } from '../../support/cases.ts'

const page = readFileSync(
  new URL('../../../protocol/experimental/peer-exchange/README.md', import.meta.url),
  'utf8',
)
const blocks = (language: string) => blocksOf(page).filter(({ words }) => words[0] === language)

const plain = { noNullPrototype: true }
const known = fc.array(fc.uint8Array({ minLength: 8, maxLength: 8 }), { maxLength: 32 })
const edges = fc.array(fc.webUrl({ size: 'small' }), { maxLength: 4 })
const records = fc.array(fc.uint8Array({ minLength: 1, maxLength: 60 }), { maxLength: 8 })
const anyFrame: fc.Arbitrary<PexFrame> = fc.oneof(
  fc.record({ kind: fc.constant('request' as const), token: u32, known }, plain),
  fc.record({ kind: fc.constant('answer' as const), token: u32, edges, records }, plain),
)

describe('protocol/experimental/peer-exchange/README.md', () => {
  it.each(blocks('introduction').map((block) => [block.words[1], block] as const))(
    'shows the bytes of %s',
    (kind, block) => {
      const { bytes, value } = annotated(block)
      const frame = { kind, ...value } as unknown as PexFrame
      expect(tryDecodePex(bytes)).toEqual(frame)
      expect(toHex(encodePex(frame))).toBe(toHex(bytes))
    },
  )

  it('has examples of every frame, and of malformed frames', () => {
    const shown = new Set(blocks('introduction').map(({ words }) => words[1]))
    expect(shown).toEqual(new Set(Object.keys(PEX_FRAME)))
    const lines = blocks('malformed').flatMap(({ lines }) => lines)
    expect(lines.length).toBeGreaterThan(10)

    for (const line of lines) {
      expect(tryDecodePex(columns(line).bytes), line).toBeUndefined()
    }
  })
})

describe('a peer exchange frame', () => {
  it('survives a round trip', async () => {
    await fc.assert(
      fc.property(anyFrame, (frame) => {
        expect(tryDecodePex(encodePex(frame))).toEqual(frame)
      }),
    )
  })

  it('has exactly one valid encoding', async () => {
    await fc.assert(
      fc.property(
        anyFrame,
        fc.nat(),
        fc.integer({ min: 0, max: 255 }),
        fc.nat(),
        (frame, at, by, cut) => {
          const whole = encodePex(frame)
          whole[at % whole.length] = (whole[at % whole.length] ?? 0) ^ by
          const bytes = whole.subarray(0, whole.length - (cut % 4))
          const read = tryDecodePex(bytes)
          if (read !== undefined) {
            expect(toHex(encodePex(read))).toBe(toHex(bytes))
          }
        },
      ),
      { numRuns: cases(1_000) },
    )
  })

  it('is malformed if it is longer than the longest answer', () => {
    const bytes = new Uint8Array(ANSWER_BYTES_MAX + 1)
    bytes[0] = PEX_FRAME.answer
    expect(tryDecodePex(bytes)).toBeUndefined()
  })
})
