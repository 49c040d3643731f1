// Runs the examples of protocol/core/streams/README.md. Also checks that each message decodes to
// what was encoded, and that all other bytes give a WireError.

import { readFileSync } from 'node:fs'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { WireError, Writer } from '../../../protocol/core/base/formats/bytes.ts'
import {
  decodeStreams,
  STREAM_FRAME,
  STREAM_REFUSAL,
  type StreamFrame,
  type StreamRefusal,
  writeStreamFrame,
  writeStreamsHeader,
} from '../../../protocol/core/streams/frames.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { cases } from '../../support/cases.ts'
import { bytes, u32 } from '../wire/arbitrary.ts'
import { annotated, type Block, blocksOf, columns, tablesUnder, toHex } from '../wire/notation.ts'

const page = readFileSync(
  new URL('../../../protocol/core/streams/README.md', import.meta.url),
  'utf8',
)
const blocks = (language: string) => blocksOf(page).filter(({ words }) => words[0] === language)

interface Message {
  readonly from: number
  readonly to: number
  readonly frames: readonly StreamFrame[]
}

function encoded({ from, to, frames }: Message): Uint8Array {
  const writer = new Writer()
  writeStreamsHeader(from, to, writer)

  for (const frame of frames) {
    writeStreamFrame(frame, writer)
  }

  return writer.done()
}

const label = fc
  .string({ unit: 'grapheme', maxLength: 40 })
  .filter((text) => new TextEncoder().encode(text).length < 256)
const FRAMES: { readonly [Kind in StreamFrame['kind']]: fc.Arbitrary<StreamFrame> } = {
  open: fc.record({ kind: fc.constant('open' as const), stream: u32, label }),
  data: fc.record({ kind: fc.constant('data' as const), stream: u32, bytes }),
  erased: fc.record({ kind: fc.constant('erased' as const), stream: u32, bytes }),
  end: fc.record({ kind: fc.constant('end' as const), stream: u32 }),
  accept: fc.record({ kind: fc.constant('accept' as const), stream: u32 }),
  confirm: fc.record({ kind: fc.constant('confirm' as const), stream: u32 }),
  reset: fc.record({ kind: fc.constant('reset' as const), stream: u32, code: u32 }),
  stop: fc.record({ kind: fc.constant('stop' as const), stream: u32, code: u32 }),
  refuse: fc.record({
    kind: fc.constant('refuse' as const),
    stream: u32,
    reason: fc.constantFrom(...(Object.keys(STREAM_REFUSAL) as StreamRefusal[])),
  }),
  window: fc.record({ kind: fc.constant('window' as const), stream: u32, moreBytes: u32 }),
  abandon: fc.record({
    kind: fc.constant('abandon' as const),
    receiverInstance: u32,
    senderNextId: u32,
    receiverNextId: u32,
  }),
}
const anyMessage: fc.Arbitrary<Message> = fc.record(
  { from: u32, to: u32, frames: fc.array(fc.oneof(...Object.values(FRAMES)), { maxLength: 8 }) },
  { noNullPrototype: true },
)

function problemOf(message: Uint8Array): string {
  try {
    decodeStreams(message)
  } catch (error) {
    if (error instanceof WireError) {
      return error.problem
    }

    throw error
  }

  return 'nothing was refused'
}

describe('the streams README', () => {
  it.each(blocks('streams').map((block) => [block.line, block] as const))(
    'has an example whose bytes match the described message (line %i)',
    (_, block: Block) => {
      const { bytes, value } = annotated(block)
      expect(decodeStreams(bytes)).toEqual(value)
      expect(toHex(encoded(value as unknown as Message))).toBe(toHex(bytes))
    },
  )

  it('documents every frame type and every refusal reason', () => {
    const shown = blocks('streams').flatMap((block) => decodeStreams(annotated(block).bytes).frames)
    expect(new Set(shown.map(({ kind }) => kind))).toEqual(new Set(Object.keys(STREAM_FRAME)))
    const reasons = [...tablesUnder(page).values()]
      .flat()
      .map(([number, name]) => [name, Number(number)])
    expect(Object.fromEntries(reasons)).toEqual(STREAM_REFUSAL)
  })

  it('states the correct error for each example of an invalid message', () => {
    const lines = blocks('refused').flatMap(({ lines }) => lines)
    expect(lines.length).toBeGreaterThan(5)

    for (const line of lines) {
      const { bytes, said } = columns(line)
      expect(problemOf(bytes), line).toBe(said.split(':')[0])
    }
  })
})

describe('stream frame numbers', () => {
  it('never change, and do not overlap with the core frame numbers', () => {
    expect(STREAM_FRAME).toEqual({
      open: 0x50,
      data: 0x51,
      end: 0x52,
      reset: 0x53,
      stop: 0x54,
      refuse: 0x55,
      window: 0x56,
      abandon: 0x57,
      accept: 0x58,
      confirm: 0x59,
      erased: 0x5a,
    })

    expect(STREAM_REFUSAL).toEqual({
      unwanted: 1,
      'too-many': 2,
      'not-allowed': 3,
      'not-a-member': 4,
      'too-many-waiting': 5,
      malformed: 6,
    })

    const taken = new Set<number>(Object.values(FRAME))
    for (const number of Object.values(STREAM_FRAME)) {
      expect(taken.has(number)).toBe(false)
    }
  })
})

describe('a streams message', () => {
  it('decodes to what was encoded', async () => {
    await fc.assert(
      fc.property(anyMessage, (message) => {
        expect(decodeStreams(encoded(message))).toEqual(message)
      }),
    )
  })

  it('that was modified is either refused or is the canonical encoding of another message', async () => {
    await fc.assert(
      fc.property(
        anyMessage,
        fc.nat(),
        fc.integer({ min: 0, max: 255 }),
        fc.nat(),
        (message, at, by, cut) => {
          const whole = encoded(message)
          whole[at % whole.length] = (whole[at % whole.length] ?? 0) ^ by
          const bytes = whole.subarray(0, whole.length - (cut % 4))
          if (problemOf(bytes) !== 'nothing was refused') {
            return
          }

          expect(toHex(encoded(decodeStreams(bytes)))).toBe(toHex(bytes))
        },
      ),
      { numRuns: cases(1_000) },
    )
  })
})
