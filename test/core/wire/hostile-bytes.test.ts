// Feeds generated frames to the core's parsers. Each must return a value or throw its typed error,
// and must neither read outside its input nor modify it. test/fuzz/ applies the same checks to all
// decoders, with inputs that coverage guides.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { decodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import {
  FRAME,
  JOIN_SUBPROTOCOL_PREFIX,
  SUBPROTOCOL,
} from '../../../protocol/core/wire/frame-registry.ts'
import { decode, encode, tryDecode } from '../../../protocol/core/wire/frames.ts'
import { newMember, packMember, unpackMember } from '../../../protocol/rooms/server/member.ts'
import { offeredJoin, offersWaypost } from '../../../protocol/rooms/upgrade-headers.ts'
import { cases } from '../../support/cases.ts'
import { checkDecoder } from '../../support/decoder.ts'
import { anyFrame, bytes, frameLike, member } from './arbitrary.ts'

const records = fc.oneof(
  frameLike,
  fc.tuple(member, fc.nat(), bytes).map(([entry, nowMs, more]) => {
    const record = packMember(newMember(entry, nowMs))
    return Uint8Array.from([...record, ...more])
  }),
)
const batches = fc
  .array(anyFrame.map(encode), { maxLength: 70 })
  .map((frames) => encode({ kind: 'batch', frames }))

describe.each([
  ['decode', decode, fc.oneof(frameLike, anyFrame.map(encode))],
  ['tryDecode', tryDecode, fc.oneof(frameLike, anyFrame.map(encode))],
  ['framesOf', splitFrames, fc.oneof(frameLike, batches)],
  ['decodeCbor', decodeCbor, bytes],
  ['unpackMember', unpackMember, records],
] as const)('%s', (_, read, inputs) => {
  it('ignores the surrounding bytes, and does not modify its input', async () => {
    await fc.assert(
      fc.property(inputs, async (given) => void (await checkDecoder(read, given))),
      { numRuns: cases(400) },
    )
  })
})

describe('headers from a client', () => {
  const letters = fc.string({ unit: fc.constantFrom(...'AZaz09-_+/=,. \u00e9'), maxLength: 80 })

  it('base64url has only one valid encoding of each value', async () => {
    await fc.assert(
      fc.property(fc.oneof(letters, fc.string({ unit: 'binary' })), (text) => {
        const read = fromBase64url(text)
        if (read !== undefined) {
          expect(toBase64url(read)).toBe(text)
        }
      }),
      { numRuns: cases(2_000) },
    )
  })

  it('base64url matches Node’s implementation', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 100 }), (given) => {
        const text = toBase64url(given)
        expect(text).toBe(Buffer.from(given).toString('base64url'))
        expect(fromBase64url(text)).toEqual(given)
      }),
    )
  })

  it('a subprotocol header parses to a join or to undefined, and never throws', async () => {
    const frames = fc
      .oneof(anyFrame.map(encode), frameLike)
      .map((frame) => JOIN_SUBPROTOCOL_PREFIX + toBase64url(frame))
    const parts = fc.array(fc.oneof(letters, frames, fc.constant(SUBPROTOCOL)), { maxLength: 4 })
    await fc.assert(
      fc.property(parts, (offered) => {
        const header = offered.join(', ')
        const join = offeredJoin(header)
        if (join === undefined) {
          return
        }

        expect(join.kind).toBe('join')
        expect(header).toContain(toBase64url(encode(join)))
        expect(offersWaypost(header)).toBe(
          offered.some((part) => part.split(',').some((one) => one.trim() === SUBPROTOCOL)),
        )
      }),
    )

    for (const none of [
      null,
      undefined,
      '',
      ',',
      'waypost.join.',
      'waypost.join.=',
      `waypost.join.${'A'.repeat(70_000)}`,
    ]) {
      expect(offeredJoin(none)).toBeUndefined()
    }
  })

  it('only the first join in a subprotocol header counts', () => {
    const other = JOIN_SUBPROTOCOL_PREFIX + toBase64url(Uint8Array.of(FRAME.sweep))
    const join = encode({
      kind: 'join',
      version: 1,
      peer: new Uint8Array(32),
      session: new Uint8Array(16),
      hello: new Uint8Array(),
      metadata: new Uint8Array(),
    })

    expect(offeredJoin(`${other}, ${JOIN_SUBPROTOCOL_PREFIX}${toBase64url(join)}`)).toBeUndefined()
  })
})
