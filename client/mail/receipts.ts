// A *receipt* tells the application what became of a message that it sent. The leader (the one tab
// of this device that stores mail) keeps each receipt until a listener in some tab has had it. So
// an outcome is not lost to a reload, or because it arrived before the application was listening.

import { MINUTE_MS } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import type { Failure, ReceiptState } from '../../protocol/mail/outbox/types.ts'
import { nowMs } from '../core/index.ts'
import type { LeaderContext } from './leader-context.ts'
import { RECEIPTS, type StoredReceipt } from './storage.ts'

/** An application may never listen for receipts, so we limit their age and their number. */
const RECEIPT_LIFETIME_MS = MAIL_TTL_MS
const RECEIPTS_MAX = 100_000
/**
 * Stored receipts may have expired while the application was closed. None is dropped for its age
 * during this time after the start, so that the application can still add its listeners.
 */
const STARTUP_GRACE_MS = MINUTE_MS

interface MessageOutcome {
  readonly message: {
    readonly id: string
    /** Absent if the message was for a user whose peer id we have never found. */
    readonly to?: PeerId | undefined
    readonly userId: string | undefined
    readonly channel: string
  }
  readonly state: ReceiptState
  readonly failure?: Failure
}

export class Receipts {
  readonly #context: LeaderContext
  /** The stored receipts that no listener has had yet, by `order`, oldest first. */
  readonly #waiting = new Map<number, StoredReceipt>()
  readonly #openedAtMs = nowMs()
  #lastOrder: number

  constructor(context: LeaderContext, stored: readonly StoredReceipt[]) {
    this.#context = context

    // `order` identifies a receipt, so a new leader must not reuse the number of a deleted one.
    // Starting no lower than the current time in milliseconds avoids that.
    this.#lastOrder = Math.max(stored.at(-1)?.order ?? 0, context.state.dateMs())

    for (const receipt of stored) {
      this.#waiting.set(receipt.order, receipt)
    }
  }

  add({ message, state, failure }: MessageOutcome): void {
    const { journal, dateMs } = this.#context.state
    const { id, to, userId, channel } = message
    const stored = { order: ++this.#lastOrder, atMs: dateMs(), id, to, userId, channel, state }

    const hasFailed = state === 'failed' && failure !== undefined
    const error = hasFailed ? { code: failure.code, message: failure.message } : undefined
    const receipt = { ...stored, error }

    // The application's server (the backend) has no receipt listeners, so its receipts are not
    // stored. They are still announced, because a failure must reject a `send()` that is waiting.
    if (this.#context.userLookups.isBackend) {
      journal.afterCommit(() => this.#context.announce({ kind: 'receipt', receipt, failure }))
      return
    }

    RECEIPTS.write(journal, String(stored.order), stored)
    journal.afterCommit(() => {
      this.#waiting.set(receipt.order, receipt)
      this.#context.announce({ kind: 'receipt', receipt, failure })
    })
    this.#dropOld(receipt.atMs)
  }

  /** Announces the waiting receipts again, for a channel that has gained a listener. */
  replay(channel: string): void {
    for (const receipt of this.#waiting.values()) {
      if (receipt.channel === channel) {
        this.#context.announce({ kind: 'receipt', receipt })
      }
    }
  }

  delete(order: number): void {
    if (this.#waiting.delete(order)) {
      RECEIPTS.delete(this.#context.state.journal, String(order))
    }
  }

  /** `dateMs` is calendar time, like a receipt's `atMs`. `nowMs()` only measures durations. */
  #dropOld(dateMs: number): void {
    const isPastStartup = nowMs() > this.#openedAtMs + STARTUP_GRACE_MS

    for (const { order, atMs } of this.#waiting.values()) {
      const isOld = isPastStartup && dateMs > atMs + RECEIPT_LIFETIME_MS
      const isFull = this.#waiting.size >= RECEIPTS_MAX
      if (isOld || isFull) {
        this.delete(order)
      } else {
        return
      }
    }
  }
}
