// Tests how mesh nodes find each other. A small mesh shares one room, and a large mesh splits into
// several rooms, called neighbourhoods. Each node should link to its closest nodes and to one node
// per bucket, without exceeding a browser's link limit.

import { describe, expect, it } from 'vitest'
import { isReservedName, isRoomName } from '../../../../protocol/core/base/names.ts'
import { compareDistance, sharedBits } from '../../../../protocol/dht/key-space.ts'
import {
  DISCOVERY_LONELY_MS,
  DISCOVERY_MARKERS,
  DISCOVERY_NEAREST,
  DISCOVERY_RESIDENTS_MAX,
  DISCOVERY_SPREAD_MS,
} from '../../../../protocol/dht/mesh/discovery/limits.ts'
import { randomPrefixInBucket, toRoomName } from '../../../../protocol/dht/mesh/discovery/rooms.ts'
import { RETRY_MS } from '../../../../protocol/features/connections/limits.ts'
import { DEFAULTS } from '../../../../protocol/features/connections/settings.ts'
import { DiscoveryWorld, emptyBuckets, MESH, type Node } from './simulation.ts'

const nearestOf = (node: Node, world: DiscoveryWorld) =>
  [...world.nodes.values()]
    .filter((other) => other !== node)
    .sort((a, b) => compareDistance(a.place, b.place, node.place))

const placed = (first: number, second = 0) => {
  const place = new Uint8Array(32).fill(0x55)
  place[0] = first
  place[1] = second

  return place
}

describe('mesh rooms', () => {
  it('have names that applications cannot use, and that the edge accepts', () => {
    for (const bits of ['', '0', '1'.repeat(16)]) {
      expect(isReservedName(toRoomName(bits))).toBe(true)
      expect(isRoomName(toRoomName(bits))).toBe(true)
    }

    expect(new Set(['', '0', '00', '1'].map(toRoomName)).size).toBe(4)
    expect(['mesh', 'lobby', 'waypost'].some(isReservedName)).toBe(false)
  })

  it('are named after a prefix of the local node id with its last bit flipped, when they are used to fill a bucket', () => {
    expect(randomPrefixInBucket(placed(0b1010_0000), 0, 1, () => 0)).toBe('0')
    expect(randomPrefixInBucket(placed(0b1010_0000), 2, 5, () => 0.9)).toBe('10011')
  })
})

describe('a few mesh nodes', () => {
  it('share one room, and link to their closest nodes', () => {
    const world = new DiscoveryWorld(1, 0)
    const nodes = Array.from({ length: 12 }, () => world.addNode())
    world.runs(60_000)
    expect(world.residents('')).toBe(12)

    for (const node of nodes) {
      expect(node.entries).toBe(1)
      const near = nearestOf(node, world).slice(0, DISCOVERY_NEAREST)
      expect(near.every((other) => node.linked.has(other))).toBe(true)
    }
  })

  it('wait before they retry a node to which a link has failed', () => {
    const world = new DiscoveryWorld(2, 0)
    const [one] = Array.from({ length: 3 }, (_, i) => world.addNode(placed(i))) as [Node]
    const asked: string[] = []
    world.runs(10_000)
    const receive = one.discovery.receive.bind(one.discovery)
    one.discovery.receive = (input, nowMs) => {
      const effects = receive(input, nowMs)
      for (const effect of effects) {
        if (effect.kind === 'connect') {
          asked.push(effect.peer)
        }
      }

      return effects
    }

    // This node does not exist, so it never answers.
    const ghost = { peer: 'ghost', node: placed(0, 1), isMarker: false }
    world.dispatch(one, { kind: 'memberUpdated', room: '', member: ghost })
    world.runs(DEFAULTS.connectTimeoutMs + RETRY_MS)
    expect(asked).toEqual(['ghost'])
    world.runs(RETRY_MS + 5_000)
    expect(asked).toEqual(['ghost', 'ghost'])
  })

  it('let a newly joined node initiate its links', () => {
    const world = new DiscoveryWorld(3, 0)
    const one = world.addNode()
    world.runs(1_000)
    const other = world.addNode()
    world.runs(1_000)
    expect([one.making.size, other.making.size]).toEqual([0, 1])
  })
})

