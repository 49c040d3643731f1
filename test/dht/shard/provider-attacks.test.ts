// An attacker with many identities provides a key in order to hide its honest providers.

import { expect, it } from 'vitest'
import { SHARD_PROVIDERS_MAX } from '../../../protocol/dht/shard/requests.ts'
import { headOf, keyOf, peerOf, providedOf } from '../records/sample-records.ts'
import { World } from './simulation.ts'

const ROOT = '0000'
const key = keyOf('wanted', ROOT)
const peersOf = (name: string, length: number) =>
  Array.from({ length }, (_, i) => peerOf(`${name} ${i}`))
const HONEST = peersOf('honest', 10)

/** The attacker's records are newer, last longer, and are in the reader's region. */
function provide(world: World, peers: readonly Uint8Array[]) {
  const terms =
    peers === HONEST
      ? { createdMs: world.nowMs, ttlSeconds: 600, region: 'apac' }
      : { createdMs: world.nowMs + 500_000, ttlSeconds: 86_400, region: 'weur' }

  return peers.map(
    (peer) =>
      world.execute(ROOT, {
        kind: 'provide',
        head: headOf(peer, terms),
        keys: providedOf([key]),
      })[0]?.kind,
  )
}

function find(world: World, limit: number) {
  const [answer] = world.execute(ROOT, { kind: 'providers', key, limit, near: 'weur' })
  const all = answer?.kind === 'providers' ? answer.providers.map(({ peer }) => peer.join()) : []
  return { all, honest: HONEST.filter((peer) => all.includes(peer.join())) }
}

it('does not let twenty long-lived providers hide the honest ones', () => {
  const world = new World()
  provide(world, HONEST)
  provide(world, peersOf('attacker', 20))
  const answers = Array.from({ length: 20 }, () => find(world, 20).honest)
  for (const honest of answers) {
    expect(honest.length).toBeGreaterThan(0)
  }

  expect(new Set(answers.flat()).size).toBe(HONEST.length)
})

it('admits new providers to a full list, and keeps most of them despite repeated writes by an attacker', () => {
  const world = new World()
  const attackers = peersOf('attacker', SHARD_PROVIDERS_MAX)
  provide(world, attackers)
  expect(provide(world, HONEST)).toEqual(HONEST.map(() => 'stored'))

  for (let round = 0; round < 30; round++) {
    provide(world, attackers)
  }

  const { all, honest } = find(world, 99)
  expect(all.length).toBe(SHARD_PROVIDERS_MAX)
  expect(honest.length).toBeGreaterThan(HONEST.length / 2)
})

it('evicts expired providers first from a full list', () => {
  const world = new World()
  provide(world, HONEST)
  world.nowMs += 600_000
  provide(world, peersOf('later', SHARD_PROVIDERS_MAX))
  expect(find(world, 99).all.length).toBe(SHARD_PROVIDERS_MAX)
})
