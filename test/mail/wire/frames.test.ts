// Tests the frames of a mailbox socket. Each frame has exactly one encoding, which the README
// shows, and any other bytes cause a WireError.

import { readFileSync } from 'node:fs'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import { WireError } from '../../../protocol/core/base/formats/bytes.ts'
import {
  encodeMail,
  MAIL_FRAME,
  type MailFrame,
  tryDecodeMail,
} from '../../../protocol/mail/frames.ts'
import { MAILBOX_ACK_IDS_MAX } from '../../../protocol/mail/mailbox/limits.ts'
import {
  encodePutRequest,
  MAIL_PROOF,
  type Proof,
  tryDecodePutRequest,
} from '../../../protocol/mail/put-request.ts'
import { annotated, type Block, blocksOf, toHex } from '../../core/wire/notation.ts'
import { cases } from '../../support/cases.ts'
import { decodeMail } from './decode.ts'

type MailFrameKind = MailFrame['kind']

const u8 = fc.integer({ min: 0, max: 0xff })
const u16 = fc.integer({ min: 0, max: 0xffff })
const u32 = fc.integer({ min: 0, max: 0xffff_ffff })
const exactly = (length: number) => fc.uint8Array({ minLength: length, maxLength: length })
const rest = fc.uint8Array({ maxLength: 40 })
const priority = fc.constantFrom(...PRIORITIES)

const proof: fc.Arbitrary<Proof> = fc.oneof(
  fc.record(
    { kind: fc.constant('access' as const), day: u32, mac: exactly(16) },
    { noNullPrototype: true },
  ),
  fc.record(
    { kind: fc.constant('proofOfWork' as const), challenge: exactly(32), proofOfWork: exactly(64) },
    { noNullPrototype: true },
  ),
)
const request = { priority, ttlS: u32, proof, envelope: rest }

const FIELDS: Readonly<Record<MailFrameKind, Readonly<Record<string, fc.Arbitrary<unknown>>>>> = {
  hello: { version: u8, envelopes: u32, bytes: u32, cursor: rest },
  ready: { version: u8, keepAliveMs: u32, stored: u32, oneTimeLeft: u16 },
  envelope: { id: exactly(16), priority, storedAtMs: u32, cursor: exactly(34), envelope: rest },
  ack: { ids: fc.array(exactly(16), { maxLength: 5 }) },
  prekeysLeft: { left: u16 },
  signedPrekey: { publicKey: rest },
  deviceReplaced: {
    atMs: u32,
    device: fc.record({ id: fc.string(), name: fc.string() }),
    by: fc.record({ id: fc.string(), name: fc.string() }),
  },
}
const KINDS = Object.keys(MAIL_FRAME) as MailFrameKind[]

function framesOf(kind: MailFrameKind): fc.Arbitrary<MailFrame> {
  const record: unknown = fc.record(
    { kind: fc.constant(kind), ...FIELDS[kind] },
    { noNullPrototype: true },
  )

  return record as fc.Arbitrary<MailFrame>
}
const anyFrame = fc.oneof(...KINDS.map(framesOf))
const frameLike = fc.oneof(
  fc.uint8Array({ maxLength: 200 }),
  fc
    .tuple(fc.constantFrom(...Object.values(MAIL_FRAME)), fc.uint8Array({ maxLength: 160 }))
    .map(([type, rest]) => Uint8Array.from([type, ...rest])),
)

/**
 * Returns the decoded frame, or the `problem` code if decoding throws a WireError. Any other error
 * fails the test.
 */
function read(bytes: Uint8Array): MailFrame | string {
  try {
    return decodeMail(bytes)
  } catch (error) {
    if (error instanceof WireError) {
      return error.problem
    }

    throw error
  }
}

function expectRefusedOrCanonical(bytes: Uint8Array): void {
  const frame = read(bytes)
  expect(tryDecodeMail(bytes)).toEqual(typeof frame === 'string' ? undefined : frame)

  // A `ready` frame may have unknown trailing bytes.
  if (typeof frame === 'string' || frame.kind === 'ready') {
    return
  }

  expect(toHex(encodeMail(frame))).toBe(toHex(bytes))
}

describe.each(KINDS)('mail frame: %s', (kind) => {
  const frames = framesOf(kind)

  it('decodes to what was encoded', async () => {
    await fc.assert(
      fc.property(frames, (frame) => {
        expect(decodeMail(encodeMail(frame))).toEqual(frame)
      }),
    )
  })

  it('is either rejected or decoded as another valid frame when truncated, extended or altered', async () => {
    const spoil = (frame: MailFrame, cut: number, more: Uint8Array, at: number, by: number) => {
      const whole = encodeMail(frame)
      expectRefusedOrCanonical(whole.subarray(0, cut % whole.length))
      expectRefusedOrCanonical(Uint8Array.from([...whole, ...more]))
      const bytes = whole.slice()
      bytes[at % bytes.length] = (bytes[at % bytes.length] ?? 0) ^ by
      expectRefusedOrCanonical(bytes)
    }

    const flip = fc.integer({ min: 1, max: 255 })
    await fc.assert(fc.property(frames, fc.nat(), rest, fc.nat(), flip, spoil), {
      numRuns: cases(300),
    })
  })
})

