// Simulates the choice of a path and of a TURN server for many new links, with the client's own
// decision code and with baselines.

import type { PathName } from '../../protocol/core/base/traffic.ts'
import { relayScore } from '../../protocol/core/edge/relay-score.ts'
import { CLOUDFLARE_TURN_CENTS, RELAY_CENTS } from '../../protocol/core/webrtc/paths/limits.ts'
import { PathChoice } from '../../protocol/features/connections/paths/path-choice.ts'
import { fastestServer, serversToTime } from '../../protocol/features/connections/paths/profile.ts'
import { measuredLatency, seededLatency } from '../../test/sim/latency.ts'
import { Random } from '../../test/sim/random.ts'
import type { LongRunOptions, LongRunResult } from '../../test/support/long-run.ts'
import { baselines, measured, type Route } from './baselines.ts'
import { type Host, Internet, REGIONS } from './internet.ts'

/** Number of phases in a run. Different routes are slow in each phase. */
const PHASES = 4
/**
 * The model's assumptions: the fraction of peer pairs that need TURN, and the fractions of direct
 * and relayed routes that are slow in each phase.
 */
const NEEDS_TURN = 0.2
const SLOW_DIRECT = 0.15
const SLOW_RELAYED = 0.02
/** Extra round-trip time of the one TURN server that is slow in each phase. */
const SLOW_SERVER_MS = 150
/**
 * Number of area pairs between which links are created. It is small, so that the learning
 * strategies get enough data for each pair.
 */
const AREA_PAIRS = 60

const OURS = 'Waypost'
const WEBRTC = 'always WebRTC'

/** Collects the round-trip times of all links, grouped by strategy. */
class Results {
  readonly #ms = new Map<string, number[]>()
  /** Number of links that had a direct path but chose a path that is more than 2% slower. */
  slowerThanDirect = 0

  add(strategy: string, { trueMs }: Route): void {
    const all = this.#ms.get(strategy) ?? []
    this.#ms.set(strategy, all)
    all.push(trueMs)
  }

