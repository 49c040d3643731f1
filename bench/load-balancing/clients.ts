// Simulates clients that choose relays one after another, using a given strategy. They know only
// what real clients could know: the relay order from the bootstrap response, ping times for the
// first few relays, and slightly stale loads.

import type { Region } from '../../protocol/core/edge/regions.ts'
import {
  cheapestHealthy,
  LOAD_FACTOR_MAX,
  type Strategy,
  type Target,
} from '../../protocol/dht/balancer.ts'
import { peopleIn, seededLatency, seededRegion } from '../../test/sim/latency.ts'
import { Random } from '../../test/sim/random.ts'
import { byScore, STRATEGIES } from './strategies.ts'

export interface CrowdSetup {
  readonly clients: number
  readonly relays: number
  readonly seed: number
  /**
   * Maximum staleness of the reported loads, measured in the number of clients that have chosen
   * since.
   */
  readonly stale: number
}

/** Number of relays at the top of the list that a client pings before choosing one. */
export const PINGED = 6
/**
 * The bootstrap response lists a relay last if its load exceeds its fair share by this factor. The
 * factor is below our target, because the reported loads are stale.
 */
const OVERLOADED = 1.15

export type Method =
  | keyof typeof STRATEGIES
  | 'random'
  | 'score'
  | 'nearest-of-six'
  | 'nearest-of-six, loads unknown'
  | 'oracle, bounded'
  | 'oracle'

export const METHODS: readonly Method[] = [
  ...(Object.keys(STRATEGIES) as (keyof typeof STRATEGIES)[]),
  'score',
  'nearest-of-six',
  'nearest-of-six, loads unknown',
  'oracle, bounded',
  'oracle',
]

export interface CrowdOutcome {
  readonly method: Method
  /** Number of clients on the busiest relay, divided by that relay's fair share. */
  readonly maxOverMean: number
  readonly p50Ms: number
  readonly p90Ms: number
  /**
   * The p90 of each client's latency ratio: its round-trip time to the chosen relay, divided by
   * that to the nearest relay.
   */
  readonly p90OfRatios: number
}

interface Relay extends Target {
  inFlight: number
  isHealthy: boolean
  load: number
}

export class Crowd {
  readonly #setup: CrowdSetup
  readonly #regionOf: (client: number) => Region
  readonly #relays: readonly { readonly region: Region; readonly weight: number }[]
  /** A matrix of round-trip times, with a row for each client and a column for each relay. */
  readonly #ms: Float32Array

