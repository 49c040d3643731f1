// Tests how links measure their paths, choose between them, and repeat datagrams.

import { describe, expect, it } from 'vitest'
import { CLOUDFLARE_TURN_CENTS, RELAY_CENTS } from '../../../protocol/core/webrtc/paths/limits.ts'
import { COMPARE_EVERY_MS } from '../../../protocol/features/connections/paths/path-choice.ts'
import { LOSS_HEALTHY } from '../../../protocol/features/monitoring/limits.ts'
import { Random } from '../../sim/random.ts'
import { LinkedPair } from './linked-pair.ts'

/** While messages take the direct path, all that `a` sends on the relay are pings. */
function countRelayed(pair: LinkedPair): () => number {
  let count = 0
  pair.passes = ({ via }, from) => {
    count += from === pair.a && via === 'relay' ? 1 : 0
    return true
  }

  return () => count
}

describe('the choice of a path', () => {
  it.each([
    [300, 100, 'relay'],
    [100, 300, 'direct'],
    [50, 25, 'direct'],
    [400, 350, 'relay'],
  ])('with round trips of %i ms (direct) and %i ms (relayed) is %s', (directMs, relayMs, path) => {
    const { a, b } = new LinkedPair(directMs, relayMs)
    expect([a.via, b.via]).toEqual([path, path])
  })

  it('changes later only if the other path is at least 20% faster', () => {
    const pair = new LinkedPair(200, 250)
    pair.roundTripMs.direct = 300
    expect(pair.chat(35_000)).toEqual(['direct'])

    pair.roundTripMs.direct = 320
    expect(pair.chat(10_000)).toContain('relay')
  })

  it('prefers the relay to a more expensive TURN server that is at most 20 ms faster', () => {
    const cents = { direct: CLOUDFLARE_TURN_CENTS, relay: RELAY_CENTS }
    expect(new LinkedPair(60, 78, cents).a.via).toBe('relay')
    expect(new LinkedPair(60, 84, cents).a.via).toBe('direct')
  })

  it('takes a relay that is excluded by its cost only while the direct path is down', () => {
    const pair = new LinkedPair(300, 20, { direct: 0, relay: Number.POSITIVE_INFINITY })
    expect(pair.chat(60_000)).toEqual(['direct'])

    pair.passes = ({ via }) => via === 'relay'
    expect(pair.chat(3_000)).toContain('relay')
  })

  it('leaves a path that becomes slow, returns when it recovers, and loses no message', () => {
    const pair = new LinkedPair(60, 100)
    pair.roundTripMs.direct = 320
    expect(pair.chat(4_000)).toEqual(['direct', 'relay'])

    pair.roundTripMs.direct = 60
    expect(pair.chat(4_000)).toEqual(['relay', 'direct'])

    pair.wait(1_000)
    expect(pair.delivered).toHaveLength(80)
  })

  it('does not mistake the delays of a busy peer for loss', () => {
    const pair = new LinkedPair(60, 100)

    for (let pause = 0; pause < 30; pause++) {
      pair.roundTripMs = { direct: 360, relay: 400 }
      expect(pair.chat(1_100)).toEqual(['direct'])

      pair.roundTripMs = { direct: 60, relay: 100 }
      expect(pair.chat(2_000)).toEqual(['direct'])
    }
  })

  it('returns to the direct path within a second if the relay goes silent', () => {
    const pair = new LinkedPair(300, 100)
    pair.passes = ({ via }) => via === 'direct'
    pair.chat(700)

    expect(pair.chat(60_000)).toEqual(['direct'])
  })

  it('returns to the direct path for a large transfer', () => {
    const pair = new LinkedPair(300, 100)
    pair.send(4_000_000)
    pair.wait(1_500)

    expect(pair.delivered).toEqual(['direct'])
  })

  it('stays on a slow direct path whose pings wait behind its own messages', () => {
    const pair = new LinkedPair(60, 100)
    const relayed = countRelayed(pair)
    pair.directBytesPerMs = 500 / 8
    pair.send(2_000_000)
    pair.wait(25_000)

    expect(relayed()).toBe(0)
  })

  it('lets a critical message take the direct path too while the relay is chosen', () => {
    const pair = new LinkedPair(300, 100)
    pair.passes = ({ via }) => via === 'direct'
    pair.send(10, 'critical')
    pair.wait(150)

    expect(pair.delivered).toEqual(['direct'])
  })

  it('does not ping the relay while the direct path is good, even if its delay varies', () => {
    const pair = new LinkedPair(40, 20)
    const pings = countRelayed(pair)

    for (let period = 0; period < 60; period++) {
      pair.roundTripMs.direct = period % 2 === 0 ? 70 : 20
      pair.chat(2_000)
    }
    expect(pings()).toBe(0)

    pair.roundTripMs.direct = 300
    expect(pair.chat(4_000)).toEqual(['direct', 'relay'])
  })

  it('leaves a slow direct path when the relay has become faster', () => {
    const pair = new LinkedPair(300, 400)
    pair.roundTripMs.relay = 100

    expect(pair.chat(2 * COMPARE_EVERY_MS)).toEqual(['direct', 'relay'])
  })

  it('compares a slow direct path every 30 s while in use, and never for an occasional message', () => {
    const pair = new LinkedPair(200, 250)
    const pings = countRelayed(pair)

    for (let message = 0; message < 10; message++) {
      pair.chat(100)
      pair.wait(2 * COMPARE_EVERY_MS)
    }
    expect(pings()).toBe(0)

    // Each of the peer's comparisons costs us a pong.
    pair.chat(4 * COMPARE_EVERY_MS - 1_000)
    expect(pings()).toBe(8)
  })

  it('never pings the relay if the direct path is so fast that the relay could not win', () => {
    const pair = new LinkedPair(10, 2)
    const pings = countRelayed(pair)
    pair.chat(2 * COMPARE_EVERY_MS)

    expect(pings()).toBe(0)
  })
})

