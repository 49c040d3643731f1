// Tests streams against a hostile peer. The peer may lose its own streams, but must not be able to
// make a client exceed its limits, throw, or reply endlessly.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { Writer } from '../../../protocol/core/base/formats/bytes.ts'
import {
  decodeStreams,
  type StreamFrame,
  writeStreamFrame,
  writeStreamsHeader,
} from '../../../protocol/core/streams/frames.ts'
import {
  LANE_UNACKNOWLEDGED_MESSAGES_MAX,
  QUEUED_REFUSALS_MAX,
  STREAMS_MAX,
  STREAMS_MESSAGE_BYTES_MAX,
  WINDOW_GROWTH_BYTES_MAX,
} from '../../../protocol/core/streams/limits.ts'
import { type StreamsEffect, StreamsMachine } from '../../../protocol/core/streams/machine.ts'
import { STREAM_WINDOW_BYTES_MIN } from '../../../protocol/core/streams/stream.ts'
import { cases } from '../../support/cases.ts'
import { fieldOf } from '../../support/released.ts'

/** A streams machine that uses odd stream ids, so its peer uses even ones. */
class Victim {
  readonly machine = new StreamsMachine({ instance: 5, usesEvenIds: false })

  hears(frames: readonly StreamFrame[], { from = 9, to = 5 } = {}): readonly StreamsEffect[] {
    const writer = new Writer()
    writeStreamsHeader(from, to, writer)

    for (const frame of frames) {
      writeStreamFrame(frame, writer)
    }

    return this.machine.receive({ kind: 'message', message: writer.done() }, 0)
  }
}

const open = (stream: number): StreamFrame => ({ kind: 'open', stream, label: '' })
const data = (stream: number, length: number): StreamFrame => ({
  kind: 'data',
  stream,
  bytes: new Uint8Array(length),
})
const of = <Kind extends StreamsEffect['kind']>(effects: readonly StreamsEffect[], kind: Kind) =>
  effects.filter((effect): effect is Extract<StreamsEffect, { kind: Kind }> => effect.kind === kind)
const drops = (effects: readonly StreamsEffect[]) => of(effects, 'drop').map(({ reason }) => reason)

describe('a peer that exceeds a window', () => {
  it('loses only the stream whose window it exceeded', () => {
    const victim = new Victim()
    victim.hears([open(0), open(2), data(0, STREAM_WINDOW_BYTES_MIN)])
    const effects = victim.hears([data(0, 1)])
    expect(drops(effects)).toEqual(['over-window'])
    expect(of(effects, 'failed')).toMatchObject([
      { stream: 0, half: 'both', failure: { why: 'over-window' } },
    ])
    const [message] = of(effects, 'send')
    expect(decodeStreams(message!.message).frames.map(({ kind }) => kind)).toEqual([
      'reset',
      'stop',
    ])
    expect(of(victim.hears([data(2, 10)]), 'data').length).toBe(1)
    expect(victim.machine.openStreams).toBe(1)
  })

  it('gets no extra window for data that has not been read', () => {
    const victim = new Victim()
    victim.hears([open(0), data(0, STREAM_WINDOW_BYTES_MIN)])
    const [grant] = of(victim.machine.receive({ kind: 'read', stream: 0, bytes: 100 }, 0), 'send')
    expect(decodeStreams(grant!.message).frames).toEqual([
      { kind: 'window', stream: 0, moreBytes: 100 },
    ])
    expect(drops(victim.hears([data(0, 101)]))).toEqual(['over-window'])
  })
})

