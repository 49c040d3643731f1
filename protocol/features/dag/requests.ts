// Decides when a member of a DAG requests the vertices that it lacks, and whom
// it asks. The DAG's state machine (machine.ts) sends the requests.
//
// A slow member has a *backlog* of messages whose signatures it has not verified yet. The vertices
// that it lacks are usually among them, and an answer would only add to them. So it works off the
// backlog first, asks one peer at a time, and waits longer after each request.

import { pickOne } from '../../core/base/containers/collections.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'

/** The first wait for missing vertices, which may still be on their way. */
export const VERTEX_WAIT_MS = 500
/** The first wait for an answer, and the longest one. */
const ANSWER_WAIT_MIN_MS = 2_000
const ANSWER_WAIT_MAX_MS = 8_000
/** A backlog delays a request only for this long, because a hostile member can keep one up. */
const BACKLOG_WAIT_MAX_MS = 8_000

export type Peer = { readonly id: string; readonly connectionId: string }

export class RequestSchedule {
  #dueAtMs = NEVER
  #waitMs = VERTEX_WAIT_MS
  /** When a request was first held back by a backlog. It is cleared once a request begins. */
  #heldBackSinceMs: number | undefined
  /** How often we have asked each peer since the last `reset`, by connection id. */
  readonly #timesAsked = new Map<string, number>()

  /** When the next request is due. */
  get dueAtMs(): number {
    return this.#dueAtMs
  }

  /**
   * How long to wait before the next request. At first, this is the short wait for vertices that
   * are on their way. After a request, it is the wait for an answer, which doubles each time.
   */
  get waitMs(): number {
    return this.#waitMs
  }

  /** Makes sure that a request is due no later than `atMs`. */
  scheduleBy(atMs: number): void {
    this.#dueAtMs = Math.min(this.#dueAtMs, atMs)
  }

  cancel(): void {
    this.#dueAtMs = NEVER
  }

  /**
   * Returns true if it is time for a request, and then lengthens `waitMs`. No further request is
   * due until the machine schedules one with `scheduleBy`.
   */
  tryBeginRequest(nowMs: number, hasBacklog: () => boolean): boolean {
    if (nowMs < this.#dueAtMs) {
      return false
    }

    const heldBackSinceMs = Math.min(this.#heldBackSinceMs ?? nowMs, nowMs)
    const mayWaitLonger = nowMs < heldBackSinceMs + BACKLOG_WAIT_MAX_MS
    if (hasBacklog() && mayWaitLonger) {
      this.#heldBackSinceMs = heldBackSinceMs
      this.#dueAtMs = nowMs + VERTEX_WAIT_MS
      return false
    }

    this.#dueAtMs = NEVER
    this.#heldBackSinceMs = undefined

    const longerWaitMs = Math.max(2 * this.#waitMs, ANSWER_WAIT_MIN_MS)
    this.#waitMs = Math.min(longerWaitMs, ANSWER_WAIT_MAX_MS)
    return true
  }

  /** Picks one of the peers that we have asked least often, so that each gets its turn. */
  choosePeer(peers: readonly Peer[], random: Random): Peer | undefined {
    const timesAsked = ({ connectionId }: Peer) => this.#timesAsked.get(connectionId) ?? 0
    const fewest = Math.min(...peers.map(timesAsked))
    const leastAsked = peers.filter((peer) => timesAsked(peer) === fewest)

    const chosen = pickOne(leastAsked, random)
    if (chosen !== undefined) {
      this.#timesAsked.set(chosen.connectionId, fewest + 1)
    }

    return chosen
  }

  /** Starts afresh. The machine calls this after a checkpoint, and when the members change. */
  reset(): void {
    this.#dueAtMs = NEVER
    this.#heldBackSinceMs = undefined
    this.#waitMs = VERTEX_WAIT_MS
    this.#timesAsked.clear()
  }
}