describe('many mesh nodes', () => {
  const PEERS = 300
  const world = new DiscoveryWorld(4)

  for (let i = 0; i < PEERS; i++) {
    world.addNode()
    if (i % 10 === 0) {
      world.runs(1_000)
    }
  }

  world.runs(120_000)
  const nodes = [...world.nodes.values()]

  it('each join a neighbourhood that matches the prefix of their node id and is within the size limit', () => {
    for (const { discovery, place } of nodes) {
      const { neighbourhood: home } = discovery
      expect(home).toBeDefined()
      expect(sharedBits(place, placeOf(home as string))).toBeGreaterThanOrEqual(
        home?.length as number,
      )
      expect(world.residents(home as string)).toBeLessThanOrEqual(DISCOVERY_RESIDENTS_MAX)
    }

    const depths = nodes.map(({ discovery }) => discovery.neighbourhood?.length ?? 0)
    expect(Math.min(...depths)).toBeGreaterThanOrEqual(1)
    expect(Math.max(...depths)).toBeLessThanOrEqual(3)
  })

  it('leave a few marker nodes in each split room to redirect joining nodes', () => {
    const markers = nodes.filter(({ rooms }) => rooms.get('')?.isMarker).length
    expect(markers).toBeGreaterThanOrEqual(1)
    expect(markers).toBeLessThanOrEqual(2 * DISCOVERY_MARKERS)
    const late = world.addNode()
    world.runs(5_000)
    expect(late.discovery.neighbourhood?.length).toBeGreaterThanOrEqual(1)
  })

  it('link to most of their closest nodes, and to a node in nearly every bucket', () => {
    const shares = nodes.map((node) => {
      const near = nearestOf(node, world).slice(0, DISCOVERY_NEAREST)
      return near.filter((other) => node.linked.has(other)).length / DISCOVERY_NEAREST
    })

    // In this simulation, one in five pairs of nodes cannot connect.
    expect(shares.reduce((a, b) => a + b) / shares.length).toBeGreaterThan(0.7)
    const empty = nodes.map((node) => emptyBuckets(node).length)
    expect(empty.reduce((a, b) => a + b) / nodes.length).toBeLessThan(0.3)
  })

  it('are in three rooms at most, and have a limited number of links', () => {
    expect(Math.max(...nodes.map(({ peakRooms }) => peakRooms))).toBeLessThanOrEqual(3)
    expect(Math.max(...nodes.map(({ peakLinks }) => peakLinks))).toBeLessThanOrEqual(
      DEFAULTS.linksMax + 8,
    )
    const links = nodes.map(({ linked }) => linked.size)
    expect(links.reduce((a, b) => a + b) / nodes.length).toBeLessThan(20)

    // Eventually each node is only in its neighbourhood's room, except for a few nodes that are
    // also markers in a split room.
    expect(nodes.filter(({ rooms }) => rooms.size > 2).length).toBeLessThan(PEERS / 20)
    const entries = nodes.map((node) => node.entries)
    expect(entries.reduce((a, b) => a + b) / nodes.length).toBeLessThan(20)
  })

  it('find each other again after most have left', () => {
    for (const node of nodes) {
      if (nodes.indexOf(node) % 30 !== 0) {
        world.removeNode(node)
      }
    }

    world.runs(4 * DISCOVERY_LONELY_MS + DISCOVERY_SPREAD_MS)

    for (const node of world.nodes.values()) {
      expect(node.linked.size).toBeGreaterThan(0)
    }

    const homes = new Set([...world.nodes.values()].map(({ discovery }) => discovery.neighbourhood))
    expect(homes.size).toBeLessThanOrEqual(4)
  })
})

describe('mesh links', () => {
  it('are closed when the application needs the capacity, with links to the closest nodes closed last', () => {
    const world = new DiscoveryWorld(5, 0)
    const one = world.addNode()

    for (let i = 0; i < 12; i++) {
      world.addNode()
    }

    world.runs(30_000)
    const ours = [...one.linked.keys()]

    for (let i = 0; i < DEFAULTS.linksMax; i++) {
      const friend = world.addNode()
      one.met.add(friend)
      world.link(one, friend)
    }

    world.runs(120_000)
    expect([...one.met].every((friend) => one.linked.has(friend))).toBe(true)
    const left = ours.filter((other) => one.linked.has(other))
    expect(left.length).toBeLessThan(ours.length)
    expect(left.length).toBeLessThanOrEqual(DISCOVERY_NEAREST)
  })

  it('stay open while the application uses them', () => {
    const world = new DiscoveryWorld(6, 0)
    const [one, other] = [world.addNode(), world.addNode()] as [Node, Node]
    world.runs(10_000)
    one.met.add(other)
    world.dispatchToPool(one, { kind: 'release', holder: MESH, peer: other.name, avoid: true })
    expect(one.linked.has(other)).toBe(true)
    world.dispatchToPool(other, { kind: 'release', holder: MESH, peer: one.name, avoid: true })
    expect(one.linked.has(other)).toBe(false)
  })
})

describe('mesh rooms that refuse a node', () => {
  it('are retried after a delay, unless the room is full, in which case the node immediately joins a child room', () => {
    const world = new DiscoveryWorld(7)
    const one = world.addNode(placed(0))
    world.dispatch(one, { kind: 'roomLost', room: '', isFull: true })
    expect([...one.rooms.keys()]).toContain('0')
    world.runs(1_000)
    expect(one.discovery.neighbourhood).toBe('0')
    world.dispatch(one, { kind: 'roomLost', room: '0', isFull: false })
    expect(one.discovery.neighbourhood).toBeUndefined()
    world.runs(60_000)
    expect(one.discovery.neighbourhood).toBe('')
  })
})

function placeOf(bits: string): Uint8Array {
  const place = new Uint8Array(32)
  for (let at = 0; at < bits.length; at++) {
    if (bits[at] === '1') {
      place[at >>> 3] = (place[at >>> 3] as number) | (0x80 >>> (at & 7))
    }
  }

  return place
}
