// Holds messages from peers that the application cannot see yet. A sender may learn that we are in
// the same room before we learn it, and its link may already exist because a feature uses it. The
// feature registry releases such messages when the sender appears in one of the application's
// rooms. If that takes too long, they are rejected.

import { LINK_OVERHEAD_BYTES, STRANGER_WAIT_MS } from '../../../protocol/core/link/limits.ts'
import type { Via } from '../api.ts'
import { reject } from '../channels/messages.ts'
import type { WaypostClient } from '../client.ts'
import type { Handling } from '../link/handling.ts'
import type { PeerLink } from '../link/peer-link.ts'

/** Maximum size of the messages that wait for their sender to join one of our rooms. */
const HELD_BYTES_MAX = 65_536

interface HeldMessages {
  readonly messages: { bytes: Uint8Array; via: Via; handling: Handling }[]
  readonly timer: ReturnType<typeof setTimeout>
  /** Includes the messages that were rejected for exceeding the limit. */
  totalBytes: number
}

export class EarlyMessages {
  readonly #client: WaypostClient
  readonly #held = new Map<PeerLink, HeldMessages>()

  constructor(client: WaypostClient) {
    this.#client = client
  }

  /**
   * Holds a message until `release` is called, or until the sender's first message has waited too
   * long.
   */
  hold(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    const held: HeldMessages = this.#held.get(from) ?? {
      messages: [],
      timer: setTimeout(() => this.release(from), STRANGER_WAIT_MS),
      totalBytes: 0,
    }

    this.#held.set(from, held)
    held.totalBytes += bytes.length + LINK_OVERHEAD_BYTES

    if (held.totalBytes > HELD_BYTES_MAX) {
      reject(this.#client, { handling }, 'unwanted')
    } else {
      held.messages.push({ bytes: bytes.slice(), via, handling })
    }
  }

  /**
   * Delivers the held messages if the endpoint has appeared in one of the application's rooms, and
   * rejects them otherwise.
   */
  release(from: PeerLink): void {
    const held = this.#held.get(from)
    if (held === undefined) {
      return
    }

    this.#held.delete(from)
    clearTimeout(held.timer)

    for (const { bytes, via, handling } of held.messages) {
      if (from.isVisible) {
        this.#client.receive(from, bytes, via, handling)
      } else {
        reject(this.#client, { handling }, 'unwanted')
      }
    }
  }

  close(): void {
    for (const link of this.#held.keys()) {
      this.release(link)
    }
  }
}
