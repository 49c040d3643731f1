// Holds the outbox's messages to one recipient at one priority, moves each through its states, and
// reports those changes to the application as *receipts*.
//
//   queued ──► sent ──► delivered ──► finished
//
// A message can fail while it is queued, and can expire until it is delivered. Its plaintext is
// erased once all of the recipient's devices have it, and the message is deleted once it is also
// finished. A field that ends in `Through` covers all messages up to that number.

import { NEVER } from '../../core/base/units.ts'
import { findStatus, type MessageStatus, type StatusRange } from '../acknowledgement.ts'
import type { Path } from '../envelope-content.ts'
import { MAIL_TTL_MS } from '../limits.ts'
import { EXPIRED } from './failures.ts'
import { type Failure, isConfirmed, type OutboxEffect, type OutboxMessage } from './types.ts'

/** How long after its expiry a delivered message can still be reported as handled. */
const HANDLED_WAIT_MS = MAIL_TTL_MS

interface Progress {
  readonly dateMs: number
  /** All of the recipient's devices have these messages. */
  readonly completeThrough: number
  /** These messages have been sent at least once. */
  readonly transmittedThrough: number
  /** We have seen all acknowledgements that reached our mailbox before this date. */
  readonly acksCompleteUntilMs: number
  /** Called for each queued message that has not expired. It may call `markSent` or `fail`. */
  reviewQueued(message: OutboxMessage): void
}

export class PendingMessages {
  readonly #emit: (effect: OutboxEffect) => void
  /** Keyed by id, in the order of their numbers. */
  readonly #messages = new Map<string, OutboxMessage>()
  #bytes = 0
  #nextDeadlineMs = NEVER
  #needsAckFetch = false

  constructor(emit: (effect: OutboxEffect) => void) {
    this.#emit = emit
  }

  get size(): number {
    return this.#messages.size
  }

  /** The total size of the plaintexts that have not been erased. */
  get bytes(): number {
    return this.#bytes
  }

  /** The date on which `review` must next be called. */
  get nextDeadlineMs(): number {
    return this.#nextDeadlineMs
  }

  /** True if a message is due to expire, but its acknowledgement may be waiting in our mailbox. */
  get needsAckFetch(): boolean {
    return this.#needsAckFetch
  }

  get oldest(): OutboxMessage | undefined {
    return this.#messages.values().next().value
  }

  get queued(): OutboxMessage[] {
    return [...this].filter(({ state }) => state === 'queued')
  }

  get(id: string): OutboxMessage | undefined {
    return this.#messages.get(id)
  }

  [Symbol.iterator](): Iterator<OutboxMessage> {
    return this.#messages.values()
  }

  /** Adds a message that is already in storage. */
  restore(message: OutboxMessage): void {
    this.#messages.set(message.id, message)
    this.#bytes += storedBytes(message)
    this.#nextDeadlineMs = Math.min(this.#nextDeadlineMs, message.expiresAtMs)
  }

  add(message: OutboxMessage): void {
    this.restore(message)
    this.#save(message)
  }

  /** Removes a message but leaves it in storage, so that it can go to another recipient. */
  detach(message: OutboxMessage): void {
    this.#messages.delete(message.id)
    this.#bytes -= storedBytes(message)
  }

  delete(message: OutboxMessage): void {
    this.#erasePlaintext(message)
    this.#messages.delete(message.id)
    this.#emit({ kind: 'deleteMessage', id: message.id })
  }

  markSent(message: OutboxMessage): void {
    message.state = 'sent'
    this.#save(message)
    this.#emit({ kind: 'resolveSend', id: message.id, via: 'mailbox' })
  }

  fail(message: OutboxMessage, failure: Failure): void {
    this.#emit({ kind: 'receipt', message, state: 'failed', failure })
    this.delete(message)
  }

  /** Applies what a device has reported about the messages up to the number `through`. */
  acknowledge(ranges: readonly StatusRange[], through: number, via: Path): void {
    for (const message of this) {
      if (message.number > through) {
        break
      }

      if (message.state === 'finished') {
        continue
      }

      // `skipped` confirms nothing. It only says that the device no longer waits for the message.
      const status = findStatus(ranges, message.number) ?? 'skipped'
      if (status !== 'skipped' && status !== message.state) {
        this.#reportStatus(message, status, via)
      }
    }
  }

  /** Releases what is no longer needed, and reports the messages that have expired. */
  review(progress: Progress): void {
    this.#nextDeadlineMs = NEVER
    this.#needsAckFetch = false

    for (const message of this) {
      const isComplete = isConfirmed(message) && message.number <= progress.completeThrough
      const needsPlaintext = !isComplete && progress.dateMs < message.expiresAtMs
      if (!needsPlaintext && message.state === 'finished') {
        this.delete(message)
        continue
      }

      if (!needsPlaintext && message.hasPlaintext) {
        this.#erasePlaintext(message)
        this.#save(message)
      }

      // A delivered message stays for a while without its plaintext, to get its `handled` receipt.
      const awaitsHandling = message.state === 'delivered' && !needsPlaintext
      const deadlineMs = message.expiresAtMs + (awaitsHandling ? HANDLED_WAIT_MS : 0)
      if (deadlineMs <= progress.dateMs) {
        this.#handleDeadline(message, deadlineMs, progress)
        continue
      }

      this.#nextDeadlineMs = Math.min(this.#nextDeadlineMs, deadlineMs)
      if (message.state === 'queued') {
        progress.reviewQueued(message)
      }
    }
  }

  #handleDeadline(message: OutboxMessage, deadlineMs: number, progress: Progress): void {
    const wasTransmitted = message.number <= progress.transmittedThrough
    if (wasTransmitted && progress.acksCompleteUntilMs < deadlineMs) {
      this.#needsAckFetch = true
      return
    }

    // If the message was delivered, the lack of a `handled` receipt is not a failure.
    if (!isConfirmed(message)) {
      this.#emit({ kind: 'receipt', message, state: 'expired', failure: EXPIRED })
    }

    this.delete(message)
  }

  /** One acknowledgement can move a message through several states, and each is reported. */
  #reportStatus(message: OutboxMessage, status: MessageStatus, via: Path): void {
    if (message.state === 'queued') {
      this.#emit({ kind: 'resolveSend', id: message.id, via })
    }

    if (message.state !== 'delivered' && status !== 'refused') {
      this.#emit({ kind: 'receipt', message, state: 'delivered' })
    }

    if (status === 'delivered') {
      message.state = 'delivered'
    } else {
      message.state = 'finished'
      this.#emit({ kind: 'receipt', message, state: status === 'handled' ? 'handled' : 'failed' })
    }

    this.#save(message)
  }

  #erasePlaintext(message: OutboxMessage): void {
    this.#bytes -= storedBytes(message)
    message.hasPlaintext = false
    this.#emit({ kind: 'erasePlaintext', id: message.id })
  }

  #save(message: OutboxMessage): void {
    this.#emit({ kind: 'saveMessage', message })
  }
}

/** Returns how much storage the message's plaintext takes now. */
export function storedBytes({ hasPlaintext, bytes }: OutboxMessage): number {
  return hasPlaintext ? bytes : 0
}
