// Finds the hops that drop a user's traffic on private routes. The user regularly sends a packet to
// itself, which is called a *loop*. Hops cannot tell loops from messages, so lost loops reveal
// which hop drops packets.
//
// A user trusts only its own loops. It never evaluates hops based on lost messages, because a
// change of hops would then reveal that it had sent a message.
//
// A route has an entry hop, a middle hop and a delivery hop. The middle hop changes with each
// packet, while the other two, the *ends*, stay. In each *tick*, a user sends one packet, and
// its delivery hop passes it one of the packets (*envelopes*) that are queued for it.

import type { PeerId } from '../../../core/identity/peer-id.ts'
import {
  LAYER_HOPS_MAX,
  LAYER_HOPS_MIN,
  LOOP_TICKS,
  LOOP_WINDOW,
  LOOPS_LOST_MAX,
  USER_QUEUE_MAX,
} from '../limits.ts'

/**
 * We judge each of up to `LAYER_HOPS_MAX` middle hops by its last `LOOP_WINDOW` loops.
 */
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
      const fate = judgeLoop(loop, tick - sentTick)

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

  /** Decides who is to blame, if anyone, now that a loop through this middle hop has been lost. */
  #blame(middle: PeerId): Suspect | undefined {
    if (areEndsFailing(this.#finished)) {
      return { kind: 'ends' }
    }

    const lostViaMiddle = recentlyLost(loopsVia(middle, this.#finished))
    if (lostViaMiddle.length > LOOPS_LOST_MAX) {
      // The user avoids this hop from now on, so its losses must not count against the ends later.
      this.#finished = this.#finished.filter((loop) => loop.middle !== middle)
      return { kind: 'middle', hop: middle }
    }

    return undefined
  }
}

/**
 * Returns true if the losses are spread too widely to be the fault of one middle hop. A single
 * middle hop must not be able to force the user to switch to another entry hop.
 */
function areEndsFailing(finished: readonly Loop[]): boolean {
  // The ends are failing if the latest loops were all lost, through several middle hops.
  const lastReturnedIndex = finished.findLastIndex(({ hasReturned }) => hasReturned)
  const lostInARow = finished.slice(lastReturnedIndex + 1)
  const failingMiddles = new Set(lostInARow.map(({ middle }) => middle))
  if (failingMiddles.size >= FAILING_MIDDLES_MIN) {
    return true
  }

  // They are also failing if too many recent loops were lost even without the worst middle hop.
  const lost = recentlyLost(finished)
  const middles = new Set(lost.map(({ middle }) => middle))
  const lossesPerMiddle = [...middles].map((middle) => loopsVia(middle, lost).length)
  const lostViaWorst = Math.max(...lossesPerMiddle)
  const lostViaOthers = lost.length - lostViaWorst
  return lostViaOthers > LOOPS_LOST_MAX
}

function judgeLoop(
  loop: Loop,
  ageTicks: number,
): 'returned' | 'crowded-out' | 'lost' | 'in-transit' {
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
