// Attacks on the topology of honest peers: Sybil attacks, eclipse attacks, dropped messages and
// forged messages.

import { describe, expect, it } from 'vitest'
import { AVOID_MS } from '../../../../protocol/features/connections/backoff.ts'
import { DEGREE_MAX } from '../../../../protocol/features/connections/limits.ts'
import { FAILING_MS_MAX } from '../../../../protocol/features/connections/topology/occupant.ts'
import {
  OWN_RANDOM_LINKS,
  PER_NETWORK_LIMIT_MIN,
} from '../../../../protocol/features/connections/topology/slots.ts'
import { OverlayWorld } from './overlay-world.ts'

const MINUTE_MS = 60_000
const GRAFT = { kind: 'graft', slot: 'random', isUnderconnected: true } as const
const isHostile = (peer: string) => peer.startsWith('hostile')

function flood(world: OverlayWorld, hostile: readonly string[], victims: readonly string[]): void {
  for (const victim of victims) {
    for (const peer of hostile) {
      world.send(peer, victim, GRAFT)
    }
  }
}

/**
 * Reports that hostile neighbours fail to deliver the messages that they advertise, and that honest
 * ones deliver them.
 */
function probe(world: OverlayWorld): void {
  for (const [peer, { neighbours }] of world.machines) {
    for (const other of neighbours) {
      world.dispatch(peer, {
        kind: 'conduct',
        peer: other,
        conduct: isHostile(other) ? 'undelivered' : 'delivered',
      })
    }
  }
}

describe('an overlay under a Sybil attack', () => {
  it('limits attackers from one network to two slots per peer, even when they outnumber honest peers ten to one', () => {
    const world = new OverlayWorld()
    const honest = world.add(60)
    const hostile = world.add(600, () => ({ network: 666, joinedAtMs: -MINUTE_MS * 90 }), true)
    world.announce()

    for (let minute = 0; minute < 3; minute++) {
      flood(world, hostile.slice(minute * 30, minute * 30 + 30), honest)
      world.run(MINUTE_MS)
    }

    for (const peer of honest) {
      expect(world.machine(peer).neighbours.filter(isHostile).length).toBe(PER_NETWORK_LIMIT_MIN)
    }

    expect(world.reach()).toBe(1)
  })

  it('stays connected when a few attackers from different networks flood every peer with graft requests', () => {
    const world = new OverlayWorld()
    const honest = world.add(200)
    const hostile = world.add(20, undefined, true)
    world.announce()
    flood(world, hostile, honest)
    world.run(2 * MINUTE_MS, () => world.nowMs % 20_000 === 0 && flood(world, hostile, honest))
    expect(world.reach()).toBe(1)
  })

  it('evicts attackers that drop messages, even if they are a large majority and come from different networks', () => {
    const world = new OverlayWorld()
    world.add(20)
    world.add(200, undefined, true)
    world.announce()
    expect(world.reach()).toBeLessThan(0.9)
    world.run(10 * MINUTE_MS, () => world.nowMs % 10_000 === 0 && probe(world))
    expect(world.reach()).toBe(1)
  })
})

