// Holds back what a socket has received, while WebCrypto checks the password proofs of the members
// that a message lists.
//
// The queue stands in front of the room's machine, and not behind it. So the roster is never ahead
// of the room's events, and to the rest of the client a check looks like a slower network.
//
// Invariants
// 1. The socket's events are handled in their order, and none is skipped. If one has to be dropped,
//    so are all later ones, and the socket is given up.
// 2. A message is handled only when each of its listings has a verdict.
// 3. One message is checked at a time, and at most `WAITING_BYTES_MAX` wait.

import { MIB } from '../../protocol/core/base/units.ts'
import { trySplitFrames } from '../../protocol/core/wire/batch.ts'
import { tryDecode } from '../../protocol/core/wire/client-frames.ts'
import type { RosterMember } from '../../protocol/core/wire/frames.ts'

/** Three times what an honest edge lets us leave unread. Above it, we reconnect. */
export const WAITING_BYTES_MAX = 16 * MIB
const EVENT_OVERHEAD_BYTES = 256

export interface ProofQueueHost {
  hasProof(listing: RosterMember): Promise<boolean>
  /** Called at most once. Nothing is handled after that. */
  giveUp(cause: unknown): void
}

/** Gets those of the message's listings that have a valid proof. */
type Handle = (proven: readonly RosterMember[]) => void

export class ProofQueue {
  readonly #host: ProofQueueHost
  /** Settles when all events so far have been handled. */
  #handled: Promise<unknown> = Promise.resolve()
  #waitingBytes = 0
  #hasGivenUp = false

  constructor(host: ProofQueueHost) {
    this.#host = host
  }

  /** `data` is a message, or the reason of a close event. Rejects if `handle` throws. */
  async add(data: Uint8Array | string, handle: Handle): Promise<void> {
    const bytes = data.length + EVENT_OVERHEAD_BYTES
    if (this.#hasGivenUp || this.#waitingBytes + bytes > WAITING_BYTES_MAX) {
      return this.#giveUp(new RangeError('the edge sends faster than we can check passwords'))
    }

    const handling = this.#handled.then(async () => {
      const proven = await this.#findProven(data).catch((error) => this.#giveUp(error))
      this.#waitingBytes -= bytes

      if (proven && !this.#hasGivenUp) {
        handle(proven)
      }
    })

    this.#waitingBytes += bytes
    this.#handled = Promise.allSettled([handling])
    return handling
  }

  async #findProven(data: Uint8Array | string): Promise<RosterMember[]> {
    const listings = typeof data === 'string' || this.#hasGivenUp ? [] : readListings(data)
    const verdicts = await Promise.all(listings.map((listing) => this.#host.hasProof(listing)))

    return listings.filter((_, index) => verdicts[index])
  }

  #giveUp(cause: unknown): undefined {
    if (!this.#hasGivenUp) {
      this.#hasGivenUp = true
      this.#host.giveUp(cause)
    }
  }
}

/** The machine reports what is malformed. */
function readListings(message: Uint8Array): RosterMember[] {
  return (trySplitFrames(message) ?? []).flatMap((encoded) => {
    const frame = tryDecode(encoded)
    if (frame?.kind === 'roster') {
      return frame.members
    }

    return frame?.kind === 'member' ? [frame.member] : []
  })
}
