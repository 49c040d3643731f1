// How clients choose a server: by rendezvous hashing if they must meet, and by a score otherwise.

import { describe, expect, it } from 'vitest'
import { hash, rendezvousOrder } from '../../../protocol/core/base/rendezvous-hash.ts'
import { type RelayFacts, relayScore } from '../../../protocol/core/edge/relay-score.ts'

describe('rendezvous hashing', () => {
  const ten = Array.from({ length: 10 }, (_, i) => `https://edge-${i}.example/`)

  it('rendezvous hashing: does not depend on the order of the servers', () => {
    expect(rendezvousOrder(ten.toReversed(), 'lobby')).toEqual(rendezvousOrder(ten, 'lobby'))
  })

  it('rendezvous hashing: removing a server moves only its own keys', () => {
    for (let i = 0; i < 1_000; i++) {
      const order = rendezvousOrder(ten, `key ${i}`)
      const left = ten.filter((id) => id !== ten[4])
      expect(rendezvousOrder(left, `key ${i}`)).toEqual(order.filter((id) => id !== ten[4]))
    }
  })

  it('rendezvous hashing: gives each server about the same number of keys', () => {
    const counts = new Map(ten.map((id) => [id, 0]))
    for (let i = 0; i < 10_000; i++) {
      const [first = ''] = rendezvousOrder(ten, `${i}`)
      counts.set(first, (counts.get(first) ?? 0) + 1)
    }
    for (const count of counts.values()) expect(Math.abs(count - 1_000)).toBeLessThan(150)
  })

  it('rendezvous hashing: gives the same values in all versions, so that clients can meet', () => {
    expect(['', 'a', 'foobar'].map(hash)).toEqual([2_872_998_923, 444_641_715, 202_221_276])
  })
})

describe('relay score', () => {
  it('relay score: is 100 for the best possible relay, and 50 for an unknown one', () => {
    const best = { latencyMs: 0, bandwidthMbps: 1e9, region: 'weur', load: 0, reliability: 1 } as const
    expect(relayScore(best, 'weur')).toBeCloseTo(100, 3)
    expect(relayScore({}, undefined)).toBe(50)
    expect(relayScore({}, 'weur')).toBe(50)
    expect(relayScore({ region: 'weur' }, undefined)).toBe(50)
    expect([-3, 3].map((load) => relayScore({ load }, undefined))).toEqual([55, 45])
  })

  it('relay score: gives each figure its number of points', () => {
    const base = { latencyMs: 100, bandwidthMbps: 50, region: 'oc', load: 1, reliability: 0 } as const
    const gain = (better: RelayFacts) => relayScore({ ...base, ...better }, 'weur') - relayScore(base, 'weur')
    const gains = [
      gain({ latencyMs: 0 }),
      gain({ region: 'weur' }),
      gain({ bandwidthMbps: 1e9 }),
      gain({ load: 0 }),
      gain({ reliability: 1 }),
    ]
    expect(gains.map(Math.round)).toEqual([20, 16, 12, 10, 5])
  })
})
