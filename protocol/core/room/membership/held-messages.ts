// Holds the messages of senders that have not been announced to the application yet.
//
// A message can overtake the edge's news that its sender has joined. Such a *stranger* gets a short
// time to appear in the room's roster, after which its messages expire.

import { MIB, NEVER } from '../../base/units.ts'
import { STRANGER_WAIT_MS } from '../../link/limits.ts'

/**
 * How long messages from an unknown sender are held while we are disconnected from the room, since
 * the sender may well be a member. This is shorter than the sender's default timeout, so that the
 * sender's calls fail with the real cause instead of timing out. A longer wait would also hold up
 * the link's later acknowledgements.
 */
export const OFFLINE_STRANGER_WAIT_MS = 20_000
/** Maximum total size of held messages. Further messages are refused. */
const HELD_BYTES_MAX = 32 * MIB
/** The overhead that is counted for each held message, to cover its bookkeeping. */
const HELD_OVERHEAD_BYTES = 512

interface SenderMessages<Message> {
  readonly messages: Message[]
  bytes: number
  /** When we began to wait for the sender to appear in the roster. `NEVER` if it has appeared. */
  readonly unknownSinceMs: number
}

export class HeldMessages<Message> {
  readonly #bySender = new Map<string, SenderMessages<Message>>()
  #bytes = 0

  senders(): Iterable<string> {
    return this.#bySender.keys()
  }

  canHold(messageBytes: number): boolean {
    return this.#bytes + messageBytes + HELD_OVERHEAD_BYTES <= HELD_BYTES_MAX
  }

  /**
   * Holds a message. `unknownSinceMs` starts the sender's wait, and is ignored if we already hold
   * messages from that sender.
   */
  add(sender: string, message: Message, messageBytes: number, unknownSinceMs: number): void {
    const held = this.#bySender.get(sender) ?? { messages: [], bytes: 0, unknownSinceMs }
    this.#bySender.set(sender, held)

    const bytes = messageBytes + HELD_OVERHEAD_BYTES
    held.messages.push(message)
    held.bytes += bytes
    this.#bytes += bytes
  }

  /** Removes and returns a sender's messages, in the order of their arrival. */
  remove(sender: string): readonly Message[] {
    const held = this.#bySender.get(sender)
    if (held === undefined) {
      return []
    }

    this.#bySender.delete(sender)
    this.#bytes -= held.bytes
    return held.messages
  }

  /** `enteredAtMs` is when our socket last entered the room, or `NEVER` while it is lost. */
  nextExpiryMs(enteredAtMs: number): number {
    let nextMs = NEVER
    for (const held of this.#bySender.values()) {
      nextMs = Math.min(nextMs, expiresAtMs(held, enteredAtMs))
    }

    return nextMs
  }

  expiredSenders(enteredAtMs: number, nowMs: number): string[] {
    return [...this.#bySender]
      .filter(([, held]) => expiresAtMs(held, enteredAtMs) <= nowMs)
      .map(([sender]) => sender)
  }
}

/**
 * A stranger can appear in the roster only while we are connected, so the short wait runs only
 * then. The longer limit applies in any case.
 */
function expiresAtMs({ unknownSinceMs }: SenderMessages<unknown>, enteredAtMs: number): number {
  const connectedWaitEndsAtMs = Math.max(unknownSinceMs, enteredAtMs) + STRANGER_WAIT_MS
  return Math.min(connectedWaitEndsAtMs, unknownSinceMs + OFFLINE_STRANGER_WAIT_MS)
}
