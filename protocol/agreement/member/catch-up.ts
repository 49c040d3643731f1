// Helps a member that has fallen behind in an agreement to get the missing decisions from other
// peers, when the edge has not delivered them. The member machine (machine.ts) uses this class to
// choose whom to ask, and to limit how often it answers such requests itself.
//
// A member that is behind is usually just slow, and already has those decisions in its queue. If
// every peer that noticed sent them again, the copies would slow it down further. Peers therefore
// only announce their decision number, and the member asks one of them at a time.

import { NEVER } from '../../core/base/units.ts'

/** How long a peer has to answer before we ask the next one. */
const ANSWER_WAIT_MS = 2_000
/** A peer that has fallen behind gets at most one answer in this time. */
const ANSWER_INTERVAL_MS = 1_000

export class CatchUp {
  /** The peers that claim to be ahead, with their decision numbers, in the order of asking. */
  readonly #ahead = new Map<string, number>()
  #nextRequestAtMs = 0
  /** When we last answered each requester. */
  readonly #answeredAtMs = new Map<string, number>()

  get wakeAtMs(): number {
    return this.#ahead.size > 0 ? this.#nextRequestAtMs : NEVER
  }

  noteAhead(peer: string, number: number): void {
    this.#ahead.set(peer, number)
  }

  /** Forgets the peers that are no longer ahead, now that we work on the decision `number`. */
  advanceTo(number: number): void {
    for (const [peer, claimed] of this.#ahead) {
      if (claimed <= number) {
        this.#ahead.delete(peer)
      }
    }
  }

  /** Returns the peer to ask now, if any. If it announces again, it joins the end of the queue. */
  takeNext(nowMs: number): string | undefined {
    if (nowMs < this.wakeAtMs) {
      return undefined
    }

    const [peer] = this.#ahead.keys()
    this.#ahead.delete(peer as string)
    this.#nextRequestAtMs = nowMs + ANSWER_WAIT_MS

    return peer
  }

  /** Returns false if the requester has had an answer too recently. Otherwise counts this one. */
  allowAnswer(requester: string, nowMs: number): boolean {
    const answeredAtMs = this.#answeredAtMs.get(requester)
    if (answeredAtMs !== undefined && nowMs - answeredAtMs < ANSWER_INTERVAL_MS) {
      return false
    }

    for (const [other, atMs] of this.#answeredAtMs) {
      if (nowMs - atMs >= ANSWER_INTERVAL_MS) {
        this.#answeredAtMs.delete(other)
      }
    }

    this.#answeredAtMs.set(requester, nowMs)
    return true
  }
}
