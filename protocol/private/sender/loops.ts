// Finds the hops that drop a user's traffic on private routes. The user regularly sends a packet to
// itself, which is called a *loop*. Hops cannot tell loops from messages, so lost loops reveal
// which hop drops packets.
//
// A user trusts only its own loops. It never evaluates hops based on lost messages, because a
// change of hops would then reveal that it had sent a message.
//
// A route has an entry hop, a middle hop and a delivery hop. The middle hop changes with each
// packet, while the other two, the *ends*, stay. A user sends one packet per *tick*.

import type { PeerId } from '../../core/identity/peer-id.ts'
import {
  LAYER_HOPS_MAX,
  LAYER_HOPS_MIN,
  LOOP_TICKS,
  LOOP_WINDOW,
  LOOPS_LOST_MAX,
  USER_QUEUE_MAX,
} from '../limits.ts'

/** Enough finished loops to fill the window of every middle hop. */
const FINISHED_MAX = LAYER_HOPS_MAX * LOOP_WINDOW
/**
 * If consecutive loops are lost through this many different middle hops, we blame the ends. Every
 * usable network has that many.
 */
const FAILING_MIDDLES_MIN = LAYER_HOPS_MIN

interface Loop {
  readonly middle: PeerId
  hasReturned: boolean
  /**
   * Number of envelopes that the user received while this loop was in transit. Each may delay the
   * loop by one tick.
   */
  otherEnvelopes: number
}

/** Where lost loops were probably dropped. */
export type Suspect =
  | { readonly kind: 'middle'; readonly hop: PeerId }
  /** Loops are lost through several middle hops, which points to the entry or delivery hop. */
  | { readonly kind: 'ends' }

export class Loops {
  readonly #inTransit = new Map<number, Loop>()
  #finished: Loop[] = []

  recordSent(tick: number, middle: PeerId): void {
    this.#inTransit.set(tick, { middle, hasReturned: false, otherEnvelopes: 0 })
  }

  /** Records that the loop which we sent in this tick has come back. */
  recordReturn(sentTick: number): void {
    const loop = this.#inTransit.get(sentTick)
    if (loop !== undefined) {
      loop.hasReturned = true
    }
  }

  /** Records that we have received an envelope that is not one of our loops. */
  recordOtherEnvelope(): void {
    for (const loop of this.#inTransit.values()) {
      loop.otherEnvelopes++
    }
  }

  /** Evaluates the loops that are due, and returns a suspect if too many have been lost. */
  evaluate(tick: number): Suspect | undefined {
    for (const [sentTick, loop] of this.#inTransit) {
      const fate = fateOf(loop, tick - sentTick)

      // Loops are evaluated in the order in which they were sent, so the later ones wait too.
      if (fate === 'in-transit') {
        return undefined
      }

      this.#inTransit.delete(sentTick)

      if (fate !== 'crowded-out') {
        this.#finished = [...this.#finished, loop].slice(-FINISHED_MAX)
      }

      if (fate === 'lost') {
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
  #blame(suspect: PeerId): Suspect | undefined {
    const finished = this.#finished

    // Consecutive losses through several middle hops point to one of the ends.
    const lastReturnedIndex = finished.findLastIndex(({ hasReturned }) => hasReturned)
    const lostInARow = finished.slice(lastReturnedIndex + 1)
    const failingMiddles = new Set(lostInARow.map(({ middle }) => middle))
    if (failingMiddles.size >= FAILING_MIDDLES_MIN) {
      return { kind: 'ends' }
    }

    // The ends are also to blame if too many losses remain after we leave out those of the worst
    // middle hop.
    const lost = recentlyLost(finished)
    const lostViaWorst = Math.max(...lost.map(({ middle }) => loopsVia(middle, lost).length))
    const lostViaOthers = lost.length - lostViaWorst
    if (lostViaOthers > LOOPS_LOST_MAX) {
      return { kind: 'ends' }
    }

    if (recentlyLost(loopsVia(suspect, finished)).length <= LOOPS_LOST_MAX) {
      return undefined
    }

    // The suspect has lost too many. We avoid it now, so its losses must not count against the
    // ends.
    this.#finished = finished.filter(({ middle }) => middle !== suspect)
    return { kind: 'middle', hop: suspect }
  }
}

function fateOf(loop: Loop, ageTicks: number): 'returned' | 'crowded-out' | 'lost' | 'in-transit' {
  if (loop.hasReturned) {
    return 'returned'
  }

  // The delivery hop also drops loops when the user's queue is full. We ignore those losses, so
  // that an attacker cannot force the user to switch hops by flooding that queue.
  if (loop.otherEnvelopes >= USER_QUEUE_MAX) {
    return 'crowded-out'
  }

  const isOverdue = ageTicks > LOOP_TICKS + loop.otherEnvelopes
  return isOverdue ? 'lost' : 'in-transit'
}

function recentlyLost(loops: readonly Loop[]): Loop[] {
  return loops.slice(-LOOP_WINDOW).filter(({ hasReturned }) => !hasReturned)
}

function loopsVia(hop: PeerId, loops: readonly Loop[]): Loop[] {
  return loops.filter(({ middle }) => middle === hop)
}
