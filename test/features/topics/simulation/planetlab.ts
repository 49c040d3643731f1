// Measures what latency clusters do to a topic whose subscribers are the PlanetLab hosts. Each seed
// runs the same topic with and without clusters, lets it settle, and then publishes without the
// edge, because the mesh carries message bodies only then.

import { toGridCell } from '../../../../protocol/rooms/origin.ts'
import { centreOf, measuredRoundTrips, oneWayMs } from '../../../sim/latency.ts'
import { Random } from '../../../sim/random.ts'
import type { LongRunOptions, LongRunResult } from '../../../support/long-run.ts'
import type { SimPeer } from './peer.ts'
import { SimTopic, type TopicSetup } from './topic.ts'

const SETTLE_MINUTES = 10
const EARTH_RADIUS_MS = 6_371 / 67
const mean = (values: readonly number[]) =>
  values.reduce((a, b) => a + b, 0) / Math.max(1, values.length)

/**
 * The data has no locations, so we place the hosts on the globe where distances best match their
 * round trips. Such locations predict latency better than real geolocation does, which favours the
 * runs without clusters.
 */
function fitCells(roundTrips: readonly number[][]): number[] {
  const random = new Random('globe')
  const onGlobe = (point: number[]) => point.map((value) => value / Math.hypot(...point))
  const points = roundTrips.map(() => onGlobe([1, random.unit() - 0.5, random.unit() - 0.5]))
  const STEPS = 500_000
  for (let step = 0; step < STEPS; step++) {
    const [a, b] = [random.below(points.length), random.below(points.length)]
    const away = points[a]!.map((value, axis) => value - points[b]![axis]!)
    const chord = Math.hypot(...away)
    if (chord === 0) {
      continue
    }

    const error =
      Math.min(Math.PI, roundTrips[a]![b]! / EARTH_RADIUS_MS) -
      2 * Math.asin(Math.min(1, chord / 2))
    const force = (0.3 * (1 - step / STEPS) * error) / chord
    points[a] = onGlobe(points[a]!.map((value, axis) => value + force * away[axis]!))
  }

  return points.map(([x, y, z]) =>
    toGridCell((Math.asin(z!) * 180) / Math.PI, (Math.atan2(y!, x!) * 180) / Math.PI),
  )
}

function measure(setup: TopicSetup) {
  const topic = new SimTopic(setup)
  topic.wheel.run((SETTLE_MINUTES - 2) * 60_000)

  const before = { ...topic.upkeep }
  topic.wheel.run(2 * 60_000)

  const perPeerHour = (name: keyof typeof before) =>
    ((topic.upkeep[name] - before[name]) * 30) / setup.size
  const upkeep = { 'links/h': perPeerHour('links'), 'placements/h': perPeerHour('placements') }
  const inside = topic.all.flatMap((peer) =>
    (peer.topology.cluster?.members ?? [])
      .filter((member) => member.peer !== peer.name)
      .map((member) => 2 * oneWayMs(peer.place, (topic.peers.get(member.peer) as SimPeer).place)),
  )

  const percentOfPeers = (matches: (peer: SimPeer) => boolean) =>
    (100 * topic.all.filter(matches).length) / setup.size
  const shape = {
    'clustered %': percentOfPeers(({ topology }) => topology.cluster !== undefined),
    'pairs within 50 ms %': 100 * mean(inside.map((ms) => Number(ms <= 50))),
    'hubs %': percentOfPeers(({ topology }) => topology.role === 'hub'),
  }

  // Both variants use the same publishers. Each publishes once beforehand, so that everyone knows
  // their certificates.
  const publishers = topic.all.filter(({ number }) => number % 16 === setup.seed % 16)
  for (const publisher of publishers) {
    topic.publish(publisher)
  }

  topic.report(3_000)
  topic.setEdge(false)
  topic.wheel.run(2_000)
  topic.talk(publishers, publishers.length)

  const { p50, p99, missed, linkBytes } = topic.report()
  return { p50, p99, missed, bytes: linkBytes.bodies, ...shape, ...upkeep }
}

export function compareClusters(seeds: number, { seed, print }: LongRunOptions): LongRunResult {
  const roundTrips = measuredRoundTrips()
  if (roundTrips === undefined) {
    return {
      faults: [],
      counts: { 'not run': 'the PlanetLab data is missing (see test/sim/README.md)' },
    }
  }

  const cells = fitCells(roundTrips)
  const locations: Record<string, (host: number) => number> = {
    accurate: (host) => cells[host]!,
    'a fifth wrong': (host) => cells[host % 5 === 0 ? (host * 7 + 101) % cells.length : host]!,
  }
  const faults: string[] = []

  for (const [name, cellFor] of Object.entries(locations)) {
    for (const clusters of ['off', 'on'] as const) {
      const traits = (host: number) => ({
        cell: cellFor(host),
        place: { ...centreOf('enam'), measured: { host, roundTripsMs: roundTrips[host]! } },
      })
      const runs = Array.from({ length: seeds }, (_, i) =>
        measure({ size: roundTrips.length, seed: seed + i, connections: { clusters }, traits }),
      )
      const means = Object.keys(runs[0]!).map(
        (key) => `${key} ${mean(runs.map((run) => run[key as keyof typeof run])).toFixed(1)}`,
      )
      print(
        `locations ${name}, clusters ${clusters}: ${means.join(', ')} (p50 by seed: ${runs.map(({ p50 }) => p50).join(' ')})`,
      )

      if (runs.some(({ missed }) => missed > 0)) {
        faults.push(`deliveries were missed with clusters ${clusters}`)
      }
    }
  }

  return { faults, counts: { hosts: roundTrips.length, seeds } }
}
