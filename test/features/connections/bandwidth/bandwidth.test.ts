// The bandwidth machine: token buckets, shares, priorities, policies for slow links, and bulk
// streams that yield to live traffic.

import { describe, expect, it } from 'vitest'
import { SHARES } from '../../../../protocol/core/base/traffic.ts'
import {
  Bandwidth,
  WAITING_MESSAGES_MAX,
} from '../../../../protocol/features/connections/bandwidth/machine.ts'
import type {
  BandwidthInput,
  SendRequest,
} from '../../../../protocol/features/connections/bandwidth/types.ts'
import {
  type ConnectionSettings,
  DEFAULTS,
} from '../../../../protocol/features/connections/settings.ts'
import { sendThrough } from './bottleneck.ts'

type Message = Partial<SendRequest> & { readonly forOthers?: boolean }

class Sender {
  readonly machine: Bandwidth
  readonly granted: (SendRequest & { readonly atMs: number })[] = []
  readonly #requests: SendRequest[] = []
  nowMs = 0
  refused = 0
  isLive = false

  constructor(settings: Partial<ConnectionSettings> = {}, roundTripMs = 20) {
    this.machine = new Bandwidth({
      settings: { ...DEFAULTS, ...settings },
      isLive: () => this.isLive,
      getRoundTripMs: () => roundTripMs,
    })
  }