describe('an overlay under an eclipse attack', () => {
  it('lets the victim choose two neighbours itself, even if attackers took all its slots first', () => {
    const world = new OverlayWorld()
    const [victim = ''] = world.add(90)

    // The attackers are only guests in the victim's group (their home group is another), so the
    // victim never picks them itself.
    const hostile = world.add(50, undefined, true)
    const members = [...world.members.values()].filter(({ peer }) => !isHostile(peer))
    flood(world, hostile, [victim])
    expect(world.machine(victim).neighbours.length).toBe(DEGREE_MAX)
    world.dispatch(victim, { kind: 'group', group: 'home', members })
    world.dispatch(victim, { kind: 'size', size: members.length })
    const honest = () => world.machine(victim).neighbours.filter((peer) => !isHostile(peer))
    const chosen = honest()
    expect(chosen.length).toBe(OWN_RANDOM_LINKS)
    world.run(10 * MINUTE_MS, () => flood(world, hostile, [victim]))
    expect(honest()).toEqual(expect.arrayContaining(chosen))
  })

  it('lets a victim whose home group is entirely hostile find honest neighbours in its second group', () => {
    const world = new OverlayWorld()
    const [victim = '', ...honest] = world.add(100)
    world.announce()
    const [late = ''] = world.add(1)
    const members = world
      .add(99, undefined, true)
      .map((peer) => world.members.get(peer) ?? expect.fail())
    world.dispatch(late, { kind: 'group', group: 'home', members })
    world.dispatch(late, { kind: 'size', size: 200 })
    expect(
      world.machine(late).neighbours.filter((peer) => [victim, ...honest].includes(peer)).length,
    ).toBeGreaterThanOrEqual(OWN_RANDOM_LINKS)
  })

  it('limits a neighbour and the peers that it introduces to two slots in total while the edge is down', () => {
    const world = new OverlayWorld()
    const [victim = ''] = world.add(1)
    const [liar = '', ...others] = world.add(3, undefined, true)
    world.add(10, () => ({ isForwarder: false }), true)
    world.announce()
    world.dispatch(victim, { kind: 'edge', isOffline: true })
    const invented = world.add(12, undefined, true)
    world.send(liar, victim, { kind: 'introduce', peers: invented })

    for (const peer of invented) {
      world.dispatch(victim, { kind: 'message', peer, message: GRAFT, introducer: liar })
    }

    expect(world.machine(victim).neighbours.filter((peer) => !others.includes(peer))).toEqual([
      liar,
      expect.anything(),
    ])
  })

  it('does not let a peer keep a slot by asking again and again without ever connecting', () => {
    const world = new OverlayWorld()
    const [victim = ''] = world.add(1)
    const [peer = ''] = world.add(1, undefined, true)
    const member = world.members.get(peer)
    world.remove(peer) // From now on, its links fail.

    world.run(10 * MINUTE_MS, () =>
      world.dispatch(victim, { kind: 'message', peer, message: GRAFT, member }),
    )

    expect(world.holds).toBe(6)
  })

  it('refuses a peer that is in no group and that no neighbour has introduced', () => {
    const world = new OverlayWorld()
    const [victim = ''] = world.add(2)
    world.announce()
    world.dispatch(victim, { kind: 'message', peer: 'hostile', message: GRAFT })
    world.dispatch(victim, {
      kind: 'message',
      peer: 'hostile',
      message: GRAFT,
      introducer: 'stranger',
    })
    world.dispatch(victim, { kind: 'message', peer: 'hostile', message: { kind: 'accept' } })
    expect(world.machine(victim).neighbours).not.toContain('hostile')
  })
})

describe('a peer with a misbehaving neighbour', () => {
  function pair() {
    const world = new OverlayWorld()
    const [peer = ''] = world.add(1)
    const [hostile = ''] = world.add(1, undefined, true)
    world.announce()
    const report = (...conducts: readonly ('delivered' | 'undelivered' | 'forged')[]) => {
      for (const conduct of conducts) {
        world.dispatch(peer, { kind: 'conduct', peer: hostile, conduct })
      }
    }

    return {
      world,
      report,
      graft: () => flood(world, [hostile], [peer]),
      degree: () => world.machine(peer).neighbours.length,
    }
  }

  it('replaces a neighbour that fails to deliver for 30 s, and refuses it for another 30 s', () => {
    const { world, report, graft, degree } = pair()
    report('undelivered', 'undelivered')
    world.run(FAILING_MS_MAX - 1_000)
    expect(degree()).toBe(1)
    world.run(30_000, graft)
    expect(degree()).toBe(0)
    world.run(1_000, graft)
    expect(degree()).toBe(1)
  })

  it('keeps a neighbour after a single failed delivery, or while it delivers at least half of its messages', () => {
    const { world, report, degree } = pair()
    report('undelivered')
    world.run(40_000)
    report('undelivered', 'delivered', 'delivered')
    world.run(MINUTE_MS)
    expect([degree(), world.holds]).toEqual([1, 1])
  })

  it('keeps a neighbour that misses one probe, after answering one each minute', () => {
    const { world, report } = pair()
    for (const conduct of ['delivered', 'delivered', 'delivered', 'undelivered'] as const) {
      report(conduct)
      world.run(MINUTE_MS)
    }

    expect([world.holds, [...world.held.values()][0]?.size]).toEqual([1, 1])
  })

  it('drops a neighbour after its third forged message, and refuses it for ten minutes', () => {
    const { world, report, graft, degree } = pair()
    report('forged', 'forged')
    expect(degree()).toBe(1)
    report('forged')
    world.run(AVOID_MS - 1_000, graft)
    expect(degree()).toBe(0)
  })
})

it.each([
  ['forged', MINUTE_MS],
  ['delivered', 1_000],
] as const)(
  'does not let the neighbour clear its record by pruning and grafting again (last conduct: %s, after %i ms)',
  (conduct, ms) => {
    const world = new OverlayWorld()
    const [victim = ''] = world.add(3)
    const [hostile = ''] = world.add(1, undefined, true)
    world.announce()
    flood(world, [hostile], [victim])
    world.run(1_000)
    expect(world.machine(victim).neighbours).toContain(hostile)
    world.dispatch(victim, { kind: 'conduct', peer: hostile, conduct })
    world.send(hostile, victim, { kind: 'prune' })
    world.run(ms)
    flood(world, [hostile], [victim])
    world.run(1_000)
    expect(world.machine(victim).neighbours).not.toContain(hostile)
  },
)
