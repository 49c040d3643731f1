import type { PeerId } from '../../core/identity/peer-id.ts'
import {
  LAYER_HOPS_MAX,
  LAYER_HOPS_MIN,
  LOOP_TICKS,
  LOOPS_JUDGED,
  LOOPS_LOST_MAX,
  USER_QUEUE_MAX,
} from '../limits.ts'

interface Loop {
  readonly middle: PeerId
  isBack: boolean
  /** Envelopes that the user received while this loop was on its way. Each may delay it by a tick. */
  others: number
}

/**
 * Loops are cells that a user sends to itself. Hops cannot tell them from messages, so lost loops reveal which
 * hop drops cells. A user trusts only its own loops. It never judges hops by lost messages, because a change
 * of hops would then reveal that it had sent one.
 */
export class Loops {
  readonly #travelling = new Map<number, Loop>()
  #finished: Loop[] = []

  sent(tick: number, middle: PeerId): void {
    this.#travelling.set(tick, { middle, isBack: false, others: 0 })
  }

  /** Records a received envelope. `tick` is set if the envelope is one of our loops. */
  received(tick?: number): void {
    for (const [sentTick, loop] of this.#travelling) {
      if (sentTick === tick) loop.isBack = true
      else if (tick === undefined) loop.others++
    }
  }

  /** Returns a middle hop that drops cells, or `ends` if cells are lost regardless of the middle hop. */
  judge(tick: number): PeerId | 'ends' | undefined {
    for (const [sentTick, loop] of this.#travelling) {
      // A full queue also drops loops. Ignore those losses, or a flood could drive the user to another hop.
      const counts = loop.isBack || loop.others < USER_QUEUE_MAX
      if (counts && !loop.isBack && tick - sentTick <= LOOP_TICKS + loop.others) break
      this.#travelling.delete(sentTick)
      if (!counts) continue
      this.#finished = [...this.#finished.slice(1 - LAYER_HOPS_MAX * LOOPS_JUDGED), loop]
      if (!loop.isBack) return this.#blame(loop.middle)
    }
    return undefined
  }

  /** The entry or delivery hop has changed, so earlier loops say nothing about the route. */
  clear(): void {
    this.#travelling.clear()
    this.#finished = []
  }

  /**
   * Assigns blame for a lost loop. A single middle hop must not be able to drive the user to another entry
   * hop.
   */
  #blame(suspect: PeerId): PeerId | 'ends' | undefined {
    const all = this.#finished
    const lostOf = (loops: readonly Loop[]) => loops.slice(-LOOPS_JUDGED).filter(({ isBack }) => !isBack)
    const via = (loops: readonly Loop[], hop: PeerId) => loops.filter(({ middle }) => middle === hop)
    const lostInARow = all.slice(all.findLastIndex(({ isBack }) => isBack) + 1)
    if (new Set(lostInARow.map(({ middle }) => middle)).size >= LAYER_HOPS_MIN) return 'ends'
    const lost = lostOf(all)
    const ofWorst = Math.max(...lost.map(({ middle }) => via(lost, middle).length))
    if (lost.length - ofWorst > LOOPS_LOST_MAX) return 'ends'
    if (lostOf(via(all, suspect)).length <= LOOPS_LOST_MAX) return undefined
    this.#finished = all.filter(({ middle }) => middle !== suspect)
    return suspect
  }
}
