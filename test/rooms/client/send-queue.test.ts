// Tests that the send queue keeps an honest client within the rate limits, by feeding its output to
// a real room machine. Also checks that urgent frames do not wait, that the queue is bounded, and
// that the cost per frame does not grow with its length.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { MIB } from '../../../protocol/core/base/units.ts'
import { BATCH_FRAMES_MAX, splitFrames } from '../../../protocol/core/wire/batch.ts'
import { FRAME, WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { encode, type JoinFrame } from '../../../protocol/core/wire/frames.ts'
import { SendQueue } from '../../../protocol/rooms/client/send-queue.ts'
import { roomConfig } from '../../../protocol/rooms/server/config.ts'
import { START_MS } from '../../core/reconnecting-socket/fake-edge.ts'
import { SEND_QUEUE } from '../../core/resources.ts'
import { RoomHost } from '../../sim/room-host.ts'
import { cases } from '../../support/cases.ts'
import { expectReleased } from '../../support/released.ts'
import { lowestCost } from '../../support/time/cpu-time.ts'

const { tokens, bytes } = roomConfig({})

const relay = (size: number, address = 1) =>
  encode({ kind: 'relay', address, payload: new Uint8Array(size) })
const broadcast = (size: number) =>
  encode({ kind: 'broadcast', address: 0, payload: new Uint8Array(size) })
const METADATA = encode({ kind: 'metadata', address: 0, metadata: new Uint8Array(10) })
const DRAINED = encode({ kind: 'drained', bytes: 1 })

function join(peer: number): JoinFrame {
  const id = new Uint8Array(32)
  new DataView(id.buffer).setUint32(0, peer)
  const session = new Uint8Array(16).fill(peer)

  return {
    kind: 'join',
    version: WIRE_VERSION,
    peer: id,
    session,
    hello: new Uint8Array(),
    metadata: new Uint8Array(),
  }
}

/** A real room machine with the given number of members, one of which is the client. */
class Room {
  readonly host = new RoomHost(roomConfig({}))
  readonly ours = { send: () => {}, close: () => {} }

  constructor(members: number) {
    this.host.connect(this.ours, join(0), START_MS)
    for (let i = 1; i < members; i++) {
      this.host.connect({ send: () => {}, close: () => {} }, join(i), START_MS)
    }
  }

  get refusals(): number {
    return this.host.drops.of('rate-limited')
  }
}

function enqueue(outgoing: SendQueue, frame: Uint8Array, { urgent }: { urgent: boolean }): void {
  if (urgent) {
    outgoing.pushUrgent(frame)
  } else {
    outgoing.push(frame)
  }
}

function allowed(): SendQueue {
  const outgoing = new SendQueue()
  outgoing.setRates(tokens, bytes)
  return outgoing
}

const framesIn = (messages: readonly Uint8Array[]) =>
  messages.flatMap((message) => [...splitFrames(message)])
const typesIn = (messages: readonly Uint8Array[]) => framesIn(messages).map((frame) => frame[0])

/** Returns all messages that are sent in the given period, each with its send time. */
function drain(outgoing: SendQueue, members: number, fromMs: number, untilMs: number) {
  const left: { atMs: number; messages: Uint8Array[] }[] = []
  for (let atMs = fromMs; atMs <= untilMs;) {
    const messages = outgoing.take(members, atMs)
    if (messages.length > 0) {
      left.push({ atMs, messages })
    }

    const wakeAtMs = outgoing.wakeAtMs()
    if (wakeAtMs === undefined) {
      break
    }

    expect(wakeAtMs).toBeGreaterThan(atMs)
    atMs = wakeAtMs
  }

  return left
}

describe('the room’s rate limit', () => {
  const push = fc.record({
    frame: fc.oneof(
      fc.nat({ max: 200 }).map((size) => relay(size)),
      fc.nat({ max: 60_000 }).map((size) => relay(size)),
      fc.nat({ max: 2_000 }).map(broadcast),
      fc.constantFrom(METADATA, DRAINED),
    ),
    times: fc.constantFrom(1, 3, 100, 400),
    afterMs: fc.constantFrom(0, 0, 5, 100, 1_000, 10_000),
  })

  it('the send queue never exceeds the rate limit, even if the network delays messages for a second', async () => {
    await fc.assert(
      fc.property(
        fc.array(push, { maxLength: 30, size: 'max' }),
        fc.constantFrom(1, 2, 50, 400),
        fc.iterator(fc.integer({ min: 0, max: 1_000 })),
        (pushes, members, delays) => {
          const room = new Room(members)
          const outgoing = allowed()
          let nowMs = START_MS
          let arrivedMs = START_MS
          const leave = (untilMs: number) => {
            for (const { atMs, messages } of drain(outgoing, members, nowMs, untilMs)) {
              arrivedMs = Math.max(arrivedMs, atMs + (delays.next().value ?? 0))
              for (const message of messages) {
                room.host.message(room.ours, message.slice(), arrivedMs)
              }
            }

            nowMs = untilMs
          }

          for (const { frame, times, afterMs } of pushes) {
            const urgent = frame[0] === FRAME.metadata || frame[0] === FRAME.drained
            for (let i = 0; i < times; i++) {
              enqueue(outgoing, frame, { urgent })
            }

            leave(nowMs + afterMs)
          }

          leave(nowMs + 30_000)
          expect(room.refusals).toBe(0)

          // A large room may still have a backlog, which leaves sooner once the client is alone.
          drain(outgoing, 1, nowMs, Number.POSITIVE_INFINITY)
          expectReleased(outgoing, SEND_QUEUE)
        },
      ),
      { numRuns: cases(60) },
    )
  })

  it('the send queue uses the full rate limit by packing small relayed frames into full batches', () => {
    const outgoing = allowed()
    for (let i = 0; i < 20_000; i++) {
      outgoing.push(relay(50))
    }

    const left = drain(outgoing, 10, START_MS, START_MS + 10_000)
    expect(framesIn(left.flatMap(({ messages }) => messages)).length).toBeGreaterThan(6_000)
    const lengths = left
      .flatMap(({ messages }) => messages)
      .map((message) => splitFrames(message).length)
    expect(Math.min(...lengths)).toBe(BATCH_FRAMES_MAX)
  })

  it('the send queue sends each broadcast in a large room as soon as the limit allows', () => {
    const outgoing = allowed()
    for (let i = 0; i < 64; i++) {
      outgoing.push(broadcast(10))
    }

    const left = drain(outgoing, 1_000, START_MS, START_MS + 60_000)
    for (const { messages } of left.slice(0, 20)) {
      for (const message of messages) {
        expect(splitFrames(message).length).toBe(1)
      }
    }

    for (const [i, { atMs }] of left.slice(1, 20).entries()) {
      expect(atMs - (left[i]?.atMs ?? 0)).toBeLessThan(250)
    }
  })
})

describe('an urgent frame', () => {
  it('is sent first', () => {
    const outgoing = allowed()
    for (let i = 0; i < 10; i++) {
      outgoing.push(relay(10))
    }

    outgoing.pushUrgent(DRAINED)
    expect(typesIn(outgoing.take(2, START_MS))[0]).toBe(FRAME.drained)
  })

  it('does not wait behind other frames that are held back by the rate limit', () => {
    const outgoing = allowed()
    for (let i = 0; i < 40; i++) {
      outgoing.push(broadcast(10))
    }

    drain(outgoing, 1_000, START_MS, START_MS + 100)
    outgoing.pushUrgent(encode({ kind: 'probe', address: 1 }))
    const [next] = drain(outgoing, 1_000, outgoing.wakeAtMs() ?? 0, START_MS + 60_000)
    expect(typesIn(next?.messages ?? [])[0]).toBe(FRAME.probe)
    expect(next?.atMs).toBeLessThan(START_MS + 400)
  })

  it('that carries metadata is sent only once, however often it was queued', () => {
    const outgoing = allowed()
    for (let i = 0; i < 1_000; i++) {
      outgoing.push(METADATA)
    }

    expect(typesIn(outgoing.take(2, START_MS))).toEqual([FRAME.metadata])
    expect(outgoing.waitingBytes).toBe(0)
  })
})

describe('waiting frames', () => {
  it('are limited in total size, and relayed frames beyond that limit are dropped', () => {
    const outgoing = allowed()
    for (let i = 0; i < 1_000; i++) {
      outgoing.push(relay(60_000))
    }

    expect(outgoing.waitingBytes).toBeLessThan(17 * MIB)
    const empty = allowed()

    for (let i = 0; i < 400_000; i++) {
      empty.push(relay(0))
    }

    expect(empty.waitingBytes).toBeLessThan(300_000 * relay(0).length)
  })

  it('have separate size limits for broadcasts and relayed frames', () => {
    const outgoing = allowed()
    for (let i = 0; i < 256; i++) {
      outgoing.push(broadcast(65_000))
    }

    const before = outgoing.waitingBytes
    outgoing.push(relay(10))
    expect(outgoing.waitingBytes).toBe(before + relay(10).length)
  })

  it('keep their order across broadcasts and relayed frames', () => {
    const outgoing = allowed()
    for (let i = 0; i < 9; i++) {
      outgoing.push(i % 3 === 0 ? broadcast(1) : relay(1))
    }

    const { relay: r, broadcast: b } = FRAME
    expect(typesIn(outgoing.take(2, START_MS))).toEqual([b, r, r, b, r, r, b, r, r])
  })

  it('are dropped when the socket is lost', () => {
    const outgoing = allowed()
    outgoing.push(relay(10))
    outgoing.pushUrgent(DRAINED)
    outgoing.push(broadcast(10))
    outgoing.clear()
    expect(outgoing.take(2, START_MS)).toEqual([])
    expectReleased(outgoing, SEND_QUEUE)
  })

  /** Returns the CPU time per frame. */
  function costOfEach(count: number): number {
    const outgoing = new SendQueue()
    outgoing.setRates({ perSecond: 1e6, burst: 1e6 }, { perSecond: 1e9, burst: 1e9 })
    const before = process.cpuUsage()

    for (let i = 0; i < count; i++) {
      enqueue(outgoing, relay(20), { urgent: i % 4 === 0 })
    }

    drain(outgoing, 2, START_MS, START_MS + 60_000)
    const { user, system } = process.cpuUsage(before)
    expect(outgoing.waitingBytes).toBe(0)

    return (user + system) / count
  }

  it('cost no more per frame when the queue is long', () => {
    const limit = 8 * lowestCost(() => costOfEach(1_500))
    expect(lowestCost(() => costOfEach(30_000), limit)).toBeLessThan(limit)
  })
})
