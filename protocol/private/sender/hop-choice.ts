// Chooses a user's entry hop and delivery hop. The user keeps both for as long as they work,
// because every change is another chance of picking a hostile hop.

import type { Random } from '../../core/base/machine-interface.ts'
import { shuffled } from '../../core/base/random.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { type Hop, hopsIn } from '../directory.ts'
import {
  LAYER_HOPS_MAX,
  LAYER_HOPS_MIN,
  LOOP_TICKS,
  LOOP_WINDOW,
  LOOPS_LOST_MAX,
  USER_QUEUE_MAX,
} from '../limits.ts'

interface Loop {
  readonly middle: PeerId
  hasReturned: boolean
  /**
   * Number of envelopes that the user received while this loop was in transit. Each may delay the
   * loop by one tick.
   */
  others: number
}

/**
 * Loops are cells that a user sends to itself. Hops cannot tell them from messages, so lost loops
 * reveal which hop drops cells. A user trusts only its own loops. It never evaluates hops based on
 * lost messages, because a change of hops would then reveal that it had sent a message.
 */
export class Loops {
  readonly #inTransit = new Map<number, Loop>()
  #finished: Loop[] = []

  sent(tick: number, middle: PeerId): void {
    this.#inTransit.set(tick, { middle, hasReturned: false, others: 0 })
  }

  /**
   * Records a received envelope. If it is one of our loops, `tick` is the tick in which we sent it.
   */
  received(tick?: number): void {
    for (const [sentTick, loop] of this.#inTransit) {
      if (sentTick === tick) {
        loop.hasReturned = true
      } else if (tick === undefined) {
        loop.others++
      }
    }
  }

  /**
   * Evaluates the loops that are due. Returns the id of a middle hop if that hop drops cells.
   * Returns `ends` if cells are lost on routes through several middle hops, because the entry or
   * delivery hop is then the likely cause.
   */
  evaluate(tick: number): PeerId | 'ends' | undefined {
    for (const [sentTick, loop] of this.#inTransit) {
      // The delivery hop also drops loops when the user's queue is full. We ignore those losses, so
      // that an attacker cannot force the user to switch hops by flooding that queue.
      const counts = loop.hasReturned || loop.others < USER_QUEUE_MAX
      if (counts && !loop.hasReturned && tick - sentTick <= LOOP_TICKS + loop.others) {
        break
      }

      this.#inTransit.delete(sentTick)

      if (!counts) {
        continue
      }

      this.#finished = [...this.#finished.slice(1 - LAYER_HOPS_MAX * LOOP_WINDOW), loop]

      if (!loop.hasReturned) {
        return this.#blame(loop.middle)
      }
    }

    return undefined
  }

  /**
   * Called when the entry or delivery hop changes, because earlier loops say nothing about the new
   * route.
   */
  clear(): void {
    this.#inTransit.clear()
    this.#finished = []
  }

  /**
   * Assigns blame for a lost loop. A single middle hop must not be able to force the user to switch
   * to another entry hop.
   */
  #blame(suspect: PeerId): PeerId | 'ends' | undefined {
    const all = this.#finished
    const lostOf = (loops: readonly Loop[]) =>
      loops.slice(-LOOP_WINDOW).filter(({ hasReturned }) => !hasReturned)
    const via = (loops: readonly Loop[], hop: PeerId) =>
      loops.filter(({ middle }) => middle === hop)
    const lostInARow = all.slice(all.findLastIndex(({ hasReturned }) => hasReturned) + 1)
    if (new Set(lostInARow.map(({ middle }) => middle)).size >= LAYER_HOPS_MIN) {
      return 'ends'
    }

    const lost = lostOf(all)
    const ofWorst = Math.max(...lost.map(({ middle }) => via(lost, middle).length))
    if (lost.length - ofWorst > LOOPS_LOST_MAX) {
      return 'ends'
    }

    if (lostOf(via(all, suspect)).length <= LOOPS_LOST_MAX) {
      return undefined
    }

    this.#finished = all.filter(({ middle }) => middle !== suspect)
    return suspect
  }
}

export type End = 'entry' | 'delivery'

export interface ChoicePorts {
  readonly self: PeerId
  readonly random: Random
  /**
   * If this list is not empty, the entry hop must be on it. These hops are also preferred as
   * delivery hops.
   */
  readonly trusted: readonly PeerId[]
  /** The `ranking` saved from an earlier session. */
  readonly ranking: readonly PeerId[]
}

/** Hops ranked below this position are forgotten once they leave the directory. */
const RANKING_MAX = 64

export class HopChoice {
  /**
   * The hops in use, followed by the other hops in the order in which this user discovered them.
   */
  ranking: readonly PeerId[]
  readonly #ports: ChoicePorts
  /** Avoided hops, each with the tick at which it may be used again. */
  readonly #avoided = new Map<PeerId, number>()

  constructor(ports: ChoicePorts) {
    this.#ports = ports
    this.ranking = ports.ranking
  }

  see(hops: readonly Hop[], tick: number): void {
    for (const [hop, untilTick] of this.#avoided) {
      if (untilTick <= tick) {
        this.#avoided.delete(hop)
      }
    }

    const ids = hops.map(({ id }) => id)

    // Rank only the hops of layers that have reached their minimum size. Without this rule, the
    // first hop of a new network would top everyone's ranking and attract all users.
    const ofFullLayers = hops.filter(({ layer }) => hopsIn(hops, layer).length >= LAYER_HOPS_MIN)
    const added = ofFullLayers.map(({ id }) => id).filter((id) => !this.ranking.includes(id))
    if (added.length === 0) {
      return
    }

    const retained = this.ranking.filter((id, rank) => rank < RANKING_MAX || ids.includes(id))
    this.ranking = [...retained, ...shuffled(added, this.#ports.random)]
  }

  avoid(hop: PeerId, untilTick: number): void {
    this.#avoided.set(hop, untilTick)
  }

  isAvoided(hop: PeerId): boolean {
    return this.#avoided.has(hop)
  }

  /**
   * Chooses the hop for one end of the route. `other` is the hop at the other end. The two must be
   * in different autonomous systems, unless we are choosing among trusted entry hops.
   */
  choose(end: End, hops: readonly Hop[], other: Hop | undefined): Hop | undefined {
    const { self, trusted } = this.#ports
    const mustTrust = end === 'entry' && trusted.length > 0
    const allowed = hopsIn(hops, end).filter(
      ({ id, asn }) =>
        id !== self && (mustTrust ? trusted.includes(id) : asn === 0 || asn !== other?.asn),
    )
    const costs = ({ id, country }: Hop) => [
      this.#avoided.get(id) ?? 0,
      Number(!trusted.includes(id)),
      Number(country !== '' && country === other?.country),
      Number(!this.ranking.includes(id)),
      this.ranking.indexOf(id),
    ]

    const [best] = allowed.sort((a, b) => {
      const ofB = costs(b)
      return costs(a).reduce((order, cost, at) => order || cost - (ofB[at] as number), 0)
    })
    if (best !== undefined && this.ranking.includes(best.id)) {
      this.ranking = [best.id, ...this.ranking.filter((id) => id !== best.id)]
    }

    return best
  }
}
