// Runs the examples of WIRE.md. `encode` and `decode` must agree with each block. These blocks are
// the golden bytes.

import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import { concat, WireError } from '../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { CARD, LINK_FRAME, PART } from '../../../protocol/core/link/frames.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import {
  DECLINE,
  FRAME,
  MEMBER_STATE,
  REFUSAL,
  REJECTION,
} from '../../../protocol/core/wire/frame-registry.ts'
import { decode, encode, type Frame, type JoinFrame } from '../../../protocol/core/wire/frames.ts'
import {
  encodeSignal,
  type SignalFrame,
  tryDecodeSignal,
} from '../../../protocol/core/wire/signal-frames.ts'
import { ROOM_MESSAGE, readFrame } from '../../../protocol/rooms/delivery/frames.ts'
import {
  joinSubprotocols,
  offeredJoin,
  offeredPass,
} from '../../../protocol/rooms/upgrade-headers.ts'
import { readPass } from '../../support/clients/passes.ts'
import {
  annotated,
  type Block,
  blocksOf,
  columns,
  literal,
  tablesUnder,
  toHex,
} from './notation.ts'

const page = readFileSync(new URL('../../../protocol/core/wire/WIRE.md', import.meta.url), 'utf8')
const blocks = blocksOf(page)
const of = (language: string) => blocks.filter(({ words }) => words[0] === language)
const at = (block: Block) => `WIRE.md:${block.line}`
const rows = (language: string) =>
  of(language).flatMap((block) =>
    block.lines.map((line) => ({ ...columns(line), where: `${at(block)}: ${line}` })),
  )

/** The word after a block's language is the `kind` of its value, if that has one. */
function examplesOf(language: string) {
  expect(of(language)).not.toEqual([])

  return of(language).map((block) => {
    const { bytes, value } = annotated(block)
    const [, kind] = block.words
    return { bytes, value: kind ? { kind, ...value } : value, where: at(block) }
  })
}

function problemOf(read: () => unknown): string {
  try {
    read()
  } catch (error) {
    if (error instanceof WireError) {
      return error.problem
    }

    throw error
  }

  return 'nothing was refused'
}

describe('WIRE.md', () => {
  it.each(of('wire').map((block) => [block.words.slice(1).join(' '), at(block), block] as const))(
    'has an example of the %s frame whose bytes match the codec (%s)',
    (_, __, block) => {
      const [, kind, note] = block.words
      const { bytes, value } = annotated(block)
      const frame = { kind, ...value } as Frame
      expect(decode(bytes)).toEqual(frame)

      if (note === undefined) {
        expect(toHex(encode(frame))).toBe(toHex(bytes))
      } else {
        expect(note).toBe('decode-only')
      }
    },
  )

  it.each<[string, t.Codec<unknown>]>([
    ['link', LINK_FRAME],
    ['card', CARD],
    ['part', PART],
    ['room-message', ROOM_MESSAGE],
  ])('has %s examples whose bytes match the codec', (language, codec) => {
    for (const { bytes, value, where } of examplesOf(language)) {
      expect(t.decode(codec, bytes), where).toEqual(value)
      expect(toHex(t.encode(codec, value)), where).toBe(toHex(bytes))
    }
  })

  it('has signals whose bytes match the codec', () => {
    for (const { bytes, value, where } of examplesOf('signal')) {
      expect(tryDecodeSignal(bytes), where).toEqual(value)
      expect(toHex(encodeSignal(value as SignalFrame)), where).toBe(toHex(bytes))
    }
  })

  it("has the header of a room's frame", () => {
    const origin = { room: 'lobby', session: new Uint8Array(16), stay: 1 }
    const signature = new Uint8Array(64)

    for (const { bytes, value } of examplesOf('header')) {
      expect(readFrame(origin, concat([bytes, signature]))?.header).toEqual(value)
    }
  })

  it('has a block for each frame in the registry, under the heading of the frame', () => {
    expect(new Set(of('wire').map(({ words }) => words[1]))).toEqual(new Set(Object.keys(FRAME)))
    const headed = [...page.matchAll(/`(\w+)` (0x[0-9a-f]{2})/g)].map(([, name, type]) => [
      name,
      Number(type),
    ])
    expect(Object.fromEntries(headed)).toEqual(FRAME)
  })

  it.each([
    ['refusal', REFUSAL],
    ['member', MEMBER_STATE],
    ['ack', REJECTION],
    ['decline', DECLINE],
  ] as const)('lists every reason code of the %s frame', (frame, table) => {
    const listed = (tablesUnder(page).get(frame) ?? []).map(([number, name]) => [
      name,
      Number(number),
    ])
    expect(Object.fromEntries(listed)).toEqual(table)
  })

  it('shows the join and the pass in the upgrade request', () => {
    const [block] = of('upgrade')
    const [bytes = '', pass = '', header = ''] = block?.lines ?? []
    const join = decode(literal(bytes) as Uint8Array) as JoinFrame
    expect(joinSubprotocols(join, pass).join(', ')).toBe(header)
    expect(offeredPass(header)).toBe(pass)
    expect(readPass(pass)?.subject).toEqual(join.peer)
    expect(offeredJoin(header)).toEqual(join)
  })

  it.each(of('cbor').map((block) => [block.words[1], annotated(block)] as const))(
    'shows the correct CBOR encoding of a channel %s',
    (_, { bytes, value }) => {
      expect(decodeCbor(bytes)).toEqual(Object.values(value))
      expect(toHex(encodeCbor(Object.values(value), ''))).toBe(toHex(bytes))
    },
  )

  it.each([
    ['refused', decode],
    ['refused-message', splitFrames],
  ] as const)('names the right error for each %s block', (language, read) => {
    expect(rows(language).length).toBeGreaterThan(0)
    for (const { bytes, said, where } of rows(language)) {
      expect(
        problemOf(() => read(bytes)),
        where,
      ).toBe(said.split(':')[0])
    }
  })
})
