// A study that compares our mesh with textbook Kademlia, in which any node can contact any other.
// Its lookups are iterative, with alpha = 3, k = 20 and no disjoint paths. A request takes one
// round trip, and a dead node costs a timeout.
//
// The model favours Kademlia: connections are free, records are stored on exactly the twenty
// closest nodes, and routing tables are refreshed without any traffic. test/sim/README.md has the
// results.
//
//   node bench/kademlia.ts [scenario] [peers] [seed]

import { compareDistance, sharedBits } from '../protocol/dht/key-space.ts'
import type { Baseline } from '../test/dht/mesh/simulation/experiment.ts'
import type { Malice } from '../test/dht/mesh/simulation/nodes.ts'
import { runScenario, SCENARIOS } from '../test/dht/mesh/simulation/report.ts'
import type { PeerSession, PeerSessions } from '../test/dht/mesh/simulation/sessions.ts'
import type { Latency } from '../test/sim/latency.ts'
import { fnv1a, Random } from '../test/sim/random.ts'
import type { World } from '../test/sim/simulator.ts'

const ALPHA = 3
const K = 20
const REFRESH_MS = 5 * 60_000
const TIMEOUT_MS = 600
const HANDLING_MS = 1
const SAMPLED = 3 * K

interface TextbookResult {
  readonly found: boolean
  readonly ms: number
  readonly hops: number
  readonly requests: number
}

interface Candidate {
  readonly peer: number
  readonly hops: number
  state: 'new' | 'asked' | 'answered' | 'dead'
}

class Textbook implements Baseline {
  readonly #world: World
  readonly #sessions: PeerSessions
  readonly #latency: Latency
  readonly #malice: Malice

  constructor(world: World, sessions: PeerSessions, latency: Latency, malice: Malice) {
    this.#world = world
    this.#sessions = sessions
    this.#latency = latency
    this.#malice = malice
  }

  holdersOf(key: Uint8Array): readonly number[] {
    return this.#sessions.nearest(key, K)
  }

  finds(
    origin: number,
    key: Uint8Array,
    holders: ReadonlySet<number>,
    done: (result: TextbookResult) => void,
  ): void {
    const startedAtMs = this.#world.nowMs
    const candidates = this.#knownTo(origin, key).map(
      (peer): Candidate => ({ peer, hops: 1, state: 'new' }),
    )
    const known = new Set([origin, ...candidates.map(({ peer }) => peer)])
    let inFlight = 0
    let requests = 0
    let over = false
    const ends = (found: boolean, hops: number) => {
      if (over) {
        return
      }

      over = true
      done({ found, ms: this.#world.nowMs - startedAtMs, hops, requests })
    }

    const learns = (peers: readonly number[], hops: number) => {
      for (const peer of peers) {
        if (known.has(peer)) {
          continue
        }

        known.add(peer)
        candidates.push({ peer, hops, state: 'new' })
      }

      candidates.sort((a, b) =>
        compareDistance(this.#sessions.node(a.peer), this.#sessions.node(b.peer), key),
      )
    }

    const goesOn = () => {
      if (over) {
        return
      }

      const nearest = candidates.filter(({ state }) => state !== 'dead').slice(0, K)
      for (const candidate of nearest) {
        if (inFlight >= ALPHA) {
          break
        }

        if (candidate.state !== 'new') {
          continue
        }

        candidate.state = 'asked'
        inFlight++
        requests++
        this.#sendRequest(origin, candidate.peer, key, holders, (answer) => {
          inFlight--
          candidate.state = answer === undefined ? 'dead' : 'answered'

          if (answer === 'value') {
            return ends(true, candidate.hops)
          }

          if (answer !== undefined) {
            learns(answer, candidate.hops + 1)
          }

          goesOn()
        })
      }

      if (inFlight === 0) {
        ends(false, Math.max(0, ...nearest.map(({ hops }) => hops)))
      }
    }

    learns([], 1)
    goesOn()
  }

