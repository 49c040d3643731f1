// Simulates clients that choose relays one after another, using a given strategy. They know only what real clients could know: the
// relay order from the bootstrap response, ping times for the first few relays, and slightly stale loads.

import type { Region } from '../../protocol/core/edge/regions.ts'
import { peopleIn, seededLatency, seededRegion } from '../../test/sim/latency.ts'
import { Random } from '../../test/sim/random.ts'
import { BOUNDED_LOAD, byScore, least, STRATEGIES, type Strategy, type Target } from './strategies.ts'

export interface CrowdTerms {
  readonly clients: number
  readonly relays: number
  readonly seed: number
  /** Maximum staleness of the reported loads, measured in the number of clients that have chosen since. */
  readonly stale: number
}

/** Number of relays that a client pings before it chooses, from the start of the list. */
export const PINGED = 6
/**
 * The bootstrap response lists a relay last if its load exceeds its fair share by this factor. The factor is below our target, because
 * the reported loads are stale.
 */
const OVERLOADED = 1.15

export type Way =
  | keyof typeof STRATEGIES
  | 'random'
  | 'score'
  | 'nearest-of-six'
  | 'nearest-of-six, loads unknown'
  | 'oracle, bounded'
  | 'oracle'

export const WAYS: readonly Way[] = [
  ...(Object.keys(STRATEGIES) as (keyof typeof STRATEGIES)[]),
  'score',
  'nearest-of-six',
  'nearest-of-six, loads unknown',
  'oracle, bounded',
  'oracle',
]

export interface CrowdOutcome {
  readonly way: Way
  /** Number of clients on the busiest relay, divided by that relay's fair share. */
  readonly maxOverMean: number
  readonly p50Ms: number
  readonly p90Ms: number
  /** The p90, over all clients, of the round-trip time to the chosen relay divided by that to the nearest relay. */
  readonly p90OfRatios: number
}

interface Relay extends Target {
  inFlight: number
  isWell: boolean
  load: number
}

export class Crowd {
  readonly #terms: CrowdTerms
  readonly #regionOf: (client: number) => Region
  readonly #relays: readonly { readonly region: Region; readonly weight: number }[]
  /** Round trips, with a row for each client. */
  readonly #ms: Float32Array

  constructor(terms: CrowdTerms) {
    const { clients, relays, seed } = terms
    this.#terms = terms
    const random = new Random(`crowd ${seed}`)
    const [latency, region] = [seededLatency(random), seededRegion(random)]
    this.#regionOf = (client) => region(`client ${client}`)
    const regions = Array.from({ length: relays }, (_, i) => region(`relay ${i}`))
    // Operators know where their users are, so the relays of a region are sized to share that region's users.
    this.#relays = regions.map((own) => ({
      region: own,
      weight: (relays * peopleIn(own)) / regions.filter((other) => other === own).length,
    }))
    this.#ms = new Float32Array(clients * relays)
    for (let client = 0; client < clients; client++)
      for (let relay = 0; relay < relays; relay++)
        this.#ms[client * relays + relay] = 2 * latency(`client ${client}`, `relay ${relay}`)
  }

  play(way: Way): CrowdOutcome {
    const { clients, stale, seed } = this.#terms
    const random = new Random(`choices ${seed}`)
    const strategy = strategyOf(way, () => random.unit())
    const now: Relay[] = this.#relays.map((known, i) => ({
      ...known,
      id: `relay ${i}`,
      isWell: true,
      inFlight: 0,
      load: 0,
    }))
    let told: readonly Relay[] = now.map((relay) => ({ ...relay }))
    const [chosen, ratios]: [number[], number[]] = [[], []]
    const shares = sharesOf(now, clients)
    const prices = way === 'oracle, bounded' ? this.#prices(BOUNDED_LOAD) : undefined
    const knows = way !== 'nearest-of-six, loads unknown'
    for (let client = 0; client < clients; client++) {
      if (client % stale === 0 && knows) told = reported(now, client)
      const place =
        prices === undefined ? this.#choose(way, strategy, told, client) : this.#cheapest(client, prices)
      ;(now[place] as Relay).inFlight++
      const [ms, best] = [this.#msOf(client, place), Math.min(...this.#row(client))]
      chosen.push(ms)
      ratios.push(ms / best)
    }
    chosen.sort((one, other) => one - other)
    ratios.sort((one, other) => one - other)
    return {
      way,
      maxOverMean: Math.max(...now.map((relay, i) => relay.inFlight / (shares[i] as number))),
      p50Ms: quantile(chosen, 0.5),
      p90Ms: quantile(chosen, 0.9),
      p90OfRatios: quantile(ratios, 0.9),
    }
  }

  #choose(way: Way, strategy: Strategy | undefined, told: readonly Relay[], client: number): number {
    if (way === 'oracle') return this.#cheapest(client, [])
    const asked = { region: this.#regionOf(client), key: `network ${client % 500}` }
    const measures = way === 'power-of-two' || way === 'weighted-response-time' || way.startsWith('nearest')
    const order = measures || way === 'score' ? byScore(told, asked) : told
    const placeOf = (target: Target) => Number(target.id.slice('relay '.length))
    if (way === 'score') return placeOf(order[0] as Target)
    const head = measures
      ? order
          .slice(0, PINGED)
          .map((target) => ({ ...target, latencyMs: this.#msOf(client, placeOf(target)) }))
      : order
    const at = strategy?.(head, asked) ?? least(head, ({ latencyMs = 0 }) => latencyMs)
    return placeOf(head[at] as Target)
  }

  #cheapest(client: number, prices: readonly number[]): number {
    const row = this.#row(client)
    let [best, bestCost] = [0, Number.POSITIVE_INFINITY]
    for (let relay = 0; relay < row.length; relay++) {
      const cost = (row[relay] as number) + (prices[relay] ?? 0)
      if (cost < bestCost) [best, bestCost] = [relay, cost]
    }
    return best
  }

  /**
   * Computes a price for each relay, so that no relay exceeds its bound if clients choose the
   * cheapest. The result is nearly optimal.
   */
  #prices(bound: number): readonly number[] {
    const { clients } = this.#terms
    const each = Math.max(1, Math.floor(clients / 5_000))
    const shares = sharesOf(this.#relays, Math.ceil(clients / each))
    let prices: readonly number[] = shares.map(() => 0)
    for (let round = 0; round < 300; round++) {
      const loads = shares.map(() => 0)
      for (let client = 0; client < clients; client += each) {
        const place = this.#cheapest(client, prices)
        loads[place] = (loads[place] ?? 0) + 1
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

function strategyOf(way: Way, random: () => number): Strategy | undefined {
  if (way === 'random') return (targets) => Math.floor(random() * targets.length)
  return way in STRATEGIES ? STRATEGIES[way as keyof typeof STRATEGIES](random) : undefined
}

/** The relays as a bootstrap reports them: their loads, and whether they are overloaded. */
function reported(now: readonly Relay[], clients: number): readonly Relay[] {
  const shares = sharesOf(now, clients).map((share) => Math.max(1, share))
  return now.map((relay, i) => ({
    ...relay,
    load: Math.min(1, relay.inFlight / (shares[i] as number) / 2),
    isWell: relay.inFlight <= OVERLOADED * (shares[i] as number),
  }))
}

function sharesOf(relays: readonly { readonly weight: number }[], clients: number): number[] {
  const total = relays.reduce((sum, { weight }) => sum + weight, 0)
  return relays.map(({ weight }) => (clients * weight) / total)
}

function quantile(sorted: readonly number[], share: number): number {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0
}