const EXACT: Partial<Record<MailFrameKind, number>> = { prekeysLeft: 3 }
it.each(Object.entries(EXACT))('a %s frame has exactly %i bytes', async (kind, size) => {
  await fc.assert(
    fc.property(framesOf(kind as MailFrameKind), (frame) => {
      const whole = encodeMail(frame)
      expect(whole.length).toBe(size)
      expect(read(whole.subarray(0, size - 1))).toBe('truncated')
      expect(read(Uint8Array.from([...whole, 0]))).toBe('trailing')
    }),
    { numRuns: 20 },
  )
})

it('a ready frame may have trailing bytes, so that later versions can add fields', () => {
  const frame = { kind: 'ready', version: 1, keepAliveMs: 2, stored: 3, oneTimeLeft: 4 } as const
  expect(read(Uint8Array.from([...encodeMail(frame), 1, 2, 3]))).toEqual(frame)
})

it('an ack frame is rejected if it has too many ids', () => {
  const ids = Array.from({ length: MAILBOX_ACK_IDS_MAX }, () => new Uint8Array(16))
  expect(tryDecodeMail(encodeMail({ kind: 'ack', ids }))).toBeDefined()
  expect(read(encodeMail({ kind: 'ack', ids: [...ids, new Uint8Array(16)] }))).toBe('bad-value')
})

describe('decodeMail()', () => {
  it('never throws anything but a WireError, whatever the input', async () => {
    await fc.assert(fc.property(frameLike, expectRefusedOrCanonical), { numRuns: cases(5_000) })
  })

  it('refuses unknown types and empty input', () => {
    const known = new Set<number>(Object.values(MAIL_FRAME))
    for (let type = 0; type <= 0xff; type++) {
      if (!known.has(type)) {
        expect(read(Uint8Array.of(type, 0, 0, 0))).toBe('unknown-type')
      }
    }

    expect(read(new Uint8Array(0))).toBe('truncated')
  })

  it('returns envelopes as views of the input, without copying', async () => {
    const frame = (await fc.sample(framesOf('envelope'), { numRuns: 1 }))[0] as MailFrame
    const bytes = encodeMail(frame)
    const back = decodeMail(bytes)
    expect(back.kind === 'envelope' && back.envelope.buffer).toBe(bytes.buffer)
  })

  it('refuses unknown priorities', async () => {
    const frame = encodeMail(
      (await fc.sample(framesOf('envelope'), { numRuns: 1 }))[0] as MailFrame,
    )
    expect(read(frame.fill(4, 17, 18))).toBe('bad-value')
  })
})

describe('a put request over HTTP', () => {
  const requests = fc.record(request, { noNullPrototype: true })

  it('decodes to what was encoded', async () => {
    await fc.assert(
      fc.property(requests, (request) => {
        const body = encodePutRequest(request)
        expect(tryDecodePutRequest(body)).toEqual(request)
      }),
    )
  })

  it('is rejected unless it is canonically encoded', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 160 }), u8, u8, (bytes, priority, kind) => {
        const likely = Uint8Array.from([priority % 5, 0, 0, 0, 1, kind % 3, ...bytes])
        for (const each of [bytes, likely]) {
          const request = tryDecodePutRequest(each)
          if (request !== undefined) {
            expect(toHex(encodePutRequest(request))).toBe(toHex(each))
          }
        }
      }),
      { numRuns: cases(2_000) },
    )
  })
})

describe('the mailbox README', () => {
  const page = readFileSync(
    new URL('../../../protocol/mail/mailbox/README.md', import.meta.url),
    'utf8',
  )
  const blocks = blocksOf(page).filter(({ words }) => words[1] === 'frame')

  it.each(blocks.map((block) => [block.line, block] as const))(
    'shows the bytes of a frame (line %i)',
    (_, block: Block) => {
      const { bytes, value } = annotated(block)
      expect(decodeMail(bytes)).toEqual(value)
      expect(toHex(encodeMail(value as unknown as MailFrame))).toBe(toHex(bytes))
    },
  )

  it('shows every frame', () => {
    const shown = blocks.map((block) => decodeMail(annotated(block).bytes).kind)
    expect(new Set(shown)).toEqual(new Set(KINDS))
    expect(Object.keys(MAIL_PROOF)).toEqual(['access', 'proofOfWork', 'login'])
  })
})

it('every mail frame has exactly one encoding', async () => {
  await fc.assert(fc.property(anyFrame, (frame) => expectRefusedOrCanonical(encodeMail(frame))))
})