describe('a peer that fills all windows', () => {
  it('cannot make the windows grow without limit while the application is not reading', () => {
    const victim = new Victim()
    const credits = new Map(Array.from({ length: 100 }, (_, i) => [i * 2, STREAM_WINDOW_BYTES_MIN]))
    let sendIds = 0
    const learn = (effects: readonly StreamsEffect[]) => {
      for (const { sendId, message } of of(effects, 'send')) {
        for (const frame of decodeStreams(message).frames) {
          if (frame.kind !== 'window') {
            continue
          }

          credits.set(frame.stream, (credits.get(frame.stream) ?? 0) + frame.moreBytes)
        }

        sendIds = sendId
      }
    }

    const fill = (reads: boolean) => {
      for (const id of credits.keys()) {
        for (let left = credits.get(id) ?? 0; left > 0; left = credits.get(id) ?? 0) {
          const length = Math.min(left, 30_000)
          credits.set(id, left - length)
          expect(drops(victim.hears([data(id, length)]))).toEqual([])

          if (reads) {
            learn(victim.machine.receive({ kind: 'read', stream: id, bytes: length }, 0))
          }

          if (reads && (victim.machine.heldBytes(id).unread > 0 || ++turns > 60)) {
            break
          }

          learn(victim.machine.receive({ kind: 'settled', sendId: sendIds, via: 'relay' }, 0))
        }

        turns = 0
      }
    }

    let turns = 0
    for (const id of credits.keys()) {
      victim.hears([open(id)])
    }

    fill(true)
    fill(false)
    const held = [...credits.keys()].reduce(
      (sum, id) => sum + victim.machine.heldBytes(id).unread,
      0,
    )
    expect(held).toBeGreaterThan(WINDOW_GROWTH_BYTES_MAX / 2)
    expect(held).toBeLessThanOrEqual(WINDOW_GROWTH_BYTES_MAX + 100 * STREAM_WINDOW_BYTES_MIN)

    // Streams that end return their growth to the pool.
    victim.machine.receive({ kind: 'abandoned' }, 0)
    expect(victim.machine.openStreams).toBe(0)
    const streams = fieldOf(victim.machine, '#streams') as object
    expect(fieldOf(streams, '#pool')).toEqual({ bytes: WINDOW_GROWTH_BYTES_MAX })
  })
})

describe('a peer that opens streams endlessly', () => {
  it('is refused with a reason once it has opened STREAMS_MAX streams', () => {
    const victim = new Victim()
    for (let i = 0; i < STREAMS_MAX; i++) {
      victim.hears([open(i * 2)])
    }

    const effects = victim.hears([open(STREAMS_MAX * 2)])
    expect(drops(effects)).toEqual(['over-window'])
    expect(of(effects, 'opened')).toEqual([])
    const frames = of(effects, 'send').flatMap(({ message }) => decodeStreams(message).frames)
    expect(frames).toEqual([{ kind: 'refuse', stream: STREAMS_MAX * 2, reason: 'too-many' }])
    expect(victim.machine.openStreams).toBe(STREAMS_MAX)
  })

  it('gets only a limited number of refusals if it never acknowledges them', () => {
    const victim = new Victim()
    let sent = 0
    let bytes = 0

    for (let i = 0; i < STREAMS_MAX + 20_000; i++) {
      for (const { message } of of(victim.hears([open(i * 2)]), 'send')) {
        sent++
        bytes += message.length
      }
    }

    expect(sent).toBeLessThanOrEqual(LANE_UNACKNOWLEDGED_MESSAGES_MAX)
    const next = of(victim.machine.receive({ kind: 'settled', sendId: 1, via: 'relay' }, 0), 'send')
    const refusals = next.flatMap(({ message }) => decodeStreams(message).frames)
    expect(refusals.length).toBeLessThanOrEqual(QUEUED_REFUSALS_MAX)
    expect(bytes).toBeLessThan(LANE_UNACKNOWLEDGED_MESSAGES_MAX * STREAMS_MESSAGE_BYTES_MAX)
  })

  it('cannot leak stream state by opening streams and resetting them immediately', () => {
    const victim = new Victim()
    for (let i = 0; i < 50_000; i++) {
      const id = i * 2
      victim.hears([open(id)])
      victim.machine.receive({ kind: 'write', stream: id, bytes: new Uint8Array(10_000) }, 0)
      victim.hears([
        { kind: 'reset', stream: id, code: 0 },
        { kind: 'stop', stream: id, code: 0 },
      ])
    }

    expect(victim.machine.openStreams).toBe(0)
  })
})

describe('peer instances', () => {
  it('a new instance of a peer ends all streams of the previous one', () => {
    const victim = new Victim()
    victim.hears([open(0)])
    const mine = victim.machine.reserveStreamId()!
    victim.machine.receive({ kind: 'open', stream: mine, label: '' }, 0)
    const effects = victim.hears([open(0)], { from: 10 })
    expect(of(effects, 'failed').map(({ stream, failure }) => [stream, failure.why])).toEqual([
      [0, 'lost'],
      [mine, 'lost'],
    ])
    expect(of(effects, 'opened').length).toBe(1)
    expect(victim.machine.openStreams).toBe(1)
  })

  it('an `abandon` frame that is addressed to another instance ends only the streams that its sender opened', () => {
    const victim = new Victim()
    const mine = victim.machine.reserveStreamId()!
    victim.machine.receive({ kind: 'open', stream: mine, label: '' }, 0)
    const abandon = { kind: 'abandon', senderNextId: 0, receiverNextId: 100 } as const
    victim.hears([open(0), open(2)])
    victim.hears([{ ...abandon, senderNextId: 2, receiverInstance: 4 }])
    expect(victim.machine.openStreams).toBe(2)
    victim.hears([{ ...abandon, receiverInstance: 5 }])
    expect(victim.machine.openStreams).toBe(1)
  })
})