describe('the loss of a direct path', () => {
  const RELAY_EXCLUDED = { direct: 0, relay: Number.POSITIVE_INFINITY }
  const lossOf = ({ a }: LinkedPair) => a.observer?.quality.loss

  function stall(pair: LinkedPair, ms: number): void {
    pair.roundTripMs.direct = ms
    pair.chat(400)
    pair.roundTripMs.direct = 20
    pair.chat(ms + 1_000)
  }

  it.each([1_200, 3_000, 30_000])('stays low after one stall of %i ms', (ms) => {
    const pair = new LinkedPair(20, 100, RELAY_EXCLUDED)
    stall(pair, ms)

    expect(pair.a.via).toBe('direct')
    expect(lossOf(pair)).toBeLessThanOrEqual(LOSS_HEALTHY)
  })

  it('rises with a series of stalls, as does the jitter, and falls afterwards', () => {
    const pair = new LinkedPair(20, 100, RELAY_EXCLUDED)
    for (let stalls = 0; stalls < 4; stalls++) {
      stall(pair, 800)
    }

    expect(lossOf(pair)).toBeGreaterThan(LOSS_HEALTHY)
    expect(pair.a.observer?.quality.jitterMs).toBeGreaterThan(20)

    pair.chat(30_000)
    expect(lossOf(pair)).toBeLessThanOrEqual(LOSS_HEALTHY)
  })
})

it('an idle direct path with one slow answer has not been silent for the whole idle time', () => {
  const pair = new LinkedPair(20, 100)
  pair.wait(50_000)
  pair.roundTripMs.direct = 800
  pair.chat(500)

  expect(pair.a.direct?.aliveAtMs(pair.nowMs)).toBeGreaterThan(pair.nowMs - 3_000)
})

// Unlike WebRTC, this carrier never retransmits, so the test does not show what the copies gain.
it('error correction repairs most losses of datagrams, and delivers none twice', () => {
  const COUNT = 2_000

  function receivedShare(repeatsDatagrams: boolean, loss: number): number {
    const pair = Object.assign(new LinkedPair(20, 100), { repeatsDatagrams })
    const random = new Random(1)

    for (let sent = 0; sent < COUNT; sent++) {
      const isLost = random.chance(loss)
      pair.passes = ({ channel }) => !isLost || channel !== 'datagram'
      pair.dispatch(pair.a, { kind: 'datagram', data: Uint8Array.of(1) })
      pair.wait(16)
    }

    return pair.datagrams / COUNT
  }

  expect(receivedShare(false, 0.1)).toBeLessThan(0.92)
  expect(receivedShare(true, 0.1)).toBeGreaterThan(0.995)
  expect(receivedShare(true, 0)).toBe(1)
})
