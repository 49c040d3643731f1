// Tests a link against a hostile peer. The peer may lose its own data, but must not be able to make
// the link exceed its limits, loop, throw, or report unsent messages as delivered.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { KIB, MIB } from '../../../protocol/core/base/units.ts'
import {
  FRAGMENT_BYTES_MAX,
  LINK_MESSAGE_BYTES_MAX,
  LINK_OVERHEAD_BYTES,
  LINK_WINDOW_BYTES,
} from '../../../protocol/core/link/limits.ts'
import { type LinkEffect, LinkMachine } from '../../../protocol/core/link/machine.ts'
import { PathMonitor } from '../../../protocol/core/link/path-monitor.ts'
import { ReceivingLane } from '../../../protocol/core/link/receiver.ts'
import {
  encode,
  type FrameOf,
  type LinkDataFrame,
  type LinkFrame,
} from '../../../protocol/core/wire/frames.ts'
import { START_TIME_MS } from '../../sim/simulator.ts'
import { cases } from '../../support/cases.ts'
import { frameLike } from '../wire/arbitrary.ts'

const DATA: LinkDataFrame = {
  kind: 'linkData',
  epoch: 7,
  lane: 'messages',
  first: true,
  last: true,
  seq: 0,
  base: 0,
  fragment: new Uint8Array(),
}
const newLane = () => new ReceivingLane({ next: 0, rejected: [] }, { bytes: 0 })
const ACK: FrameOf<'linkAck'> = {
  kind: 'linkAck',
  epoch: 1,
  lane: 'messages',
  next: 0,
  windowBytes: MIB,
  rejected: [],
}

class Victim {
  readonly machine = new LinkMachine(1)
  nowMs = START_TIME_MS

  constructor() {
    this.machine.receive({ kind: 'pathUp', path: 'relay' }, this.nowMs)
  }

  hears(frame: LinkFrame): readonly LinkEffect[] {
    return this.machine.receive({ kind: 'frame', path: 'relay', bytes: encode(frame) }, this.nowMs)
  }

  sends(bytes: number): readonly LinkEffect[] {
    const data = new Uint8Array(bytes)
    const deadlineMs = this.nowMs + 1_000_000
    return this.machine.receive(
      { kind: 'send', sendId: 1, lane: 'messages', data, deadlineMs },
      this.nowMs,
    )
  }
}

const drops = (effects: readonly LinkEffect[]) =>
  effects.flatMap((effect) => (effect.kind === 'drop' ? [effect.reason] : []))
const delivered = (effects: readonly LinkEffect[]) =>
  effects.flatMap((effect) => (effect.kind === 'deliver' ? [effect.data.length] : []))
const transmitted = (effects: readonly LinkEffect[]) =>
  effects.filter(({ kind }) => kind === 'transmit').length

describe('a forged acknowledgement', () => {
  it('settles no message if it covers unsent fragments', () => {
    const victim = new Victim()
    victim.sends(10 * MIB)
    const effects = victim.hears({ ...ACK, next: 5_000 })
    expect(drops(effects)).toEqual(['unexpected'])
    expect(effects.some(({ kind }) => kind === 'settled')).toBe(false)
  })

  it('cannot put more than LINK_WINDOW_BYTES in flight by advertising a huge window', () => {
    const victim = new Victim()
    victim.sends(10 * MIB)
    victim.hears({ ...ACK, next: 1, windowBytes: 0xffff_ffff })
    expect(victim.machine.bytesInFlight).toBeLessThanOrEqual(LINK_WINDOW_BYTES)
  })

  it('does not cause endless resending when it is repeated', () => {
    const victim = new Victim()
    victim.sends(10 * MIB)
    let sent = 0

    for (let i = 0; i < 1_000; i++) {
      sent += transmitted(victim.hears({ ...ACK, next: 0 }))
    }

    expect(sent).toBe(0)
  })
})