describe('invalid messages', () => {
  it.each([
    ['data for a stream that was never opened', [data(8, 1)], ['unexpected']],
    ['opening a stream with an id that is reserved for our side', [open(1)], ['unexpected']],
    ['opening the same stream twice', [open(0), open(0)], ['duplicate']],
    ['opening streams out of order', [open(4), open(2)], ['duplicate']],
    ['data after the end', [open(0), { kind: 'end', stream: 0 }, data(0, 1)], ['stale']],
    [
      'refusing a stream that the sender itself opened',
      [open(0), { kind: 'refuse', stream: 0, reason: 'unwanted' }],
      ['unexpected'],
    ],
  ] as const)('an invalid message is dropped (%s)', (_, frames, reasons) => {
    expect(drops(new Victim().hears(frames))).toEqual(reasons)
  })

  it('an oversized message is dropped without being decoded', () => {
    const victim = new Victim()
    const message = new Uint8Array(STREAMS_MESSAGE_BYTES_MAX + 1).fill(1)
    expect(drops(victim.machine.receive({ kind: 'message', message }, 0))).toEqual(['too-large'])
  })

  it('a message for another instance is dropped, and gets one reply that names the current instance', () => {
    const victim = new Victim()
    const effects = victim.hears([open(0)], { to: 77 })
    expect(drops(effects)).toEqual(['stale'])
    const [hello] = of(effects, 'send')
    expect(decodeStreams(hello!.message)).toEqual({ from: 5, to: 9, frames: [] })
  })

  it('random messages cause no exception, and exceed no limit', async () => {
    const id = fc.integer({ min: 0, max: 12 })
    const frame: fc.Arbitrary<StreamFrame> = fc.oneof(
      id.map(open),
      fc.record({
        kind: fc.constantFrom('end' as const, 'accept' as const, 'confirm' as const),
        stream: id,
      }),
      fc
        .tuple(id, fc.integer({ min: 0, max: 9_000 }))
        .map(([stream, length]) => data(stream, length)),
      fc.record({
        kind: fc.constantFrom('reset' as const, 'stop' as const),
        stream: id,
        code: fc.nat(),
      }),
      fc.record({ kind: fc.constant('window' as const), stream: id, moreBytes: fc.nat() }),
      fc.record({
        kind: fc.constant('abandon' as const),
        receiverInstance: fc.constantFrom(0, 5, 6),
        senderNextId: id,
        receiverNextId: id,
      }),
      fc.record({
        kind: fc.constant('refuse' as const),
        stream: id,
        reason: fc.constant('unwanted' as const),
      }),
    )

    const messages = fc.array(
      fc.record({
        from: fc.constantFrom(9, 9, 9, 10),
        to: fc.constantFrom(0, 5, 5, 6),
        frames: fc.array(frame, { maxLength: 6 }),
      }),
      { maxLength: 30 },
    )

    await fc.assert(
      fc.property(
        messages,
        fc.array(fc.uint8Array({ maxLength: 60 }), { maxLength: 5 }),
        (list, noise) => {
          const victim = new Victim()
          for (let i = 0; i < 3; i++) {
            const stream = victim.machine.reserveStreamId()!
            victim.machine.receive({ kind: 'open', stream, label: 'x' }, 0)
            victim.machine.receive({ kind: 'write', stream, bytes: new Uint8Array(20_000) }, 0)
          }

          for (const { frames, ...header } of list) {
            victim.hears(frames, header)
          }

          for (const message of noise) {
            victim.machine.receive({ kind: 'message', message }, 0)
          }

          expect(victim.machine.openStreams).toBeLessThanOrEqual(10)

          for (let stream = 0; stream <= 12; stream++) {
            expect(victim.machine.heldBytes(stream).unread).toBeLessThanOrEqual(
              STREAM_WINDOW_BYTES_MIN,
            )
          }
        },
      ),
      { numRuns: cases(500) },
    )
  })
})
