// Latency clusters: how peers are grouped by measured round trips, and how the hubs of a cluster
// follow its load.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { clusterByRoundTrip } from '../../../../protocol/features/connections/clustering.ts'
import type { ConnectionSettings } from '../../../../protocol/features/connections/settings.ts'
import type { OverlayMember } from '../../../../protocol/features/connections/topology/types.ts'
import { CELLS, OverlayWorld } from './overlay-world.ts'

const MINUTE_MS = 60_000

/**
 * Peers at one site are 16 ms apart. The first two sites are 110 ms apart, and the third is 260 ms
 * from both.
 */
function sites(
  sizes: readonly number[],
  settings: Partial<ConnectionSettings> = {},
  { misplaced = 0, apartMs = 110 } = {},
) {
  const world = new OverlayWorld({ clusters: 'on', ...settings })
  const peers = sizes.map((size, site) =>
    world.add(size, (i) => ({
      cell: CELLS[i >= size - misplaced ? (site + 1) % 3 : site] as number,
    })),
  )

  const siteOf = ({ peer }: OverlayMember) => peers.findIndex((site) => site.includes(peer))
  world.roundTripMs = (a, b) =>
    siteOf(a) === siteOf(b) ? 16 : Math.max(siteOf(a), siteOf(b)) === 2 ? 260 : apartMs
  world.announce()
  world.run(10 * MINUTE_MS)
  const hubs = (site: readonly string[]) =>
    site.filter((peer) => world.machines.get(peer)?.role === 'hub')
  const clusterOf = (peer: string) =>
    world
      .machine(peer)
      .cluster?.members.map((member) => member.peer)
      .sort()

  return { world, peers: peers as [string[], string[], string[]], hubs, clusterOf }
}

it('forms clusters that respect the diameter, contain every item once, and cannot be merged further', async () => {
  await fc.assert(
    fc.property(fc.uniqueArray(fc.nat(300), { maxLength: 30 }), (points) => {
      const clusters = clusterByRoundTrip(points, (a, b) => Math.abs(a - b), 50)
      const diameter = (cluster: number[]) => Math.max(...cluster) - Math.min(...cluster)
      expect(clusters.flat().sort()).toEqual(points.toSorted())

      for (const a of clusters) {
        for (const b of clusters) {
          expect(diameter([...a, ...b]) <= 50).toBe(a === b)
        }
      }
    }),
  )
})

describe('latency clusters', () => {
  it('follow the measured round trips, even for peers whose reported location is wrong', () => {
    const { world, peers, clusterOf } = sites([14, 14, 14], {}, { misplaced: 2 })
    for (const site of peers) {
      for (const peer of site) {
        expect(clusterOf(peer)).toEqual(site.toSorted())
      }
    }

    expect(world.reach()).toBe(1)
  })

  it('leave out a site of fewer than five, and span two sites if `clusterDiameterMs` allows it', () => {
    const small = sites([12, 4])
    expect([small.clusterOf(small.peers[1][0] as string), small.world.reach()]).toEqual([
      undefined,
      1,
    ])
    expect(sites([12, 5]).clusterOf(small.peers[1][0] as string)).toHaveLength(5)
    expect(
      sites([12, 4], { clusterDiameterMs: 150 }).clusterOf(small.peers[1][0] as string),
    ).toHaveLength(16)
  })

  it('link each leaf to a hub of its own cluster, and link hubs to other clusters within 200 ms', () => {
    const bridges = (apartMs: number) => {
      const { world, peers, hubs } = sites([14, 14, 14], {}, { apartMs })
      const linksTo = (from: string[], to: string[]) =>
        from.flatMap((peer) => world.machine(peer).neighbours.filter((other) => to.includes(other)))
          .length

      for (const site of peers) {
        for (const leaf of site.filter((peer) => !hubs(site).includes(peer))) {
          expect(linksTo([leaf], hubs(site))).toBeGreaterThan(0)
        }
      }

      return linksTo(hubs(peers[0]), hubs(peers[1]))
    }

    expect(bridges(110)).toBeGreaterThan(bridges(230))
  })

  it('gain hubs as leaves join, oldest first, and release them after the leaves have gone', () => {
    const world = new OverlayWorld({ clusters: 'on' })
    world.roundTripMs = () => 16
    const join = (count: number) => {
      const peers = world.add(count, () => ({ cell: CELLS[0] }))
      world.announce()
      world.run(10 * MINUTE_MS)

      return peers
    }

    const hubs = () =>
      [...world.machines].filter(([, { role }]) => role === 'hub').map(([peer]) => peer)
    const founders = join(10)
    const few = hubs().length
    const crowd = join(40)
    const many = hubs().length
    expect(hubs()).toEqual([...founders, ...crowd].slice(0, many))

    for (const peer of crowd) {
      world.remove(peer)
    }

    world.run(10 * MINUTE_MS)

    // Ten members allow five hubs, so any number below that is due to the load.
    expect([few < 5, many > 6, hubs().length < 5, world.reach()]).toEqual([true, true, true, 1])
  })

  it('keep the number of hubs between `hubsMin` and `hubsMax`, and promote none below `hubPromotePercent`', () => {
    const hubsWith = (size: number, settings: Partial<ConnectionSettings>) => {
      const { peers, hubs } = sites([size], settings)
      return hubs(peers[0]).length
    }
    expect([
      hubsWith(30, { hubsMax: 3 }),
      hubsWith(30, { hubPromotePercent: 100 }),
      hubsWith(6, { hubsMin: 4 }),
    ]).toEqual([3, 2, 4])
  })

  it('ignore a newcomer that claims to be a hub', () => {
    const { world, peers } = sites([12])
    const { coordinate } =
      world.members.get(peers[0][0] as string)?.placement ?? expect.unreachable()
    const [liar] = world.add(
      1,
      () => ({ placement: { coordinate, isHub: true, loadPercent: 0 } }),
      true,
    )

    world.announce()
    const { members, hubs } = world.machine(peers[0][0] as string).cluster ?? expect.unreachable()
    expect([members, hubs].map((list) => list.some(({ peer }) => peer === liar))).toEqual([
      true,
      false,
    ])
  })

  it('publish nothing by default, and withdraw their placements when they are turned off', () => {
    expect(sites([12], { clusters: 'off' }).world.rosterChanges).toBe(0)
    const { world, peers, hubs } = sites([12])
    Object.assign(world.settings, { clusters: 'off' })
    world.run(MINUTE_MS)
    expect([
      hubs(peers[0]),
      [...world.members.values()].filter(({ placement }) => placement),
    ]).toEqual([[], []])
  })
})
