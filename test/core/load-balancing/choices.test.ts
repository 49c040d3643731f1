// Tests how clients choose a server: by rendezvous hashing if they must all pick the same one, and
// by score otherwise.

import { describe, expect, it } from 'vitest'
import { hash, rendezvousOrder } from '../../../protocol/core/base/rendezvous-hash.ts'
import { type RelayFacts, relayScore } from '../../../protocol/core/edge/relay-score.ts'

describe('rendezvous hashing', () => {
  const ten = Array.from({ length: 10 }, (_, i) => `https://edge-${i}.example/`)

  it('does not depend on the order of the servers', () => {
    expect(rendezvousOrder(ten.toReversed(), 'lobby')).toEqual(rendezvousOrder(ten, 'lobby'))
  })

  it('moves only the keys of a server that is removed', () => {
    for (let i = 0; i < 1_000; i++) {
      const order = rendezvousOrder(ten, `key ${i}`)
      const left = ten.filter((id) => id !== ten[4])
      expect(rendezvousOrder(left, `key ${i}`)).toEqual(order.filter((id) => id !== ten[4]))
    }
  })

  it('assigns about the same number of keys to each server', () => {
    const counts = new Map(ten.map((id) => [id, 0]))
    for (let i = 0; i < 10_000; i++) {
      const [first = ''] = rendezvousOrder(ten, `${i}`)
      counts.set(first, (counts.get(first) ?? 0) + 1)
    }

    for (const count of counts.values()) {
      expect(Math.abs(count - 1_000)).toBeLessThan(150)
    }
  })

  it('produces the same hashes in every version, so that all clients pick the same server', () => {
    expect(['', 'a', 'foobar'].map(hash)).toEqual([2_872_998_923, 444_641_715, 202_221_276])
  })
})

describe('the relay score', () => {
  it('is 100 for the best possible relay, and 50 for a relay about which nothing is known', () => {
    const best = {
      latencyMs: 0,
      bandwidthMbps: 1e9,
      region: 'weur',
      load: 0,
      reliability: 1,
    } as const

    expect(relayScore(best, 'weur')).toBeCloseTo(100, 3)
    expect(relayScore({}, undefined)).toBe(50)
    expect(relayScore({}, 'weur')).toBe(50)
    expect(relayScore({ region: 'weur' }, undefined)).toBe(50)
    expect([-3, 3].map((load) => relayScore({ load }, undefined))).toEqual([55, 45])
  })

  it('gives each metric its expected weight', () => {
    const base = {
      latencyMs: 100,
      bandwidthMbps: 50,
      region: 'oc',
      load: 1,
      reliability: 0,
    } as const

    const gain = (better: RelayFacts) =>
      relayScore({ ...base, ...better }, 'weur') - relayScore(base, 'weur')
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
