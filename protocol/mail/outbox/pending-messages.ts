// Holds the messages of one sequence, moves each through its states, and emits the receipts.
//
//   queued      It is only in the outbox.
//   sent        It is in the recipient's mailboxes.
//   delivered   One of the recipient's devices has acknowledged it.
//   handled     The application on one of those devices has handled it.
//
// Devices may run different versions of the application, so one device's refusal decides nothing.
// The message fails only when all of them have refused it.
//
// A message can expire until it is delivered. Its plaintext is erased once no device needs it, and
// the message is deleted once it is also handled. All times are wall-clock times.

import { NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { findStatus, type MessageStatus, type StatusRange } from '../envelope-content.ts'
import { MAIL_DEVICES_MAX, MAIL_TTL_MS } from '../limits.ts'
import {
  EXPIRED,
  type Failure,
  hasBeenDelivered,
  type OutboxEffect,
  type OutboxMessage,
  REFUSED,
} from './types.ts'

/** How long after its expiry a delivered message can still be reported as handled. */
const HANDLED_WAIT_MS = MAIL_TTL_MS
/** A recipient can invent devices. We ignore further refusals, so the message then cannot fail. */
const REFUSALS_MAX = 2 * MAIL_DEVICES_MAX

/** What `review` needs to know about the sending of these messages. */
interface Progress {
  /** The current date. */
  readonly dateMs: number
  /** All of the recipient's devices have acknowledged these messages. */
  readonly onAllDevicesThrough: number
  /** These messages have left this device, so an acknowledgement may come for them. */
  readonly confirmableThrough: number
  /** We have seen all acknowledgements that reached our mailbox before this date. */
  readonly acksCompleteDateMs: number
  /** Returns true if every device that has or will get the message has refused it. */
  isRefusedByAll(message: OutboxMessage): boolean
}

/** What one device has reported. */
interface DeviceReport {
  readonly device: PeerId
  readonly ranges: readonly StatusRange[]
  /** The report counts only for these messages. */
  readonly acknowledgedThrough: number
}

export class PendingMessages {
  readonly #emit: (effect: OutboxEffect) => void
  /** Keyed by id, in the order of their numbers. */
  readonly #messages = new Map<string, OutboxMessage>()
  /** The highest number that was ever used, even if that message has been deleted. */
  newestNumber: number
  /** The total size of the plaintexts that have not been erased. */
  bytes = 0
  nextReviewDateMs = NEVER
  /** True if a message is due to expire, but its acknowledgement may be waiting in our mailbox. */
  needsAckFetch = false

  constructor(newestNumber: number, emit: (effect: OutboxEffect) => void) {
    this.newestNumber = newestNumber
    this.#emit = emit
  }

  get size(): number {
    return this.#messages.size
  }

  get hasContentToSend(): boolean {
    return this.bytes > 0
  }

  /** The last message before the first undelivered one, or Infinity if all are delivered. */
  get deliveredThrough(): number {
    const undelivered = [...this].find((message) => !hasBeenDelivered(message))
    return undelivered === undefined ? Infinity : undelivered.number - 1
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
    this.newestNumber = Math.max(this.newestNumber, message.number)
    this.bytes += storedBytes(message)
    this.nextReviewDateMs = Math.min(this.nextReviewDateMs, message.expiresAtMs)
  }

  add(message: OutboxMessage): void {
    this.restore(message)
    this.#save(message)
  }

  /** Removes a message but leaves it in storage, so that it can go to another recipient. */
  detach(message: OutboxMessage): void {
    this.#messages.delete(message.id)
    this.bytes -= storedBytes(message)
  }

  delete(message: OutboxMessage): void {
    this.#erasePlaintext(message)
    this.#messages.delete(message.id)
    this.#emit({ kind: 'deleteMessage', id: message.id })
  }

  markSent(message: OutboxMessage): void {
    message.state = 'sent'
    this.#save(message)
    this.#emit({ kind: 'resolveSend', id: message.id })
  }

  giveUp(message: OutboxMessage, state: 'failed' | 'expired', failure: Failure): void {
    this.#emit({ kind: 'receipt', message, state, failure })
    this.delete(message)
  }

  // ---- acknowledgements -------------------------------------------------------------------------

  acknowledge(report: DeviceReport): void {
    for (const message of this) {
      if (message.number > report.acknowledgedThrough) {
        break
      }

      const status = findStatus(report.ranges, message.number)
      if (status !== undefined && message.state !== 'handled') {
        this.#applyStatus(message, status, report)
      }
    }
  }

  /** One acknowledgement can move a message through several states, and each is reported. */
  #applyStatus(message: OutboxMessage, status: MessageStatus, { device }: DeviceReport): void {
    // `skipped` only says that the device no longer waits for the message.
    if (status === 'skipped') {
      return
    }

    // An acknowledgement can be repeated, or be overtaken by a later one.
    const hasRefused = message.refusedBy.includes(device)
    const isRepeat = status === 'delivered' && message.state === 'delivered'
    if (isRepeat || (hasRefused && status !== 'handled')) {
      return
    }

    if (message.state === 'queued') {
      message.state = 'sent'
      this.#emit({ kind: 'resolveSend', id: message.id })
    }

    switch (status) {
      case 'delivered':
        this.#markDelivered(message)
        break

      case 'handled':
        this.#markDelivered(message)
        message.state = 'handled'
        this.#emit({ kind: 'receipt', message, state: 'handled' })
        break

      case 'refused':
        message.refusedBy = [...message.refusedBy, device].slice(0, REFUSALS_MAX)
    }

    this.#save(message)
  }

  #markDelivered(message: OutboxMessage): void {
    if (message.state !== 'delivered') {
      message.state = 'delivered'
      this.#emit({ kind: 'receipt', message, state: 'delivered' })
    }
  }

  // ---- deadlines --------------------------------------------------------------------------------

  /**
   * Releases what is no longer needed, expires the messages that are due, and updates
   * `nextReviewDateMs` and `needsAckFetch`. Each message that stays queued is passed to `onQueued`,
   * which may call `markSent` or `giveUp`.
   */
  review(progress: Progress, onQueued: (message: OutboxMessage) => void): void {
    this.nextReviewDateMs = NEVER
    this.needsAckFetch = false

    for (const message of this) {
      if (message.state !== 'handled' && progress.isRefusedByAll(message)) {
        this.giveUp(message, 'failed', REFUSED)
      } else if (isNeededByDevices(message, progress)) {
        this.nextReviewDateMs = Math.min(this.nextReviewDateMs, message.expiresAtMs)
        if (message.state === 'queued') {
          onQueued(message)
        }
      } else if (message.state === 'handled') {
        this.delete(message)
      } else {
        this.#releasePlaintext(message)
        this.#deleteIfOverdue(message, progress)
      }
    }
  }

  #releasePlaintext(message: OutboxMessage): void {
    if (message.hasPlaintext) {
      this.#erasePlaintext(message)
      this.#save(message)
    }
  }

  /** The message will not be sent again. It stays only while an acknowledgement can still count. */
  #deleteIfOverdue(message: OutboxMessage, progress: Progress): void {
    const isDelivered = message.state === 'delivered'
    const deadlineMs = message.expiresAtMs + (isDelivered ? HANDLED_WAIT_MS : 0)
    if (progress.dateMs < deadlineMs) {
      this.nextReviewDateMs = Math.min(this.nextReviewDateMs, deadlineMs)
      return
    }

    // An acknowledgement may have arrived in time, and still be waiting in our mailbox.
    const hasLeftDevice = message.number <= progress.confirmableThrough
    const mayHaveUnreadAcks = progress.acksCompleteDateMs < deadlineMs
    if (hasLeftDevice && mayHaveUnreadAcks) {
      this.needsAckFetch = true
      return
    }

    // If the message was delivered, the lack of a `handled` receipt is not a failure.
    if (isDelivered) {
      this.delete(message)
    } else {
      this.giveUp(message, 'expired', EXPIRED)
    }
  }

  #erasePlaintext(message: OutboxMessage): void {
    this.bytes -= storedBytes(message)
    message.hasPlaintext = false
    this.#emit({ kind: 'erasePlaintext', id: message.id })
  }

  #save(message: OutboxMessage): void {
    this.#emit({ kind: 'saveMessage', message })
  }
}

/** Returns true if the message has not expired, and some device may still lack it. */
function isNeededByDevices(message: OutboxMessage, progress: Progress): boolean {
  const isOnAllDevices = hasBeenDelivered(message) && message.number <= progress.onAllDevicesThrough
  return !isOnAllDevices && progress.dateMs < message.expiresAtMs
}

/** Returns how much storage the message's plaintext takes now. */
export function storedBytes({ hasPlaintext, bytes }: OutboxMessage): number {
  return hasPlaintext ? bytes : 0
}
