// Generates the session times of all peers in a simulation. The times are drawn in advance, so that
// different DHTs can be compared on the same sessions.
//
// Session lengths follow a Weibull distribution (k = 0.5, λ = 12 min), with a mean of 24 minutes
// and a median of six. This matches measurements of file-sharing networks; browser tabs are
// shorter-lived. The simulation starts in the steady state.

import { compareDistance } from '../../../../protocol/dht/key-space.ts'
import type { Random } from '../../../sim/random.ts'

const SCALE_MS = 12 * 60_000
/** The mean of a Weibull distribution with k = 0.5: λ Γ(3). */
const MEAN_MS = 2 * SCALE_MS

export interface PeerSession {
  readonly node: Uint8Array
  readonly fromMs: number
  readonly untilMs: number
  readonly malicious: boolean
}

export interface PeerSessionOptions {
  /** Approximate number of peers that are online at any moment. */
  readonly peers: number
  /** New peers arrive until this time. */
  readonly arrivalsMs: number
  readonly maliciousShare: number
  /** Each of these keys is surrounded by malicious peers that stay for the whole simulation. */
  readonly sybilsNear: readonly Uint8Array[]
  readonly sybilsOfEach: number
  readonly churn: boolean
}

/**
 * Peers are numbered in the order of their node ids, so those that share a prefix form a contiguous
 * range.
 */
export class PeerSessions {
  readonly all: readonly PeerSession[]
  readonly #there: Uint8Array

  constructor(random: Random, options: PeerSessionOptions) {
    const sessions: PeerSession[] = []
    const add = (fromMs: number, untilMs: number) =>
      sessions.push({
        node: random.bytes(32),
        fromMs,
        untilMs,
        malicious: random.chance(options.maliciousShare),
      })

    for (let i = 0; i < options.peers; i++) {
      add(0, options.churn ? residualMs(random) : Number.POSITIVE_INFINITY)
    }

    const everyMs = MEAN_MS / options.peers
    if (options.churn) {
      for (
        let ms = random.exponential(everyMs);
        ms < options.arrivalsMs;
        ms += random.exponential(everyMs)
      ) {
        add(ms, ms + sessionMs(random))
      }
    }

    for (const key of options.sybilsNear) {
      for (let i = 0; i < options.sybilsOfEach; i++) {
        const node = key.slice()
        node.set(random.bytes(26), 6)
        sessions.push({ node, fromMs: 0, untilMs: Number.POSITIVE_INFINITY, malicious: true })
      }
    }

    this.all = sessions.sort((a, b) => compare(a.node, b.node))
    this.#there = new Uint8Array(sessions.length)
  }

  arrives(peer: number): void {
    this.#there[peer] = 1
  }

  departs(peer: number): void {
    this.#there[peer] = 0
  }

  isThere(peer: number): boolean {
    return this.#there[peer] === 1
  }

  wasThere(peer: number, ms: number): boolean {
    const { fromMs, untilMs } = this.all[peer] as PeerSession
    return fromMs <= ms && ms < untilMs
  }

  node(peer: number): Uint8Array {
    return (this.all[peer] as PeerSession).node
  }

  /**
   * Returns the range of peers whose node ids share their first `bits` bits with `place`. The end
   * of the range is exclusive.
   */
  range(place: Uint8Array, bits: number): readonly [number, number] {
    return [this.#firstNotBelow(place, bits, 0), this.#firstNotBelow(place, bits, 0xff)]
  }

  /** Returns the online peers that are nearest to the id `place`, nearest first. */
  nearest(
    place: Uint8Array,
    count: number,
    isMeant = (peer: number) => this.isThere(peer),
  ): number[] {
    for (let bits = Math.min(40, Math.ceil(Math.log2(this.all.length)) + 8); ; bits--) {
      const [from, to] = this.range(place, bits)
      const found: number[] = []

      for (let peer = from; peer < to; peer++) {
        if (isMeant(peer)) {
          found.push(peer)
        }
      }

      if (found.length < count && bits > 0) {
        continue
      }

      return found
        .sort((a, b) => compareDistance(this.node(a), this.node(b), place))
        .slice(0, count)
    }
  }

  #firstNotBelow(place: Uint8Array, bits: number, filler: 0 | 0xff): number {
    let [low, high] = [0, this.all.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      const order = comparePrefix(this.node(middle), place, bits)
      if (order < 0 || (order === 0 && filler === 0xff)) {
        low = middle + 1
      } else {
        high = middle
      }
    }

    return low
  }
}

function sessionMs(random: Random): number {
  return SCALE_MS * Math.log(1 - random.unit()) ** 2
}

/**
 * Returns the remaining duration of a session that is already running when the simulation starts.
 * Such sessions tend to be long: the fraction that lasts longer than t is (1 + u) e^-u, where u =
 * √(t/λ).
 */
function residualMs(random: Random): number {
  // The value u is distributed as the sum of two exponential variables.
  return SCALE_MS * (random.exponential(1) + random.exponential(1)) ** 2
}

function compare(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < a.length; i++) {
    const difference = (a[i] as number) - (b[i] as number)
    if (difference !== 0) {
      return difference
    }
  }

  return 0
}

function comparePrefix(a: Uint8Array, b: Uint8Array, bits: number): number {
  for (let i = 0; 8 * i < bits; i++) {
    const mask = 0xff & (0xff00 >> Math.min(8, bits - 8 * i))
    const difference = ((a[i] as number) & mask) - ((b[i] as number) & mask)
    if (difference !== 0) {
      return difference
    }
  }

  return 0
}
