// Simulates the choice of a path and of a TURN server for many new links, with the client's own
// decision code and with an oracle that knows every round trip.

import type { PathName } from '../../../../protocol/core/base/traffic.ts'
import { relayScore } from '../../../../protocol/core/edge/relay-score.ts'
import {
  CLOUDFLARE_TURN_CENTS,
  RELAY_CENTS,
} from '../../../../protocol/core/webrtc/paths/limits.ts'
import { PathChoice } from '../../../../protocol/features/connections/paths/path-choice.ts'
import {
  fastestServer,
  serversToTime,
} from '../../../../protocol/features/connections/paths/profile.ts'
import { seededLatency } from '../../../sim/latency.ts'
import { Random } from '../../../sim/random.ts'
import { type Host, Internet, minBy, REGIONS } from './internet.ts'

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
/** Number of area pairs between which links are created. */
const AREA_PAIRS = 60

const OURS = 'Waypost'
const WEBRTC = 'always WebRTC'
const ORACLE = 'oracle'

interface Route {
  readonly trueMs: number
}

const fastestOf = (routes: readonly Route[]) => minBy(routes, ({ trueMs }) => trueMs)

/** Returns one noisy measurement of a round-trip time. */
function measured(ms: number, random: Random): number {
  const gaussian =
    Math.sqrt(-2 * Math.log(1 - random.unit())) * Math.cos(2 * Math.PI * random.unit())
  return Math.max(1, ms * (1 + 0.06 * gaussian))
}

/** Collects the round-trip times of all links, grouped by strategy. */
class Results {
  readonly #ms = new Map<string, number[]>()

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
 * The oracle may choose TURN even if a direct path exists, although ICE does not allow real links
 * to do so.
 */
function simulatePaths(internet: Internet, links: number, random: Random): Results {
  const results = new Results()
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
    const through = (region: number): Route => ({
      trueMs: internet.toServer(a, region) + internet.toServer(b, region) + slowMs(SLOW_RELAYED),
    })

    const direct = {
      trueMs: internet.between(a, b) + slowMs(SLOW_DIRECT),
    }

    const [relay, turn] = [through(random.pick([a, b]).region), through(a.region)]
    const needsTurn = random.chance(NEEDS_TURN)
    const webrtc = needsTurn ? turn : direct
    results.add(WEBRTC, webrtc)
    results.add(ORACLE, fastestOf([webrtc, relay, turn]))

    const ours = choosePath(
      { direct: webrtc, relay },
      needsTurn ? CLOUDFLARE_TURN_CENTS : 0,
      random,
    )
    results.add(OURS, ours)
  }

  return results
}

/**
 * The hosts have no coordinates, so TURN servers are scored by the round-trip time between regions
 * instead of by distance.
 */
function simulateTurn(internet: Internet, links: number, random: Random): Results {
  const results = new Results()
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
      trueMs: legMs(a, server) + legMs(b, server),
    }))

    results.add(ORACLE, fastestOf(routes))

    const timed = serversToTime(scoresOf(a), scoresOf(b)).map(Number)
    const timesOf = (host: Host) =>
      perServer(timed, (server) => measured(legMs(host, server), random))
    results.add(OURS, routes[Number(fastestServer(timesOf(a), timesOf(b)))] as Route)
  }

  return results
}

/** Returns the ratios of our round-trip times to those of the other strategies. */
export function simulateRouting(links: number, seed: number) {
  const random = new Random(seed)
  const internet = new Internet(seededLatency(random))
  const paths = simulatePaths(internet, links, random.fork('paths'))
  const turn = simulateTurn(internet, links, random.fork('turn'))

  const shares = [0.05, 0.25, 0.5, 0.75, 0.95, 0.99]
  return {
    pathToOracle: paths.ratio(ORACLE, 0.95),
    turnToOracle: turn.ratio(ORACLE, 0.95),
    worstToWebrtc: Math.max(...shares.map((share) => paths.ratio(WEBRTC, share))),
  }
}
