// Holds the messages of senders whose `join` event the application has not seen yet.
//
// If the edge has listed the sender as a member, that event will come, so its messages simply wait.
// But a message can also overtake the edge's news of its sender. Such a sender gets a short time to
// be listed, after which its messages expire.

import { MIB, NEVER } from '../../core/base/units.ts'
import { UNLISTED_WAIT_MS } from '../../core/link/limits.ts'

/**
 * The longest that an unlisted sender's messages are held, even if we are disconnected and cannot
 * learn of its join. This is shorter than the sender's default timeout, so that the sender's calls
 * fail with the real cause instead of timing out. A longer wait would also hold up the link's later
 * acknowledgements.
 */
export const UNLISTED_WAIT_MAX_MS = 20_000
/** Maximum total size of held messages. */
const HELD_BYTES_MAX = 32 * MIB
/** The overhead that is counted for each held message, to cover its bookkeeping. */
const HELD_OVERHEAD_BYTES = 512

interface SenderMessages<Message> {
  readonly messages: Message[]
  bytes: number
  /** When we held its first message, or undefined if it was already listed by then. */
  readonly unlistedSinceMs: number | undefined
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
   * Holds a message. The caller must have checked `canHold`. `unlistedSinceMs` starts the wait for
   * an unlisted sender, and is ignored if we already hold messages from that sender.
   */
  add(sender: string, message: Message, messageBytes: number, unlistedSinceMs?: number): void {
    const held = this.#bySender.get(sender) ?? { messages: [], bytes: 0, unlistedSinceMs }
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

  /** `enteredAtMs` is when our socket last entered the room, or undefined while it is lost. */
  nextExpiryMs(enteredAtMs: number | undefined): number {
    let nextMs = NEVER
    for (const held of this.#bySender.values()) {
      nextMs = Math.min(nextMs, expiresAtMs(held, enteredAtMs))
    }

    return nextMs
  }

  expiredSenders(enteredAtMs: number | undefined, nowMs: number): string[] {
    return [...this.#bySender]
      .filter(([, held]) => expiresAtMs(held, enteredAtMs) <= nowMs)
      .map(([sender]) => sender)
  }
}

function expiresAtMs(
  { unlistedSinceMs }: SenderMessages<unknown>,
  enteredAtMs: number | undefined,
): number {
  if (unlistedSinceMs === undefined) {
    return NEVER
  }

  // We learn of joins only while we are connected, so the short wait runs only then.
  const latestMs = unlistedSinceMs + UNLISTED_WAIT_MAX_MS
  if (enteredAtMs === undefined) {
    return latestMs
  }

  return Math.min(Math.max(unlistedSinceMs, enteredAtMs) + UNLISTED_WAIT_MS, latestMs)
}
