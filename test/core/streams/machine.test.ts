// Tests the streams machine over two real link machines, with one scenario per test.

import { beforeEach, describe, expect, it } from 'vitest'
import { STREAMS_MAX } from '../../../protocol/core/streams/limits.ts'
import {
  STREAM_WINDOW_BYTES_MAX,
  STREAM_WINDOW_BYTES_MIN,
} from '../../../protocol/core/streams/stream.ts'
import { seeded } from '../../support/seeded-random.ts'
import { type StreamsPeer, StreamsWorld, type TrackedStream } from './simulation.ts'

let streams: StreamsWorld
let a: StreamsPeer
let b: StreamsPeer
beforeEach(() => {
  streams = new StreamsWorld()
  ;({ a, b } = streams)
  streams.world.opens('relay')
})

const knows = (side: StreamsPeer, id: number): TrackedStream => {
  const known = side.known.get(id)
  if (known === undefined) {
    throw new Error(`${side.name} has no stream with id ${id}`)
  }

  return known
}
const opened = (side: StreamsPeer): number => {
  const id = side.opens()
  if (id === undefined) {
    throw new Error('the machine refused to open a stream')
  }

  return id
}

describe('a stream', () => {
  it('sends its label, data and end at once, without waiting for the peer', () => {
    const id = a.opens('files')!
    a.writes(id, 100)
    a.ends(id)
    expect(a.sizes.length).toBeLessThanOrEqual(3)
    streams.world.after(20)
    expect(knows(b, id).label).toBe('files')
    expect(knows(b, id).in).toMatchObject({ received: 100, sawEnd: true })
    streams.world.after(100)
    expect(knows(a, id).out.acknowledged).toBe(true)
  })

  it('carries data in both directions, and each direction ends separately', () => {
    const id = opened(a)
    a.writes(id, 10)
    a.ends(id)
    streams.world.after(100)
    expect(knows(b, id).in.sawEnd).toBe(true)
    b.writes(id, 300_000)
    streams.world.after(5_000)
    expect(knows(a, id).in).toMatchObject({ received: 300_000, sawEnd: false })
    expect(a.machine.openStreams).toBe(1)
    b.ends(id)
    streams.world.after(100)
    expect(knows(a, id).in.sawEnd).toBe(true)
    expect([a.machine.openStreams, b.machine.openStreams]).toEqual([0, 0])
  })

  it('uses full-size messages for large writes, and grows its window while it is being read', () => {
    const id = opened(a)
    a.writes(id, 5_000_000)
    streams.world.after(3_000)
    expect(knows(b, id).in.received).toBe(5_000_000)
    expect(a.sizes.length).toBeLessThan(5_000_000 / 30_000)
  })

  it('sends the remainder of a large write together with the next write, or after a millisecond', () => {
    const id = opened(a)
    a.writes(id, 1_000_000)
    streams.world.after(1_000)
    a.sizes.length = 0

    for (let i = 0; i < 4; i++) {
      a.writes(id, 65_536)
    }

    expect(a.sizes).toHaveLength(4)
    expect(a.machine.wakeAtMs).toBe(streams.world.nowMs + 1)
    a.dispatch({ kind: 'wake' })
    expect(a.machine.heldBytes(id).pending).toBe(0)
    expect(a.machine.wakeAtMs).toBeUndefined()
  })

  it('buffers only its initial window while it is not being read, and does not delay other streams', () => {
    b.reading = false
    const stuck = opened(a)
    const free = opened(a)
    a.writes(stuck, 1_000_000)
    a.writes(free, 1_000_000)

    for (let i = 0; i < 100; i++) {
      streams.world.after(100)
      b.reads(free)
    }

    expect(knows(b, stuck).in.received).toBe(STREAM_WINDOW_BYTES_MIN)
    expect(knows(b, free).in.received).toBe(1_000_000)
    expect(a.machine.isFull(stuck)).toBe(true)
    expect(a.machine.heldBytes(stuck).pending).toBe(1_000_000 - STREAM_WINDOW_BYTES_MIN)
    b.reads(stuck, STREAM_WINDOW_BYTES_MIN)
    streams.world.after(1_000)
    expect(knows(b, stuck).in.received).toBeGreaterThan(STREAM_WINDOW_BYTES_MIN)
    expect(b.machine.heldBytes(stuck).unread).toBeLessThanOrEqual(STREAM_WINDOW_BYTES_MAX)
  })

  it('notifies its writer when a full buffer has space again', () => {
    const id = opened(a)
    a.writes(id, 200_000)
    expect(a.machine.isFull(id)).toBe(true)
    streams.world.after(5_000)
    expect(knows(a, id).drained.count).toBe(1)
    expect(a.machine.isFull(id)).toBe(false)
  })

  it('fails at the reader when it is reset, while the other direction continues', () => {
    const id = opened(a)
    a.writes(id, 1_000)
    streams.world.after(100)
    a.resets(id, 42)
    b.writes(id, 50)
    streams.world.after(100)
    expect(knows(b, id).in.readerFailure).toEqual({ why: 'reset', code: 42 })
    expect(knows(a, id).in.received).toBe(50)
    b.ends(id)
    streams.world.after(100)
    expect([a.machine.openStreams, b.machine.openStreams]).toEqual([0, 0])
  })

  it('fails at the writer when the reader stops it', () => {
    const id = opened(a)
    a.writes(id, 500_000)
    streams.world.after(100)
    b.stops(id, 9)
    streams.world.after(100)
    expect(knows(a, id).out.writerFailure).toEqual({ why: 'stop', code: 9 })
    expect(a.machine.heldBytes(id).pending).toBe(0)
    a.stops(id)
    b.resets(id)
    streams.world.after(100)
    expect([a.machine.openStreams, b.machine.openStreams]).toEqual([0, 0])
  })

  it('does not confirm its end to the writer if the reader stopped the stream while the end frame was in flight', () => {
    const id = opened(a)
    streams.world.after(100)
    a.writes(id, 5)
    a.ends(id)
    b.stops(id, 9)
    streams.world.after(100)
    expect(knows(a, id).out).toMatchObject({
      acknowledged: false,
      writerFailure: { why: 'stop', code: 9 },
      readerFailure: {},
    })
  })

  it('is refused if the peer does not accept streams', () => {
    b.refusing = true
    const id = opened(a)
    a.writes(id, 50_000)
    streams.world.after(100)
    expect(knows(a, id).out.writerFailure).toEqual({ why: 'refused', reason: 'unwanted' })
    expect([a.machine.openStreams, b.machine.openStreams]).toEqual([0, 0])
  })
})

