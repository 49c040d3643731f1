// The load balancer's decisions: its five strategies, failover and circuit breakers.

import { describe, expect, it } from 'vitest'
import {
  type Attempt,
  type BalancedPeer,
  type BalancedRequest,
  type BalancerStrategy,
  LoadBalancer,
} from '../../protocol/dht/balancer.ts'
import { Random } from '../sim/random.ts'

class Caller {
  readonly #balancer: LoadBalancer
  nowMs = 0
  candidates: BalancedPeer[] = [
    { id: 'a', region: undefined, isConnected: true },
    { id: 'b', region: 'apac', isConnected: true },
    { id: 'c', region: 'weur', isConnected: true },
    { id: 'd', region: 'weur', isConnected: true },
  ]

  constructor(strategy: BalancerStrategy) {
    const random = new Random(strategy)
    this.#balancer = new LoadBalancer(strategy, () => random.unit())
  }

  begin(request: Partial<BalancedRequest> = {}): Attempt {
    const usual = {
      key: '',
      region: 'eeur',
      isIdempotent: false,
      tried: new Set<string>(),
    } as const

    return this.#balancer.begin({ ...usual, ...request }, this.candidates, this.nowMs) as Attempt
  }

  /** Makes one request with its own key after another, and returns the peers that got them. */
  ask(count: number, { failing = '', msOf = (_peer: string): number => 10 } = {}): string[] {
    return Array.from({ length: count }, (_, index) => {
      const { peer, end } = this.begin({ key: `key ${index}` })
      this.nowMs += msOf(peer)
      end(failing.includes(peer) ? 'failed' : 'answered', this.nowMs)

      return peer
    })
  }
}

const countOf = (peers: string[], peer: string) => peers.filter((each) => each === peer).length

describe('the strategy', () => {
  it('round-robin takes turns', () => {
    expect(new Caller('round-robin').ask(8).join('')).toBe('abcdabcd')
  })

  it('least-connections avoids a peer that is still working', () => {
    const caller = new Caller('least-connections')
    const busy = caller.begin()

    expect(new Set(caller.ask(50)).size).toBe(3)
    expect(caller.ask(50)).not.toContain(busy.peer)
  })

  it('weighted-response-time sends a peer that is nine times as fast nine times as much', () => {
    const msOf = (peer: string) => (peer === 'a' ? 10 : 90)
    const peers = new Caller('weighted-response-time').ask(2_000, { msOf })

    expect(countOf(peers, 'a') / 2_000).toBeCloseTo(9 / 12, 1)
  })

  it('geographic shares the load within the nearest known region', () => {
    const caller = new Caller('geographic')

    expect([1, 2, 3, 4].map(() => caller.begin().peer).join('')).toBe('cdcd')
  })

  it('consistent-hash moves only the keys of a peer that leaves', () => {
    const caller = new Caller('consistent-hash')
    const before = caller.ask(200)
    caller.candidates.shift()
    const after = caller.ask(200)

    expect(new Set(before).size).toBe(4)
    expect(new Set(before.filter((peer, index) => peer !== after[index]))).toEqual(new Set('a'))
  })
})

describe('a request', () => {
  it.each([
    { outcome: 'failed', isIdempotent: false, isRepeated: false },
    { outcome: 'failed', isIdempotent: true, isRepeated: true },
    { outcome: 'unsent', isIdempotent: false, isRepeated: true },
    { outcome: 'cancelled', isIdempotent: true, isRepeated: false },
  ] as const)(
    'is repeated: $isRepeated (outcome: $outcome, idempotent: $isIdempotent)',
    ({ outcome, isIdempotent, isRepeated }) => {
      expect(new Caller('round-robin').begin({ isIdempotent }).end(outcome, 0)).toBe(isRepeated)
    },
  )

  it('goes to three different peers at most', () => {
    const caller = new Caller('consistent-hash')
    const request = { isIdempotent: true, tried: new Set<string>() }

    expect([1, 2, 3].map(() => caller.begin(request).end('failed', 0))).toEqual([true, true, false])
    expect(request.tried.size).toBe(3)
  })
})

describe.each([
  'round-robin',
  'least-connections',
  'weighted-response-time',
  'geographic',
  'consistent-hash',
] as const)('with %s, the circuit breaker', (strategy) => {
  it('only probes a failing peer, and uses it again once it has recovered', () => {
    const caller = new Caller(strategy)
    expect(countOf(caller.ask(1_000, { failing: 'c' }), 'c')).toBeLessThanOrEqual(5)

    caller.nowMs += 60_000
    expect(countOf(caller.ask(1_000), 'c')).toBeGreaterThan(150)
  })

  it('does not refuse a request when all peers have failed', () => {
    expect(new Caller(strategy).ask(20, { failing: 'abcd' })).toHaveLength(20)
  })
})

it('does not hold a long job against a peer, but avoids one that is reconnecting', () => {
  const caller = new Caller('geographic')
  expect(caller.ask(3, { msOf: () => 60_000 }).join('')).toBe('ccc')

  caller.candidates = caller.candidates.map((each) => ({ ...each, isConnected: each.id !== 'c' }))
  expect(caller.ask(1)).toEqual(['d'])
})
