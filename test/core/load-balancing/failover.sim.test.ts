// Simulates how a few thousand clients fail over to another edge, and return.

import { describe, expect, it } from 'vitest'
import { simulateFailover } from './failover-clients.ts'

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