  percentile(strategy: string, share: number): number {
    const sorted = Float64Array.from(this.#ms.get(strategy) ?? []).sort()
    return sorted[Math.floor(sorted.length * share)] ?? Number.NaN
  }

  ratio(other: string, share: number): number {
    return this.percentile(OURS, share) / this.percentile(other, share)
  }

  table(title: string): string {
    const names = [...this.#ms.keys()]
    const row = (share: number) =>
      `| p${100 * share} | ${names.map((name) => Math.round(this.percentile(name, share))).join(' | ')} |`
    return [
      `| ${title} | ${names.join(' | ')} |`,
      `|${'---|'.repeat(names.length + 1)}`,
      row(0.5),
      row(0.95),
      '',
    ].join('\n')
  }
}

/** Answers the pings of a new link until it stops probing, and returns the route that it chose. */
function choosePath(routes: Record<PathName, Route>, directCents: number, random: Random): Route {
  const choice = new PathChoice(() => ({ direct: directCents, relay: RELAY_CENTS }))
  for (let nowMs = 0; Number.isFinite(nowMs); nowMs = Math.max(nowMs, choice.wakeAtMs)) {
    choice.advance(routes.direct.trueMs, true, nowMs)
    if (!choice.compareIfDue(nowMs)) {
      continue
    }

    const pongs = (['direct', 'relay'] as const)
      .map((path) => ({ path, atMs: nowMs + measured(routes[path].trueMs, random) }))
      .sort((one, other) => one.atMs - other.atMs)
    for (const { path, atMs } of pongs) {
      nowMs = atMs
      choice.onPong(path, nowMs)
    }
  }

  return routes[choice.path]
}

/**
 * The oracle and the baselines may choose TURN even if a direct path exists, although ICE does not
 * allow real links to do so.
 */
function simulatePaths(internet: Internet, links: number, random: Random): Results {
  const results = new Results()
  const strategies = Object.entries(baselines(random))
  const areas = Map.groupBy(internet.hosts, ({ area }) => area)
  const pairs = Array.from({ length: AREA_PAIRS }, () =>
    [0, 1].map(() => random.pick([...areas.values()])),
  )

  for (let link = 0; link < links; link++) {
    const [a, b] = random.pick(pairs).map((hosts) => random.pick(hosts)) as [Host, Host]
    const between = `${a.area} ${b.area}`
    const slowMs = (share: number) => {
      const weather = random.fork(`${Math.floor((link * PHASES) / links)} ${between} ${share}`)
      return weather.chance(share) ? 60 + 240 * weather.unit() : 0
    }
    const through = (kind: string, region: number): Route => ({
      key: `${between} ${kind} ${region}`,
      expectedMs:
        internet.betweenRegions(a.region, region) + internet.betweenRegions(b.region, region) + 40,
      trueMs: internet.toServer(a, region) + internet.toServer(b, region) + slowMs(SLOW_RELAYED),
    })

    const direct = {
      key: between,
      expectedMs: internet.betweenRegions(a.region, b.region) + 20,
      trueMs: internet.between(a, b) + slowMs(SLOW_DIRECT),
    }

    const [relay, turn] = [through('relay', random.pick([a, b]).region), through('turn', a.region)]
    const needsTurn = random.chance(NEEDS_TURN)
    const webrtc = needsTurn ? turn : direct
    results.add(WEBRTC, webrtc)

    for (const [name, choose] of strategies) {
      results.add(name, choose(needsTurn ? [relay, turn] : [direct, relay, turn]))
    }

    const ours = choosePath(
      { direct: webrtc, relay },
      needsTurn ? CLOUDFLARE_TURN_CENTS : 0,
      random,
    )
    results.add(OURS, ours)

    if (!needsTurn && ours.trueMs > 1.02 * direct.trueMs) {
      results.slowerThanDirect++
    }
  }

  return results
}

/**
 * The hosts have no coordinates, so TURN servers are scored by the round-trip time between regions
 * instead of by distance.
 */
function simulateTurn(internet: Internet, links: number, random: Random): Results {
  const results = new Results()
  const strategies = Object.entries(baselines(random))
  const servers = Array.from({ length: REGIONS }, (_, region) => region)
  const perServer = (some: readonly number[], numberOf: (server: number) => number) =>
    Object.fromEntries(some.map((server) => [server, numberOf(server)]))
  const scoresOf = ({ region }: Host) =>
    perServer(servers, (server) =>
      relayScore({ latencyMs: internet.betweenRegions(region, server) }, undefined),
    )

  for (let link = 0; link < links; link++) {
    const [a, b] = [random.pick(internet.hosts), random.pick(internet.hosts)]
    const slow = random.fork(Math.floor((link * PHASES) / links)).below(REGIONS)
    const legMs = (host: Host, server: number) =>
      internet.toServer(host, server) + (server === slow ? SLOW_SERVER_MS / 2 : 0)
    const routes = servers.map((server) => ({
      key: `${a.region} ${b.region} ${server}`,
      expectedMs:
        internet.betweenRegions(a.region, server) + internet.betweenRegions(b.region, server) + 40,
      trueMs: legMs(a, server) + legMs(b, server),
    }))

    for (const [name, choose] of strategies) {
      results.add(name, choose(routes))
    }

    const timed = serversToTime(scoresOf(a), scoresOf(b)).map(Number)
    const timesOf = (host: Host) =>
      perServer(timed, (server) => measured(legMs(host, server), random))
    results.add(OURS, routes[Number(fastestServer(timesOf(a), timesOf(b)))] as Route)
  }

  return results
}

/**
 * Uses measured round-trip times if their data file exists next to the project, and the simulator's
 * map otherwise.
 */
export function simulateRouting(links: number, { seed, print }: LongRunOptions): LongRunResult {
  const random = new Random(seed)
  const real = measuredLatency(random)
  const internet = new Internet(real ?? seededLatency(random))
  const paths = simulatePaths(internet, links, random.fork('paths'))
  const turn = simulateTurn(internet, links, random.fork('turn'))
  print(
    `Round trips in ms, ${real === undefined ? "on the simulator's map" : 'between hosts of PlanetLab'}\n`,
  )
  print(paths.table('path of a new link'))
  print(turn.table('one of nine TURN servers'))

  const shares = [0.05, 0.25, 0.5, 0.75, 0.95, 0.99]
  const goals = [
    ['path p95 / oracle', paths.ratio('oracle', 0.95), 1.05],
    ['TURN p95 / oracle', turn.ratio('oracle', 0.95), 1.1],
    [
      'worst percentile / WebRTC',
      Math.max(...shares.map((share) => paths.ratio(WEBRTC, share))),
      1.02,
    ],
  ] as const

  return {
    faults: goals
      .filter(([, ratio, max]) => !(ratio <= max))
      .map(([what, , max]) => `${what} is above ${max}`),
    counts: {
      ...Object.fromEntries(goals.map(([what, ratio]) => [what, ratio.toFixed(3)])),
      'links slower than direct': paths.slowerThanDirect,
    },
  }
}