  constructor(setup: CrowdSetup) {
    const { clients, relays, seed } = setup
    this.#setup = setup

    const random = new Random(`crowd ${seed}`)
    const [latency, region] = [seededLatency(random), seededRegion(random)]
    this.#regionOf = (client) => region(`client ${client}`)

    const regions = Array.from({ length: relays }, (_, i) => region(`relay ${i}`))

    // Operators know where their users are, so the relays of a region are sized to share that
    // region's users.
    this.#relays = regions.map((own) => ({
      region: own,
      weight: (relays * peopleIn(own)) / regions.filter((other) => other === own).length,
    }))
    this.#ms = new Float32Array(clients * relays)

    for (let client = 0; client < clients; client++) {
      for (let relay = 0; relay < relays; relay++) {
        this.#ms[client * relays + relay] = 2 * latency(`client ${client}`, `relay ${relay}`)
      }
    }
  }

  play(method: Method): CrowdOutcome {
    const { clients, stale, seed } = this.#setup
    const random = new Random(`choices ${seed}`)
    const strategy = strategyOf(method, () => random.unit())
    const now: Relay[] = this.#relays.map((known, i) => ({
      ...known,
      id: `relay ${i}`,
      isHealthy: true,
      inFlight: 0,
      load: 0,
    }))

    let known: readonly Relay[] = now.map((relay) => ({ ...relay }))
    const [chosen, ratios]: [number[], number[]] = [[], []]
    const shares = sharesOf(now, clients)
    const prices = method === 'oracle, bounded' ? this.#prices(LOAD_FACTOR_MAX) : undefined
    const knows = method !== 'nearest-of-six, loads unknown'

    for (let client = 0; client < clients; client++) {
      if (client % stale === 0 && knows) {
        known = reported(now, client)
      }

      const index =
        prices === undefined
          ? this.#choose(method, strategy, known, client)
          : this.#cheapest(client, prices)

      ;(now[index] as Relay).inFlight++
      const [ms, best] = [this.#msOf(client, index), Math.min(...this.#row(client))]
      chosen.push(ms)
      ratios.push(ms / best)
    }

    chosen.sort((one, other) => one - other)
    ratios.sort((one, other) => one - other)
    return {
      method,
      maxOverMean: Math.max(...now.map((relay, i) => relay.inFlight / (shares[i] as number))),
      p50Ms: quantile(chosen, 0.5),
      p90Ms: quantile(chosen, 0.9),
      p90OfRatios: quantile(ratios, 0.9),
    }
  }

  #choose(
    method: Method,
    strategy: Strategy | undefined,
    known: readonly Relay[],
    client: number,
  ): number {
    if (method === 'oracle') {
      return this.#cheapest(client, [])
    }

    const request = { region: this.#regionOf(client), key: `network ${client % 500}` }
    const measures =
      method === 'power-of-two' ||
      method === 'weighted-response-time' ||
      method.startsWith('nearest')
    const order = measures || method === 'score' ? byScore(known, request) : known
    const indexOf = (target: Target) => Number(target.id.slice('relay '.length))

    if (method === 'score') {
      return indexOf(order[0] as Target)
    }

    const head = measures
      ? order
          .slice(0, PINGED)
          .map((target) => ({ ...target, latencyMs: this.#msOf(client, indexOf(target)) }))
      : order

    const at = strategy?.(head, request) ?? cheapestHealthy(head, ({ latencyMs = 0 }) => latencyMs)
    return indexOf(head[at] as Target)
  }

  #cheapest(client: number, prices: readonly number[]): number {
    const row = this.#row(client)
    let [best, bestCost] = [0, Number.POSITIVE_INFINITY]

    for (let relay = 0; relay < row.length; relay++) {
      const cost = (row[relay] as number) + (prices[relay] ?? 0)
      if (cost < bestCost) {
        ;[best, bestCost] = [relay, cost]
      }
    }

    return best
  }

  /**
   * Computes a price for each relay, so that no relay exceeds the load bound when each client
   * minimizes round-trip time plus price. The result is nearly optimal.
   */
  #prices(bound: number): readonly number[] {
    const { clients } = this.#setup
    const each = Math.max(1, Math.floor(clients / 5_000))
    const shares = sharesOf(this.#relays, Math.ceil(clients / each))
    let prices: readonly number[] = shares.map(() => 0)

    for (let round = 0; round < 300; round++) {
      const loads = shares.map(() => 0)
      for (let client = 0; client < clients; client += each) {
        const index = this.#cheapest(client, prices)
        loads[index] = (loads[index] ?? 0) + 1
      }

      const step = 20 / (1 + round / 30)
      prices = prices.map((price, i) => {
        const over = (loads[i] ?? 0) / (shares[i] as number) - bound + 0.02
        return Math.max(0, price + step * over)
      })
    }

    return prices
  }

  #msOf(client: number, relay: number): number {
    return this.#ms[client * this.#relays.length + relay] as number
  }

  #row(client: number): Float32Array {
    const from = client * this.#relays.length
    return this.#ms.subarray(from, from + this.#relays.length)
  }
}

function strategyOf(method: Method, random: () => number): Strategy | undefined {
  if (method === 'random') {
    return (targets) => Math.floor(random() * targets.length)
  }

  return method in STRATEGIES ? STRATEGIES[method as keyof typeof STRATEGIES](random) : undefined
}

/**
 * Returns the relays as a bootstrap response describes them, including each relay's load and
 * whether it is overloaded.
 */
function reported(now: readonly Relay[], clients: number): readonly Relay[] {
  const shares = sharesOf(now, clients).map((share) => Math.max(1, share))
  return now.map((relay, i) => ({
    ...relay,
    load: Math.min(1, relay.inFlight / (shares[i] as number) / 2),
    isHealthy: relay.inFlight <= OVERLOADED * (shares[i] as number),
  }))
}

function sharesOf(relays: readonly { readonly weight: number }[], clients: number): number[] {
  const total = relays.reduce((sum, { weight }) => sum + weight, 0)
  return relays.map(({ weight }) => (clients * weight) / total)
}

function quantile(sorted: readonly number[], share: number): number {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0
}
