// Runs one random schedule from a seed. Two pages exchange streams while their paths lose,
// duplicate and reorder messages. Paths also break and switch, pages reload, and links fail. The
// simulation throws if a byte is lost, repeated or out of order. In the end, each stream must be
// complete at both sides, or have ended at both.

import type { LongRunResult } from '../../support/long-run.ts'
import { expectReleased } from '../../support/released.ts'
import { seeded } from '../../support/seeded-random.ts'
import { STREAMS } from '../resources.ts'
import { type Half, type StreamsPeer, StreamsWorld } from './simulation.ts'

const STEPS = 60
const STREAMS_AT_ONCE = 12
/**
 * Time allowed for repairing all losses. It is generous because some messages are resent only after
 * 8 s.
 */
const SETTLING_MS = 600_000

/** Add a seed that fails to those of schedules.test.ts, together with the fix. */
export function playStreamSchedules(count: number, firstSeed: number): LongRunResult {
  const faults: string[] = []

  for (let seed = firstSeed; seed < firstSeed + count; seed++) {
    try {
      runSchedule(seed)
    } catch (error) {
      faults.push(`seed ${seed}: ${error}`)
    }
  }

  return { faults, counts: { schedules: count } }
}

export function runSchedule(seed: number): void {
  const random = seeded(seed)
  const below = (limit: number) => Math.floor(random() * limit)
  const pick = <T>(list: readonly T[]): T | undefined => list[below(list.length)]
  const streams = new StreamsWorld(random)
  const { world, a, b } = streams

  const loss = pick([0, 0.05, 0.3]) ?? 0
  const conditions = {
    delayMs: below(300),
    jitterMs: below(200),
    loss,
    repeat: pick([0, 0.2]) ?? 0,
  }
  world.conditions = { relay: conditions, direct: conditions }
  world.opens('relay')

  for (let step = 0; step < STEPS; step++) {
    performRandomAction(streams, pick([a, b]) ?? a, below, pick)
  }

  // End the faults, and let both sides read everything.
  for (const path of ['relay', 'direct'] as const) {
    world.breaks(path)
  }

  world.conditions = { relay: { ...conditions, loss: 0 }, direct: { ...conditions, loss: 0 } }
  world.opens('relay')

  for (const peer of [a, b]) {
    peer.reading = true
    for (const id of peer.known.keys()) {
      peer.reads(id)
    }
  }

  world.after(SETTLING_MS)

  for (const [key, { halves }] of streams.ledger) {
    const [fromOpener, toOpener] = halves
    checkHalf(`seed ${seed}: ${key} 0`, fromOpener, { openerWrites: true })
    checkHalf(`seed ${seed}: ${key} 1`, toOpener, { openerWrites: false })
  }

  const open = [a, b].map((peer) =>
    [...peer.known.keys()].filter((id) => peer.machine.isOpen(id)).sort(),
  )
  if (`${open[0]}` !== `${open[1]}`) {
    throw new Error(`seed ${seed}: the open streams differ: ${open.join(' and ')}`)
  }

  finishAndCheckRelease(streams, seed)
}

/** Ends the streams that are still open, after which neither side may hold anything. */
function finishAndCheckRelease({ world, a, b }: StreamsWorld, seed: number): void {
  for (const peer of [a, b]) {
    for (const id of peer.known.keys()) {
      peer.ends(id)
    }
  }

  world.after(SETTLING_MS)

  for (const { machine, name } of [a, b]) {
    expectReleased(machine, STREAMS, `seed ${seed}: ${name}`)
  }
}

function performRandomAction(
  streams: StreamsWorld,
  actor: StreamsPeer,
  below: (limit: number) => number,
  pick: <T>(list: readonly T[]) => T | undefined,
): void {
  const { world } = streams
  const id = pick([...actor.known.keys()]) ?? -1
  const path = below(2) === 0 ? 'relay' : 'direct'
  const percentile = below(100)
  if (percentile < 12) {
    if (actor.machine.openStreams < STREAMS_AT_ONCE) {
      actor.opens(`stream ${below(1_000)}`)
    }
  } else if (percentile < 40) {
    actor.writes(id, below(10) === 0 ? below(100_000) : below(3_000))
  } else if (percentile < 46) {
    actor.ends(id)
  } else if (percentile < 48) {
    actor.resets(id, below(100))
  } else if (percentile < 50) {
    actor.stops(id, below(100))
  } else if (percentile < 54) {
    actor.reading = !actor.reading
    for (const stream of actor.known.keys()) {
      actor.reads(stream, below(20_000))
    }
  } else if (percentile < 62) {
    world.opens(path)
  } else if (percentile < 68) {
    world.breaks(path)
  } else if (percentile < 97) {
    world.after(pick([1, 20, 100, 700, 4_000]) ?? 0)
  } else if (percentile < 98) {
    streams.reloads()
  } else if (percentile < 99) {
    streams.forgets(actor)
  } else {
    streams.abandons(actor)
  }
}

/**
 * Asserts that the stream has completed or has ended on both sides. If the peer never saw the
 * stream, it only has to end at the opener.
 */
function checkHalf(key: string, half: Half, { openerWrites }: { openerWrites: boolean }): void {
  const { writerFailure: writer, readerFailure: reader } = half
  const fail = (what: string) => {
    throw new Error(`${key}: ${what}: ${JSON.stringify(half)}`)
  }

  if (writer === undefined && reader === undefined) {
    if (half.received !== half.written) {
      fail('bytes are missing')
    }

    if (half.ended && !half.sawEnd) {
      fail('the reader did not see the end')
    }

    if (half.ended && !half.acknowledged) {
      fail('an end was not acknowledged')
    }
  }

  const readerKnowsStream = half.known || !openerWrites
  if (writer !== undefined && reader === undefined && !half.sawEnd && readerKnowsStream) {
    fail('the reader was not notified that the writer failed')
  }

  const writerKnowsStream = half.known || openerWrites
  if (reader !== undefined && writer === undefined && !half.acknowledged && writerKnowsStream) {
    fail('the writer was not notified that the reader failed')
  }
}
