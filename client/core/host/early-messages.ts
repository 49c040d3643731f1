// Holds messages that arrive before the application knows their sender. A sender becomes *visible*
// to the application when it appears in one of the application's rooms. But the sender may learn of
// that shared room before we do, and write to us at once over a link that a feature has opened.
//
// We deliver such messages when the sender becomes visible, or reject them if that takes too long.

import { LINK_OVERHEAD_BYTES, STRANGER_WAIT_MS } from '../../../protocol/core/link/limits.ts'
import type { Via } from '../api.ts'
import { rejectAndCount } from '../channels/messages.ts'
import type { WaypostClient } from '../client.ts'
import type { Handling } from '../link/handling.ts'
import type { PeerLink } from '../link/peer-link.ts'

/** Maximum total size of the messages that we hold for one sender. */
const BYTES_PER_SENDER_MAX = 65_536

interface HeldMessage {
  readonly bytes: Uint8Array
  readonly via: Via
  /** Acknowledges or rejects the message to its sender. */
  readonly handling: Handling
}

interface WaitingSender {
  readonly messages: HeldMessage[]
  readonly timer: ReturnType<typeof setTimeout>
  /** Includes the messages that were rejected for exceeding the limit. */
  totalBytes: number
}

export class EarlyMessages {
  readonly #client: WaypostClient
  readonly #waiting = new Map<PeerLink, WaitingSender>()

  constructor(client: WaypostClient) {
    this.#client = client
  }

  /**
   * Holds a message until `release` is called, or until the sender's first message has waited too
   * long.
   */
  hold(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    const sender: WaitingSender = this.#waiting.get(from) ?? {
      messages: [],
      timer: setTimeout(() => this.release(from), STRANGER_WAIT_MS),
      totalBytes: 0,
    }

    this.#waiting.set(from, sender)
    sender.totalBytes += bytes.length + LINK_OVERHEAD_BYTES

    if (sender.totalBytes > BYTES_PER_SENDER_MAX) {
      rejectAndCount(this.#client, { handling }, 'unwanted')
    } else {
      sender.messages.push({ bytes: bytes.slice(), via, handling })
    }
  }

  /**
   * Ends the wait for a sender, because it has become visible, its time is up, or we are closing.
   * Its messages are delivered if it is visible, and rejected otherwise.
   */
  release(from: PeerLink): void {
    const sender = this.#waiting.get(from)
    if (sender === undefined) {
      return
    }

    this.#waiting.delete(from)
    clearTimeout(sender.timer)

    for (const { bytes, via, handling } of sender.messages) {
      if (from.isVisible) {
        this.#client.receive(from, 'messages', bytes, via, handling)
      } else {
        rejectAndCount(this.#client, { handling }, 'unwanted')
      }
    }
  }

  close(): void {
    for (const link of this.#waiting.keys()) {
      this.release(link)
    }
  }
}