describe('with many streams', () => {
  it('5,000 streams work at once and echo their data', () => {
    const ids = Array.from({ length: 5_000 }, () => opened(a))
    for (const id of ids) {
      a.writes(id, 100)
    }

    streams.world.after(1_000)
    expect(b.machine.openStreams).toBe(5_000)

    for (const id of ids) {
      b.writes(id, knows(b, id).in.received)
      b.ends(id)
      a.ends(id)
    }

    streams.world.after(2_000)

    for (const id of ids) {
      expect(knows(a, id).in).toMatchObject({ received: 100, sawEnd: true })
    }

    expect([a.machine.openStreams, b.machine.openStreams]).toEqual([0, 0])

    // Each stream sends five frames and a hundred bytes in each direction, but batching results in
    // far fewer messages than streams.
    expect(a.sizes.length + b.sizes.length).toBeLessThan(500)
  })

  it('each unread stream buffers only its initial window, and its writer waits', () => {
    b.reading = false
    const ids = Array.from({ length: 50 }, () => opened(a))
    for (const id of ids) {
      a.writes(id, 40_000)
    }

    streams.world.after(20_000)

    for (const id of ids) {
      expect(b.machine.heldBytes(id).unread).toBe(STREAM_WINDOW_BYTES_MIN)
      expect(a.machine.heldBytes(id).pending).toBe(40_000 - STREAM_WINDOW_BYTES_MIN)
    }
  })

  it('no stream beyond STREAMS_MAX can be opened until another one ends', () => {
    const ids = Array.from({ length: STREAMS_MAX }, () => opened(a))
    expect(a.opens()).toBeUndefined()
    streams.world.after(2_000)
    expect(b.opens()).toBeDefined()
    a.resets(ids[0]!)
    a.stops(ids[0]!)
    expect(a.opens()).toBeDefined()
    streams.world.after(2_000)
    expect(b.drops).toEqual([])
  })

  it('streams share the link equally by bytes, whatever the size of their writes', () => {
    const large = opened(a)
    const small = opened(a)
    a.writes(large, 12_000_000)

    for (let i = 0; i < 12_000; i++) {
      a.writes(small, 1_000)
    }

    streams.world.after(100)
    const received = () => [knows(b, large).in.received, knows(b, small).in.received] as const
    while (Math.min(...received()) < 2_000_000) {
      streams.world.after(10)
    }

    const before = received()
    while (Math.max(...received()) < 11_000_000) {
      streams.world.after(10)
    }

    const [one, two] = [received()[0] - before[0], received()[1] - before[1]]
    expect(one / two).toBeGreaterThan(0.9)
    expect(one / two).toBeLessThan(1.1)
  })
})