  #sendRequest(
    origin: number,
    peer: number,
    key: Uint8Array,
    holders: ReadonlySet<number>,
    answered: (answer: readonly number[] | 'value' | undefined) => void,
  ): void {
    const { malicious } = this.#sessions.all[peer] as PeerSession
    const roundTripMs = 2 * this.#latency(`${origin}`, `${peer}`) + HANDLING_MS
    this.#world.after(roundTripMs / 2, () => {
      if (!this.#sessions.isThere(peer) || (malicious && this.#malice === 'drops')) {
        this.#world.after(TIMEOUT_MS - roundTripMs / 2, () => answered(undefined))
        return
      }

      const answer = malicious
        ? this.#conspirators(key)
        : holders.has(peer)
          ? 'value'
          : this.#knownTo(peer, key)

      this.#world.after(roundTripMs / 2, () => answered(answer))
    })
  }

  /**
   * Returns the malicious nodes nearest to the key. A malicious node refers lookups only to other
   * malicious nodes.
   */
  #conspirators(key: Uint8Array): number[] {
    return this.#sessions.nearest(
      key,
      K,
      (peer) => this.#sessions.isThere(peer) && (this.#sessions.all[peer] as PeerSession).malicious,
    )
  }

  /** Returns the twenty nodes in the peer's routing table that are nearest to the key. */
  #knownTo(peer: number, key: Uint8Array): number[] {
    const node = this.#sessions.node(peer)
    const phaseMs = fnv1a(`phase ${peer}`) % REFRESH_MS
    const refreshed =
      Math.floor((this.#world.passedMs + phaseMs) / REFRESH_MS) * REFRESH_MS - phaseMs
    const atMs = Math.max(0, refreshed, (this.#sessions.all[peer] as PeerSession).fromMs)
    const bucket = sharedBits(node, key)
    const known = this.#bucket(peer, node, bucket, atMs)

    // The nodes in all nearer buckets are roughly equally far from the key, so they are added
    // first. The farther buckets follow in order.
    for (let nearer = bucket + 1; known.length < K && nearer <= 40; nearer++) {
      known.push(...this.#bucket(peer, node, nearer, atMs))
    }

    for (let farther = bucket - 1; known.length < K && farther >= 0; farther--) {
      known.push(...this.#bucket(peer, node, farther, atMs))
    }

    return known.slice(0, Math.max(K, 0))
  }

  #bucket(peer: number, node: Uint8Array, bucket: number, atMs: number): number[] {
    const flipped = node.slice()
    flipped[bucket >>> 3] = (flipped[bucket >>> 3] as number) ^ (0x80 >>> (bucket & 7))

    const [from, to] = this.#sessions.range(flipped, bucket + 1)
    const there: number[] = []

    if (to - from <= 2 * SAMPLED) {
      for (let other = from; other < to; other++) {
        if (this.#sessions.wasThere(other, atMs)) {
          there.push(other)
        }
      }
    } else {
      const random = new Random(`${peer} ${bucket} ${atMs}`)
      for (let i = 0; i < 4 * SAMPLED && there.length < SAMPLED; i++) {
        const other = from + random.below(to - from)
        if (this.#sessions.wasThere(other, atMs) && !there.includes(other)) {
          there.push(other)
        }
      }
    }

    const sinceMs = (other: number) => (this.#sessions.all[other] as PeerSession).fromMs
    return there
      .filter((other) => other !== peer)
      .sort((a, b) => sinceMs(a) - sinceMs(b))
      .slice(0, K)
  }
}

const [scenario = 'churn', peers = '10000', seed = '1'] = process.argv.slice(2)
if (!(scenario in SCENARIOS)) {
  throw new RangeError(`the scenario must be one of ${Object.keys(SCENARIOS).join(', ')}`)
}
const results = runScenario(scenario, Number(peers), Number(seed), {
  baseline: (...parts) => new Textbook(...parts),
})
for (const [name, value] of Object.entries(results)) {
  process.stdout.write(`${name}: ${value}\n`)
}