describe('forged data', () => {
  it('cannot continue a message after an empty fragment, which marks it as withdrawn', () => {
    const lane = newLane()
    const middle = { ...DATA, first: false, last: false }

    lane.receive({ ...middle, seq: 0, first: true })
    lane.receive({ ...middle, seq: 1, fragment: new Uint8Array() })

    expect(lane.receive({ ...middle, seq: 2, last: true }).messages).toEqual([])
    expect(lane.receive({ ...DATA, seq: 3 }).messages.length).toBe(1)
  })

  it('cannot grow a message past the size limit with endless fragments, and the drop is counted once', () => {
    for (const size of [FRAGMENT_BYTES_MAX, 1]) {
      const lane = newLane()
      let dropped = 0

      for (let seq = 0; seq < 3_000; seq++) {
        const fragment = new Uint8Array(size)
        const { messages, drop } = lane.receive({
          ...DATA,
          first: seq === 0,
          last: false,
          seq,
          fragment,
        })

        expect(messages).toEqual([])

        if (drop !== undefined) {
          dropped++
        }
      }

      expect(dropped).toBe(1)
      const { messages } = lane.receive({ ...DATA, seq: 3_000 })
      expect(messages.length).toBe(1)
    }
  })

  it('is dropped and counted if it repeats a fragment, and does not consume the window', () => {
    const lane = newLane()
    expect(lane.receive({ ...DATA, fragment: new Uint8Array(100) }).messages).toHaveLength(1)
    const { windowBytes } = lane

    for (let n = 0; n < 1_000; n++) {
      expect(lane.receive({ ...DATA, fragment: new Uint8Array(100) })).toEqual({
        messages: [],
        drop: 'duplicate',
      })
    }

    expect(lane.windowBytes).toBe(windowBytes)
  })

  it('is dropped if its sequence number is far ahead', () => {
    const victim = new Victim()
    victim.hears(DATA)
    expect(drops(victim.hears({ ...DATA, seq: 1_000_000 }))).toEqual(['over-window'])
  })

  it('is buffered after a gap only up to the window size', () => {
    const lane = newLane()
    let kept = 0

    for (let seq = 1; seq < 70_000; seq++) {
      const { drop } = lane.receive({ ...DATA, seq, fragment: new Uint8Array(1) })
      if (drop === undefined) {
        kept++
      }
    }

    expect(kept).toBeLessThanOrEqual(LINK_WINDOW_BYTES / LINK_OVERHEAD_BYTES)
    expect(lane.windowBytes).toBeLessThan(KIB)
  })

  it('cannot keep large frames in memory by having small slices of them buffered', () => {
    const message = new Uint8Array(64 * KIB)
    const lane = newLane()
    lane.receive({ ...DATA, seq: 1, fragment: message.subarray(0, 10) })
    const { messages } = lane.receive({ ...DATA, fragment: message.subarray(10, 20) })
    for (const { data } of messages) {
      expect(data.buffer.byteLength).toBeLessThan(KIB)
    }
  })

  it('cannot obtain a fresh window by starting a new epoch', () => {
    const victim = new Victim()
    let held = 0
    const fragment = new Uint8Array(FRAGMENT_BYTES_MAX)

    for (let epoch = 1; epoch < 100; epoch++) {
      for (let seq = 0; seq < 40; seq++) {
        for (const bytes of delivered(victim.hears({ ...DATA, epoch, seq, fragment }))) {
          held += bytes
        }
      }
    }

    expect(held).toBeLessThanOrEqual(LINK_WINDOW_BYTES + FRAGMENT_BYTES_MAX)
  })

  it('is dropped if its epoch is outdated, or if its `base` field is greater than its sequence number', () => {
    const victim = new Victim()
    victim.hears({ ...DATA, epoch: 9 })
    expect(drops(victim.hears({ ...DATA, epoch: 8, seq: 1 }))).toEqual(['stale'])
    expect(drops(victim.hears({ ...DATA, epoch: 10, seq: 1, base: 2 }))).toEqual(['malformed'])

    // The malformed frame did not begin epoch 10.
    expect(delivered(victim.hears({ ...DATA, epoch: 9, seq: 1 }))).toEqual([0])
  })

  it('cannot merge two messages by using incorrect first and last flags', () => {
    const lane = newLane()
    const take = (seq: number, first: boolean, last: boolean) =>
      lane
        .receive({ ...DATA, seq, first, last, fragment: Uint8Array.of(seq) })
        .messages.map(({ data }) => [...data])
    expect(take(0, false, true)).toEqual([]) // a continuation fragment without a first fragment
    expect(take(1, true, false)).toEqual([])
    expect(take(2, true, false)).toEqual([]) // a new first fragment in the middle of a message
    expect(take(3, false, true)).toEqual([[2, 3]])
    expect(take(4, false, false)).toEqual([])
    expect(take(5, true, true)).toEqual([[5]])
  })

  it('cannot cause a wake-up loop by starting a new epoch while an acknowledgement is pending', () => {
    const victim = new Victim()
    victim.hears(DATA)
    victim.hears({ ...DATA, seq: 1 })
    victim.hears({ ...DATA, epoch: 8, lane: 'streams' })
    const { wakeAtMs } = victim.machine
    if (wakeAtMs !== undefined) {
      victim.machine.receive({ kind: 'wake' }, wakeAtMs)
      expect(victim.machine.wakeAtMs ?? Number.POSITIVE_INFINITY).toBeGreaterThan(wakeAtMs)
    }
  })
})

