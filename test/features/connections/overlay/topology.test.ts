// The overlay shapes that topology machines form together, and how they maintain them.

import { describe, expect, it } from 'vitest'
import { GRAFT_WAIT_MS } from '../../../../protocol/features/connections/limits.ts'
import { DEFAULTS } from '../../../../protocol/features/connections/settings.ts'
import { computeScore } from '../../../../protocol/features/connections/topology/occupant.ts'
import {
  SERVER_DEGREE,
  ShapeChoice,
  SUPER_DEGREE_MAX,
} from '../../../../protocol/features/connections/topology/slots.ts'
import { CELLS, OverlayWorld } from './overlay-world.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 60 * MINUTE_MS

function settled(count: number, traits?: Parameters<OverlayWorld['add']>[1]) {
  const world = new OverlayWorld()
  const peers = world.add(count, traits)
  world.announce()
  world.run(2 * MINUTE_MS)

  return { world, peers, degrees: peers.map((peer) => world.machine(peer).neighbours.length) }
}

const PHONE = { isForwarder: false, isReserve: true }

const countForwardingPhones = ({ members }: OverlayWorld) =>
  [...members.values()].filter(({ isReserve, isForwarder }) => isReserve && isForwarder).length

const mean = (values: readonly number[]) => values.reduce((a, b) => a + b, 0) / values.length

describe('the overlay topology', () => {
  it('connects nine peers in a full mesh, even if they are light peers on one network', () => {
    expect(settled(9, () => ({ network: 1, isForwarder: false })).degrees).toEqual(Array(9).fill(8))
  })

  it('gives each of sixty peers four to eight mutual neighbours, many of them nearby', () => {
    const { world, peers, degrees } = settled(60)
    expect([Math.min(...degrees) >= 4, Math.max(...degrees) <= 8, world.reach()]).toEqual([
      true,
      true,
      1,
    ])

    const links = peers.flatMap((peer) =>
      world.neighboursOf(peer).map((other) => ({ peer, other })),
    )
    for (const { peer, other } of links) {
      expect(world.machine(other.peer).neighbours).toContain(peer)
    }

    // With random neighbours, only a quarter would be in the same location.
    expect(
      mean(links.map(({ peer, other }) => Number(other.cell === world.members.get(peer)?.cell))),
    ).toBeGreaterThan(0.45)
  })

  it('forms a connected mesh when all peers are on one network', () => {
    const { world, degrees } = settled(30, () => ({ network: 7 }))
    expect([Math.min(...degrees) >= 4, world.reach()]).toEqual([true, 1])
  })

  it('promotes the oldest reachable peers to supernodes, up to a tenth of all peers, and links the other peers to them', () => {
    const { world, peers } = settled(400, (i) => ({
      joinedAtMs: i - HOUR_MS,
      isReachable: i % 2 === 0,
    }))
    const supers = peers.filter((peer) => world.machine(peer).role === 'super')
    expect(world.machine(peers[0] as string).shape).toBe('star')
    expect(supers.length / peers.length).toBeCloseTo(0.1, 1)

    for (const peer of supers) {
      expect(world.members.get(peer)?.isReachable).toBe(true)
      expect(peers.indexOf(peer)).toBeLessThan(160)
      expect(world.machine(peer).neighbours.length).toBeLessThanOrEqual(SUPER_DEGREE_MAX)
    }

    const leaves = peers.filter((peer) => world.machine(peer).role === 'leaf')
    const superLinks = leaves.map(
      (leaf) => world.machine(leaf).neighbours.filter((peer) => supers.includes(peer)).length,
    )
    expect([mean(superLinks) > 1.5, world.reach()]).toEqual([true, 1])
  })

  it('prefers configured supernodes to older peers, but still promotes only a tenth of all peers', () => {
    const supernodes: string[] = []
    const world = new OverlayWorld({ supernodes })
    const peers = world.add(400, (i) => ({ joinedAtMs: i - HOUR_MS }))
    supernodes.push(...peers.slice(-120))
    world.announce()
    world.run(2 * MINUTE_MS)
    const supers = peers.filter((peer) => world.machine(peer).role === 'super')
    expect(supers.length / peers.length).toBeCloseTo(0.1, 1)
    expect([supers.every((peer) => supernodes.includes(peer)), world.reach()]).toEqual([true, 1])
  })

  it('forms a single mesh without supernodes when the peers of several groups have all joined recently', () => {
    const { world, peers } = settled(400)
    expect(
      new Set(peers.map((peer) => `${world.machine(peer).shape} ${world.machine(peer).role}`)),
    ).toEqual(new Set(['random leaf']))
    expect(world.reach()).toBe(1)
  })

  it('links light peers only to forwarders, and gives servers more links', () => {
    const { world, peers } = settled(80, (i) => ({ isForwarder: i < 40, isServer: i === 0 }))
    for (const light of peers.slice(40)) {
      expect(new Set(world.neighboursOf(light).map(({ isForwarder }) => isForwarder))).toEqual(
        new Set([true]),
      )
    }

    expect(world.neighboursOf(peers[0] as string).length).toBeGreaterThanOrEqual(SERVER_DEGREE)
    expect(world.reach()).toBe(1)
  })

  it('reaches phones that share a provider, of which each desktop accepts only two', () => {
    const { world } = settled(24, (i) => (i < 10 ? {} : { ...PHONE, network: 0 }))
    expect([countForwardingPhones(world), world.reach()]).toEqual([14, 1])
  })

  it('relieves forwarding phones only once the desktops have slots to spare', () => {
    const { world } = settled(21, (i) => (i < 5 ? {} : PHONE))
    const addDesktop = () => {
      world.add(1)
      world.announce()
      world.run(2 * MINUTE_MS)
      expect(world.reach()).toBe(1)

      return countForwardingPhones(world)
    }

    // Six desktops would be just enough for sixteen phones.
    expect([addDesktop(), addDesktop(), addDesktop()]).toEqual([16, 16, 0])
  })

  it('changes shape a minute after it grows to 10 or 100 peers, or shrinks to 80 or 8 peers', () => {
    const choice = new ShapeChoice()
    let nowMs = 0
    const shapeAt = (size: number, ms = MINUTE_MS) => {
      choice.update(size, false, nowMs)
      nowMs += ms
      choice.update(size, false, nowMs)

      return choice.shape
    }

    expect(
      [
        shapeAt(9),
        shapeAt(10, MINUTE_MS - 1),
        shapeAt(9),
        shapeAt(10),
        shapeAt(9),
        shapeAt(8),
      ].join(),
    ).toBe('complete,complete,complete,regular,regular,complete')

    expect([shapeAt(99), shapeAt(100), shapeAt(81), shapeAt(80)].join()).toBe(
      'regular,random,random,regular',
    )
  })
})