describe('after a lost link', () => {
  it('all streams fail at both sides after the reconnect', () => {
    const [mine, ended] = [opened(a), opened(a)]
    const theirs = opened(b)
    streams.world.after(100)
    streams.world.breaks('relay')
    a.writes(mine, 10)
    a.ends(ended)
    b.writes(theirs, 10)
    const early = opened(b)
    streams.abandons(a)
    expect(a.machine.openStreams).toBe(0)

    for (const id of [mine, theirs]) {
      expect(knows(a, id).out.writerFailure).toEqual({ why: 'lost' })
    }

    expect(knows(a, ended).out.writerFailure).toEqual({ why: 'lost' })
    const fresh = opened(a)
    a.writes(fresh, 77)
    streams.world.opens('relay')
    streams.world.after(1_000)

    for (const id of [mine, ended, theirs]) {
      expect(knows(b, id).out.writerFailure).toEqual({ why: 'lost' })
    }

    expect(knows(b, fresh).in.received).toBe(77)

    // This stream was still in transit when the link failed, so it is not lost.
    expect(knows(a, early).in.writerFailure).toBeUndefined()
    expect(knows(a, early).in.readerFailure).toBeUndefined()
  })

  it('a peer’s reload ends all old streams on both sides, and new ones work', () => {
    const [mine, theirs] = [opened(a), opened(b)]
    a.writes(mine, 100_000)
    streams.world.after(30)
    const [ofMine, ofTheirs] = [knows(a, mine), knows(a, theirs)]
    streams.reloads()
    expect(ofMine.out.writerFailure).toEqual({ why: 'lost' })
    expect(ofTheirs.in.readerFailure).toEqual({ why: 'lost' })
    streams.world.after(3_000)
    expect([a.machine.openStreams, b.machine.openStreams]).toEqual([0, 0])
    const [again, back] = [opened(a), opened(b)]
    a.writes(again, 50)
    b.writes(back, 60)
    streams.world.after(1_000)
    expect(knows(b, again).in.received).toBe(50)
    expect(knows(a, back).in.received).toBe(60)
  })
})

describe('unreliable paths', () => {
  it.each([1, 2, 3, 4])('a million bytes arrive over unreliable paths (seed %i)', (seed) => {
    const rough = { delayMs: 30, jitterMs: 80, loss: 0.1, repeat: 0.1 }
    streams = new StreamsWorld(seeded(seed))
    ;({ a, b } = streams)
    streams.world.conditions = { relay: rough, direct: rough }
    const id = opened(a)
    a.writes(id, 1_000_000)
    a.ends(id)

    for (let i = 0; i < 40; i++) {
      streams.world.opens(i % 2 === 0 ? 'relay' : 'direct')
      streams.world.after(400)
      streams.world.breaks(i % 2 === 0 ? 'direct' : 'relay')
      streams.world.after(200)
    }

    streams.world.opens('relay')
    streams.world.after(120_000)
    expect(knows(b, id).in).toMatchObject({ received: 1_000_000, sawEnd: true })
    expect(knows(a, id).out.acknowledged).toBe(true)
  })
})