describe('random frames', () => {
  const input = fc.oneof(
    frameLike.map((bytes) => ({ bytes, afterMs: 0 })),
    fc.record({
      bytes: fc
        .record({
          epoch: fc.integer({ min: 0, max: 3 }),
          lane: fc.constantFrom('messages' as const, 'streams' as const),
          first: fc.boolean(),
          last: fc.boolean(),
          seq: fc.oneof(fc.integer({ min: 0, max: 30 }), fc.constant(0xffff_ffff)),
          base: fc.oneof(fc.constant(0), fc.integer({ min: 0, max: 30 })),
          size: fc.integer({ min: 0, max: 2_000 }),
        })
        .map(({ size, ...fields }) =>
          encode({ ...DATA, ...fields, fragment: new Uint8Array(size) }),
        ),
      afterMs: fc.constantFrom(0, 1, 20, 10_000),
    }),
    fc.record({
      bytes: fc
        .record({
          epoch: fc.constantFrom(0, 1, 2),
          lane: fc.constantFrom('messages' as const, 'streams' as const),
          next: fc.oneof(fc.integer({ min: 0, max: 40 }), fc.constant(0xffff_ffff)),
          windowBytes: fc.constantFrom(0, 1, MIB, 0xffff_ffff),
        })
        .map((fields) => encode({ kind: 'linkAck', rejected: [], ...fields })),
      afterMs: fc.constantFrom(0, 5),
    }),
  )

  it('cause no error, no wake-up loop, and no message above the size limit', () => {
    fc.assert(
      fc.property(fc.array(input, { maxLength: 80 }), fc.boolean(), (inputs, direct) => {
        const victim = new Victim()
        victim.machine.receive(
          { kind: 'pathUp', path: 'direct', monitor: new PathMonitor() },
          victim.nowMs,
        )
        victim.sends(2 * MIB)

        for (const { bytes, afterMs } of inputs) {
          victim.nowMs += afterMs
          const path = direct ? 'direct' : 'relay'
          for (const effect of victim.machine.receive(
            { kind: 'frame', path, bytes },
            victim.nowMs,
          )) {
            if (effect.kind === 'deliver') {
              expect(effect.data.length).toBeLessThanOrEqual(LINK_MESSAGE_BYTES_MAX)
            }
          }

          const { wakeAtMs } = victim.machine
          if (wakeAtMs === undefined) {
            continue
          }

          victim.nowMs = Math.max(victim.nowMs, wakeAtMs)
          victim.machine.receive({ kind: 'wake' }, victim.nowMs)
          expect(victim.machine.wakeAtMs ?? Number.POSITIVE_INFINITY).toBeGreaterThan(victim.nowMs)
        }
      }),
      { numRuns: cases(300) },
    )
  })
})