describe('topology maintenance', () => {
  it('replaces neighbours that leave', () => {
    const { world, peers } = settled(90)
    for (const peer of peers.slice(45)) {
      world.remove(peer)
    }

    world.announce()
    world.run(GRAFT_WAIT_MS) // Some have asked a peer that was about to leave too.

    for (const peer of peers.slice(0, 45)) {
      expect(world.machine(peer).neighbours.length).toBeGreaterThanOrEqual(DEFAULTS.degreeLow)
    }

    expect(world.reach()).toBe(1)
  })

  it('stops asking and connecting once thirty peers that joined one by one have settled', () => {
    const world = new OverlayWorld()
    for (let count = 0; count < 30; count++) {
      world.add(1, () => ({ network: 1, cell: CELLS[0] }))
      world.announce()
      world.run(1_000)
    }

    world.run(3 * MINUTE_MS)
    const { holds, grafts } = world
    world.run(45 * MINUTE_MS)

    expect([world.holds, world.grafts, world.reach()]).toEqual([holds, grafts, 1])
  })

  it('rarely visits its second group if that is empty', () => {
    const world = new OverlayWorld()
    const [peer = ''] = world.add(1)
    world.dispatch(peer, { kind: 'group', group: 'home', members: [...world.members.values()] })
    world.dispatch(peer, { kind: 'size', size: 1_000 })
    world.run(HOUR_MS)

    expect(world.visits).toBe(7)
  })

  it('opens few new links once the mesh has settled, until the old random links are due for rotation', () => {
    const { world, peers } = settled(60)
    const holdsIn = (ms: number) => {
      const before = world.holds
      world.run(ms)
      return world.holds - before
    }

    const links = () =>
      new Set(
        peers.flatMap((peer) => world.machine(peer).neighbours.map((other) => `${peer} ${other}`)),
      )
    holdsIn(30 * MINUTE_MS)
    const before = links()
    expect(holdsIn(20 * MINUTE_MS) / peers.length).toBeLessThan(2)
    const kept = () => [...links()].filter((link) => before.has(link)).length / before.size
    expect(kept()).toBeGreaterThan(0.95)
    holdsIn(HOUR_MS)
    expect(kept()).toBeLessThan(0.75)
    expect(world.reach()).toBe(1)
  })

  it('adopts a nearer peer as a neighbour only after two maintenance rounds have found that peer', () => {
    const world = new OverlayWorld({ degree: 2, degreeLow: 1 })
    const [peer = ''] = world.add(1, () => ({ cell: CELLS[0] }))
    world.add(10, () => ({ cell: CELLS[3] }), true)
    world.announce()
    const [near] = world.add(1, () => ({ cell: CELLS[0] }), true)
    world.announce()
    world.run(MINUTE_MS)
    expect(world.machine(peer).neighbours).not.toContain(near)
    world.run(MINUTE_MS)
    expect(world.machine(peer).neighbours).toEqual([expect.anything(), expect.anything(), near])
  })

  it('awards a neighbour up to 50 points for latency, 30 for age and 20 for delivery ratio', () => {
    expect([
      computeScore(0, 2 * HOUR_MS, 1),
      computeScore(200, HOUR_MS / 2, 0.5),
      computeScore(900, 0, 0),
    ]).toEqual([100, 50, 0])
  })
})

it.each([2, 5, 10])(
  'heals a mesh of 24 within two minutes, after %i minutes of overload',
  (minutes) => {
    const world = new OverlayWorld()
    const peers = world.add(24, () => ({ isServer: true }))
    world.announce()
    world.run(3 * MINUTE_MS)

    // Every probe is missed, and every attempt to find another neighbour fails.
    world.isStarved = true
    for (let minute = 0; minute < minutes; minute++) {
      for (const peer of peers) {
        for (const neighbour of world.machine(peer).neighbours) {
          world.dispatch(peer, { kind: 'conduct', peer: neighbour, conduct: 'undelivered' })
        }
      }

      world.run(MINUTE_MS)
    }

    const degrees = () => peers.map((peer) => world.machine(peer).neighbours.length)
    expect(Math.max(...degrees())).toBe(0)

    world.isStarved = false
    world.run(2 * MINUTE_MS)

    expect(Math.min(...degrees())).toBeGreaterThanOrEqual(14)
  },
)
