// Simulates load balancing with a few thousand clients. The tests compare strategies for choosing a
// relay, and check how clients fail over to another edge and return.
// `npm run test:long -- core --balancing` uses many more clients.

import { describe, expect, it } from 'vitest'
import { Crowd } from '../../../bench/load-balancing/clients.ts'
import { simulateFailover } from './failover-clients.ts'

describe('clients that choose relays', () => {
  const crowd = new Crowd({ clients: 3_000, relays: 24, seed: 1, stale: 5 })

  it('are spread evenly and get short round-trip times if they ping the six best relays', () => {
    const [ours, best] = [crowd.play('nearest-of-six'), crowd.play('oracle, bounded')]
    expect(ours.maxOverMean).toBeLessThan(1.25)
    expect(best.maxOverMean).toBeLessThan(1.3)
    expect(ours.p90Ms / best.p90Ms).toBeLessThan(1.15)
  })

  it('overload some relays if they do not know each relay’s load', () => {
    expect(crowd.play('nearest-of-six, loads unknown').maxOverMean).toBeGreaterThan(2)
    expect(crowd.play('oracle').maxOverMean).toBeGreaterThan(2)
  })

  it('are spread evenly but get long round-trip times if they choose by load alone', () => {
    const [turns, idlest] = [crowd.play('round-robin'), crowd.play('least-connections')]
    expect(turns.maxOverMean).toBeLessThan(1.05)
    expect(idlest.maxOverMean).toBeLessThan(1.1)
    expect(turns.p90Ms).toBeGreaterThan(3 * crowd.play('oracle, bounded').p90Ms)
  })
})

describe('clients whose edge fails and recovers', () => {
  const all = simulateFailover({ clients: 2_000, seed: 1, outageMs: 60_000, networks: 1 })

  it('all switch to the other edge within five seconds', () => {
    expect(all.movedMs.last).toBeLessThan(5_000)
  })

  it('return within 90 seconds of the edge’s recovery, but not all at once', () => {
    expect(all.returnedMs.p50).toBeGreaterThan(5_000)
    expect(all.returnedMs.last).toBeLessThan(90_000)
    expect(all.busiestSecond.returning).toBeLessThan(2_000 / 5)
  })

  it('return within 45 seconds of each other if they belong to the same network', () => {
    expect(all.apartMs.max).toBeLessThan(45_000)
    const many = simulateFailover({ clients: 2_000, seed: 2, outageMs: 60_000, networks: 100 })
    expect(many.apartMs.max).toBeLessThan(45_000)
    expect(many.busiestSecond.returning).toBeLessThan(all.busiestSecond.returning)
  })
})
