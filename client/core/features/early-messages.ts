// Holds messages of tabs that only features have met. A link can be faster than the edge, so the
// sender may see us in a room before we see the sender.

import { LINK_OVERHEAD_BYTES, STRANGER_WAITS_MS } from '../../../protocol/core/link/limits.ts'
import { UNPROVEN_BYTES_MAX } from '../../../protocol/core/room/client/limits.ts'
import { type Handling, reject } from '../api/channel-owner.ts'
import type { Via } from '../api/types.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { WaypostClient } from '../waypost.ts'

interface HeldMessages {
  readonly messages: [Uint8Array, Via, Handling][]
  readonly timer: ReturnType<typeof setTimeout>
  bytes: number
}

export class EarlyMessages {
  readonly #client: WaypostClient
  readonly #held = new Map<PeerLink, HeldMessages>()

  constructor(client: WaypostClient) {
    this.#client = client
  }

  hold(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    const held: HeldMessages = this.#held.get(from) ?? {
      messages: [],
      timer: setTimeout(() => this.release(from), STRANGER_WAITS_MS),
      bytes: 0,
    }
    this.#held.set(from, held)
    held.bytes += bytes.length + LINK_OVERHEAD_BYTES
    if (held.bytes > UNPROVEN_BYTES_MAX) reject(this.#client, { handling }, 'unwanted')
    else held.messages.push([bytes.slice(), via, handling])
  }

  /** Delivers the messages if the application has met the tab. Otherwise rejects them. */
  release(from: PeerLink): void {
    const held = this.#held.get(from)
    if (held === undefined) return
    this.#held.delete(from)
    clearTimeout(held.timer)
    for (const [bytes, via, handling] of held.messages)
      if (from.isMet) this.#client.receive(from, bytes, via, handling)
      else reject(this.#client, { handling }, 'unwanted')
  }

  close(): void {
    for (const link of this.#held.keys()) this.release(link)
  }
}