  send(count: number, message: Message = {}): void {
    for (let i = 0; i < count; i++) {
      const usual = {
        peer: 'a',
        bytes: 1_000,
        share: 'live',
        priority: 'normal',
        forOthers: false,
      } as const

      const request = { ...usual, ticket: this.#requests.length, ...message }
      this.#requests.push(request)
      this.dispatch({ kind: 'wholeMessage', ...request })
    }
  }

  dispatch(input: BandwidthInput) {
    const effects = this.machine.receive(input, this.nowMs)
    for (const effect of effects) {
      if (effect.kind === 'refuse') {
        this.refused++
      } else if (effect.kind === 'grant') {
        this.granted.push({ ...(this.#requests[effect.ticket] as SendRequest), atMs: this.nowMs })
      }
    }

    return effects
  }

  run(ms: number): void {
    const endMs = this.nowMs + ms
    for (
      let atMs = this.machine.wakeAtMs;
      atMs !== undefined && atMs <= endMs;
      atMs = this.machine.wakeAtMs
    ) {
      this.nowMs = atMs
      this.dispatch({ kind: 'wake' })
    }

    this.nowMs = endMs
  }

  /** Returns each kind's percentage of the messages that were granted since the last call. */
  percent<Field extends 'share' | 'priority'>(
    field: Field,
    kinds: readonly SendRequest[Field][],
  ): number[] {
    const all = this.granted.splice(0)
    return kinds.map((kind) =>
      Math.round((100 * all.filter((each) => each[field] === kind).length) / all.length),
    )
  }
}

describe('the bandwidth limiter', () => {
  it('sends the client’s own messages immediately by default', () => {
    const sender = new Sender()
    sender.send(5_000)
    expect(sender.granted).toHaveLength(5_000)
  })

  it.each(['uploadKbps', 'peerUploadKbps'])(
    'allows a one-second burst when %s is set, and then enforces the rate',
    (name) => {
      const sender = new Sender({ [name]: 8_000 })
      sender.send(5_000)
      expect(sender.granted.length).toBeCloseTo(1_000, -1)
      sender.run(2_000)
      expect(sender.granted.length).toBeCloseTo(3_000, -1)
    },
  )

  it('does not spend shared tokens on messages that a per-peer limit refuses', () => {
    const sender = new Sender()
    for (const peer of 'abc') {
      sender.send(2_000, { peer, forOthers: true })
    }

    const granted = [...'abc'].map(
      (peer) => sender.granted.filter((each) => each.peer === peer).length,
    )
    expect(granted).toEqual([625, 625, 0])
  })

  it('shrinks the per-peer forwarding limit under load, and restores it afterwards', () => {
    const sender = new Sender({ forwardKbps: 800 })
    const carriedIn = (seconds: number) => {
      for (let step = 0; step < seconds * 10; step++) {
        sender.send(10, { peer: 'a', forOthers: true })
        sender.send(10, { peer: 'b', forOthers: true })
        sender.run(100)
      }

      return sender.granted.splice(0).length / seconds
    }

    carriedIn(15)
    expect(carriedIn(10)).toBeLessThanOrEqual(81)
    sender.run(60_000)
    expect(carriedIn(4)).toBeGreaterThan(100)
  })

  it('refuses messages when its queue is full', () => {
    const sender = new Sender({ uploadKbps: 1_000 })
    sender.send(WAITING_MESSAGES_MAX + 200)
    expect(sender.refused).toBeGreaterThan(0)
  })
})

describe('the bandwidth scheduler', () => {
  it('divides a saturated upload among the five shares in the ratio 40/40/10/5/5, and lends out unused capacity', () => {
    const sender = new Sender({ uploadKbps: 8_000, burstMs: 10 })
    for (const share of SHARES) {
      sender.send(1_900, { share })
    }

    sender.granted.length = 0
    sender.run(4_000)
    expect(sender.percent('share', SHARES)).toEqual([40, 40, 10, 5, 5])
    const alone = new Sender({ uploadKbps: 8_000, burstMs: 10 })
    alone.send(2_000, { share: 'consensus' })
    alone.run(1_000)
    expect(alone.granted.length).toBeGreaterThan(990)
  })

  it('gives each share its minimum rate, and never more than its maximum', () => {
    // By weight alone, the bulk share would get 40 % of this upload, but its minimum rate of 1,000
    // kbit/s amounts to 45 %.
    const sender = new Sender({ uploadKbps: 2_200, burstMs: 10 })
    for (const share of SHARES) {
      sender.send(1_900, { share })
    }

    sender.run(10_000)
    expect(sender.percent('share', ['bulk'])[0]).toBeGreaterThanOrEqual(44)
    const free = new Sender()
    free.send(1_000, { share: 'telemetry' })
    free.run(1_000)
    expect(free.granted.length).toBeCloseTo(250, -1)
  })

  it('serves priorities in the ratio 4 : 2 : 1 : 0.5 within a share', () => {
    const priorities = ['critical', 'high', 'normal', 'low'] as const
    const sender = new Sender({ uploadKbps: 8_000, burstMs: 10 })

    for (const priority of priorities) {
      sender.send(2_000, { priority })
    }

    sender.granted.length = 0
    sender.run(1_500)
    expect(sender.percent('priority', priorities)).toEqual([53, 27, 13, 7])
  })

  it('gives each priority its own bucket of messages, at 4, 2, 1 and 0.5 times sendsPerSecond', () => {
    const counts = (['critical', 'high', 'normal', 'low'] as const).map((priority) => {
      const sender = new Sender({ sendsPerSecond: 100, burstMs: 2_000 })
      const fragment = {
        kind: 'fragment',
        startsAppMessage: true,
        peer: 'a',
        bytes: 10,
        share: 'live',
        priority,
      } as const

      for (let ticket = 0; ticket < 2_000; ticket++) {
        sender.dispatch({ ...fragment, ticket })
      }

      const burst = sender.granted.splice(0).length
      sender.run(1_000)
      return [burst, sender.granted.length]
    })

    expect(counts).toEqual([
      [800, 400],
      [400, 200],
      [200, 100],
      [100, 50],
    ])
  })
})

describe('the bandwidth policy', () => {
  it('batches messages for 100 ms on a slow link, and forwards only those of high or critical priority', () => {
    const sender = new Sender({ uploadKbps: 900 })
    for (const priority of ['normal', 'high', 'critical'] as const) {
      sender.send(1, { priority, forOthers: true })
      sender.run(30)
    }

    sender.send(1)
    sender.run(1_000)
    expect(sender.granted.map(({ priority, atMs }) => `${priority} ${atMs}`)).toEqual([
      'critical 60',
      'high 130',
      'normal 130',
    ])
  })

  it('batches messages for 20 ms only if the link has high latency', () => {
    expect(new Sender({}, 201).machine.policy('a', 0)).toEqual({ batchMs: 20, isSlow: false })
    expect(new Sender({}, 200).machine.policy('a', 0)).toEqual({ batchMs: 0, isSlow: false })
  })
})

describe('bandwidth control for streams', () => {
  it('limits only bulk streams, and only while one end has live traffic', () => {
    const sender = new Sender()
    const limits = () =>
      (['bulk', 'live'] as const).map((share) =>
        sender.machine.isStreamLimited('a', share, sender.nowMs),
      )
    expect(limits()).toEqual([false, false])
    sender.dispatch({
      kind: 'limitReceived',
      peer: 'a',
      isLive: true,
      kbps: Number.POSITIVE_INFINITY,
    })
    sender.dispatch({ kind: 'pathChanged', peer: 'a' })
    expect(limits()).toEqual([true, false])
    sender.run(5_000)
    expect(limits()).toEqual([false, false])
    sender.isLive = true
    expect(limits()).toEqual([true, false])
  })

  it('divides a receiver’s download limit among its senders', () => {
    const receiver = new Sender({ downloadKbps: 1_000 })
    const moved = (peer: string) => receiver.dispatch({ kind: 'streamDataReceived', peer })
    expect([...moved('a'), ...moved('a'), ...moved('b')]).toMatchObject([
      { peer: 'a', kbps: 1_000 },
      { peer: 'b', kbps: 500 },
    ])
  })

  it('counts a sender of messages only if it uses a noticeable part of the download limit', () => {
    const receiver = new Sender({ downloadKbps: 1_000 })
    const received = (peer: string, bytes: number) =>
      receiver.dispatch({ kind: 'messageReceived', peer, bytes })

    expect([...received('a', 100), ...received('b', 50_000), ...received('c', 100)]).toMatchObject([
      { peer: 'a', kbps: 1_000 },
      { peer: 'b', kbps: 1_000 },
      { peer: 'c', kbps: 500 },
    ])
  })

  it.each([
    { kbps: 500, roundTripMs: 60, noiseMs: 5, peers: 1 },
    { kbps: 2_000, roundTripMs: 30, noiseMs: 15, peers: 1 },
    { kbps: 2_000, roundTripMs: 200, noiseMs: 5, peers: 1 },
    { kbps: 2_000, roundTripMs: 30, noiseMs: 5, peers: 3 },
    { kbps: 20_000, roundTripMs: 30, noiseMs: 5, peers: 1 },
  ])(
    'keeps a $kbps kbit/s link busy with a short queue (round trip: $roundTripMs ms, peers: $peers)',
    (line) => {
      const { use, p95Ms } = sendThrough({ ...line, kbps: () => line.kbps })
      expect(use).toBeGreaterThan(0.8)
      expect(p95Ms).toBeLessThan(75)
    },
  )
})
