// Tracks the *unheard* messages of the inbox: those on a channel for which the application has no
// listener. They wait for one, but must not keep other mail out of the inbox for good.

import { MINUTE_MS, NEVER } from '../../core/base/units.ts'
import { inboxShare, oldestOfHeaviestSender } from './capacity.ts'
import type { InboxMessage } from './types.ts'

/**
 * Anybody can send messages for channels without a listener. Once the inbox is full, they may keep
 * only this share of it, so that other mail still flows. The sender with the most loses its oldest.
 */
const UNHEARD_SHARE_MAX = 0.9

/**
 * The grace period before any unheard message is refused. It starts when such messages fill `share`
 * of the inbox, and lasts `waitMs`, so that an application can add its listeners late. It restarts
 * when one of the messages is handled, but not when more arrive, so a flood cannot extend it.
 */
const UNHEARD_GRACE = { share: 0.5, waitMs: MINUTE_MS }

export class UnheardMessages {
  readonly messages = new Set<InboxMessage>()
  /** Equals `#graceEndsAtMs` while that is still ahead, and is NEVER afterwards. */
  wakeAtMs = NEVER
  /** The messages that `chooseWithdrawals` has already returned. */
  readonly #withdrawn = new WeakSet<InboxMessage>()
  /** The grace period has no end until the messages have piled up. */
  #graceEndsAtMs = NEVER

  isInGrace(nowMs: number): boolean {
    return nowMs < this.#graceEndsAtMs
  }

  /** Starts the countdown once the messages have piled up, and stops it once they no longer do. */
  updateGrace(nowMs: number): void {
    const isPiledUp = inboxShare([...this.messages]) >= UNHEARD_GRACE.share
    if (isPiledUp) {
      // A countdown that has already started keeps its earlier end.
      this.#graceEndsAtMs = Math.min(this.#graceEndsAtMs, nowMs + UNHEARD_GRACE.waitMs)
    } else {
      this.#graceEndsAtMs = NEVER
    }

    this.wakeAtMs = this.isInGrace(nowMs) ? this.#graceEndsAtMs : NEVER
  }

  /**
   * Call this when one of the messages has been handled, because more listeners may follow. It
   * clears the countdown, which the next `updateGrace` starts afresh.
   */
  restartGrace(): void {
    this.#graceEndsAtMs = NEVER
  }

  /**
   * Returns the messages to *withdraw*, so that the rest fit their share. A withdrawn message is
   * refused, unless a listener has taken it in the meantime. None is returned twice.
   */
  chooseWithdrawals(): InboxMessage[] {
    const remaining = new Set([...this.messages].filter((message) => !this.#withdrawn.has(message)))
    const chosen: InboxMessage[] = []

    while (inboxShare([...remaining]) > UNHEARD_SHARE_MAX) {
      const message = oldestOfHeaviestSender(remaining, inboxShare)
      remaining.delete(message)
      this.#withdrawn.add(message)
      chosen.push(message)
    }

    return chosen
  }
}
