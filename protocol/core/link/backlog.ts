// The *backlog* is what a client holds until a peer supplies something more: the rest of a message,
// an earlier one, a key or an acknowledgement. Each of those has a limit for one endpoint, but an
// attacker can have many endpoints. This is the limit for all of them together.
//
// At the limit, we give up whatever has waited longest. An honest peer soon supplies what is
// missing, so an attacker cannot keep it out by occupying the space first.

import { MIB } from '../base/units.ts'

/** Eight peers can send us messages of the largest size at the same time. */
const BACKLOG_BYTES_MAX = 128 * MIB

export class Backlog {
  /** Oldest first. The key is the function that frees the bytes. */
  readonly #entries = new Map<() => void, number>()
  #bytes = 0

  /** Records how much `giveUp` would free now. An entry keeps its age until that is zero. */
  set(giveUp: () => void, bytes: number): void {
    this.#bytes += bytes - (this.#entries.get(giveUp) ?? 0)

    if (bytes > 0) {
      this.#entries.set(giveUp, bytes)
    } else {
      this.#entries.delete(giveUp)
    }

    while (this.#bytes > BACKLOG_BYTES_MAX) {
      const [giveUpOldest, oldestBytes] = this.#entries.entries().next().value as Entry
      this.#entries.delete(giveUpOldest)
      this.#bytes -= oldestBytes
      giveUpOldest()
    }
  }

  /** Counts `bytes` until the promise settles. Resolves to undefined if we give up before that. */
  waitFor<Result>(promise: Promise<Result>, bytes: number): Promise<Result | undefined> {
    return new Promise((resolve, reject) => {
      const giveUp = () => resolve(undefined)

      this.set(giveUp, bytes)
      void promise.then(resolve, reject).then(() => this.set(giveUp, 0))
    })
  }
}

type Entry = [giveUp: () => void, bytes: number]
