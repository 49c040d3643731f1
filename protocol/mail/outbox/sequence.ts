// Delivers one *sequence*, the numbered messages to one identity at one priority, to each of that
// identity's devices. batch-sender.ts makes the *puts*, the requests that store them in a
// device's mailbox.
//
// The edge gives us the *list* of those devices. If we suspect that our copy is wrong, it is
// *stale*, and we make no puts until we have fetched it again.
//
// The outbox machine drives a sequence in three steps. First it reports a fact, such as the end of
// a put. `review` then derives the outcomes of the messages, and `advance` starts the work that is
// due.
//
// A name that ends in `Through` is the number of the last message that it covers. Names that end in
// `DateMs` are wall-clock times, whereas `nowMs` and `AtMs` are monotonic.

import type { Priority } from '../../core/base/priority-queue.ts'
import { NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { MAIL_TTL_MAX_MS } from '../limits.ts'
import { BatchSender } from './batch-sender.ts'
import { noMailbox, signedOut } from './failures.ts'
import { PendingMessages } from './pending-messages.ts'
import { isSignedOut, RecipientDevices } from './recipient-devices.ts'
import type {
  AckReceived,
  DeviceInput,
  DevicesFetched,
  Failure,
  Listing,
  NewMessage,
  OutboxEffect,
  OutboxMessage,
  OutboxOptions,
  PutEnded,
  SequenceRecord,
} from './types.ts'

/** A message can wait in the recipient's mailbox, and its acknowledgement can then wait in ours. */
const ROUND_TRIP_MAX_MS = 2 * MAIL_TTL_MAX_MS

export interface SequenceContext extends OutboxOptions {
  emit(effect: OutboxEffect): void
  /** Returns false if too many requests are in flight. The sequence is advanced again later. */
  tryToStartRequest(sequence: OutboxSequence): boolean
}

export class OutboxSequence {
  readonly id: string
  readonly to: PeerId
  readonly priority: Priority
  readonly messages: PendingMessages
  readonly devices: RecipientDevices
  readonly #context: SequenceContext
  readonly #sender: BatchSender
  #lastAddedDateMs: number
  #wakeAtMs = NEVER

  constructor(record: SequenceRecord, context: SequenceContext) {
    this.id = record.id
    this.to = record.to
    this.priority = record.priority
    this.messages = new PendingMessages(record.lastNumber, context.emit)
    this.devices = new RecipientDevices(record, this.messages, context)
    this.#context = context
    this.#lastAddedDateMs = record.lastAddedDateMs

    this.#sender = new BatchSender(this.messages, this.devices, {
      sequenceId: record.id,
      to: record.to,
      priority: record.priority,
      toDateMs: (nowMs) => context.toDateMs(nowMs),
      emit: (effect) => context.emit(effect),
      tryToStartRequest: () => context.tryToStartRequest(this),
      save: () => this.#save(),
    })
  }

  get lastAddedDateMs(): number {
    return this.#lastAddedDateMs
  }

  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  /** When an empty sequence can be deleted, because no acknowledgement can arrive any more. */
  get obsoleteDateMs(): number {
    return this.messages.size > 0 ? NEVER : this.#lastAddedDateMs + ROUND_TRIP_MAX_MS
  }

  // ---- messages ---------------------------------------------------------------------------------

  restore(message: OutboxMessage): void {
    this.messages.restore(message)
    this.devices.list.onMessageAdded()

    // While we were not running, the devices may have changed or lost what their mailboxes had.
    if (message.state === 'sent') {
      this.devices.list.markStale()
    }
  }

  /** Gives the message the next number, but none below `numberMin`. */
  add(message: NewMessage, numberMin: number, nowMs: number): void {
    const number = Math.max(this.messages.newestNumber + 1, numberMin)
    this.messages.add({ ...message, number, state: 'queued', hasPlaintext: true, refusedBy: [] })
    this.#lastAddedDateMs = this.#context.toDateMs(nowMs)

    this.devices.onMessageAdded()
    this.#save()
  }

  /** Removes and returns the messages to a user that no device or mailbox has accepted. */
  takeUnsent(userId: string): OutboxMessage[] {
    const unsent = this.messages.queued.filter(
      (message) => message.userId === userId && !this.devices.isInAnyMailbox(message.number),
    )

    for (const message of unsent) {
      this.messages.detach(message)
    }

    return unsent
  }

  /** Fails the queued messages, except those that may already be on their way to a device. */
  failQueued(failure: Failure): void {
    for (const { mailbox } of this.devices.all) {
      mailbox.markRefused({ failure, refusedThrough: this.messages.newestNumber })
    }

    this.#failQueuedIf((message) => this.devices.isUndeliverable(message.number), failure)
  }

  /** Repeats what is in mailboxes but unacknowledged, so that the devices acknowledge it again. */
  resendMailed(): void {
    for (const device of this.devices.all) {
      if (device.mailbox.storedThrough > device.acknowledgedThrough) {
        device.mailbox.forgetStored()
      }
    }

    this.#save()
  }

  // ---- step 1: facts ----------------------------------------------------------------------------

  receive(input: DevicesFetched | PutEnded | AckReceived | DeviceInput, nowMs: number): void {
    switch (input.kind) {
      case 'devicesFetched':
        this.#onDevicesFetched(input.listing, nowMs)
        break
      case 'putEnded':
        this.devices.onPutEnded(input, nowMs)
        break
      case 'ackReceived':
        this.#onAckReceived(input, nowMs)
        break
      default:
        this.devices.onDeviceInput(input)
    }

    this.#save()
  }

  #onDevicesFetched(listing: Listing | undefined, nowMs: number): void {
    if (listing === undefined) {
      this.devices.list.onFetchFailed(nowMs, this.#context.random)
      return
    }

    // A message that was added during the request must not fail because of this answer.
    const lastNumberBeforeFetch = this.devices.onListFetched(listing, nowMs)
    const wasAddedBeforeFetch = ({ number }: OutboxMessage) => number <= lastNumberBeforeFetch

    if (isSignedOut(listing)) {
      // The recipient has signed out everywhere. Only messages that may wait for a login are kept.
      const cannotWait = (message: OutboxMessage) =>
        wasAddedBeforeFetch(message) && !message.keepForNextLogin
      this.#failQueuedIf(cannotWait, signedOut(this.to))
    } else if (this.devices.list.hasNoMailbox) {
      this.#failQueuedIf(wasAddedBeforeFetch, noMailbox(this.to))
    }
  }

  #onAckReceived(ack: AckReceived, nowMs: number): void {
    const confirmation = this.devices.onAckReceived(ack, nowMs)
    if (confirmation !== undefined) {
      this.messages.acknowledge({ ...confirmation, ranges: ack.ranges })
    }
  }

  // ---- step 2: outcomes -------------------------------------------------------------------------

  /** We have seen all acknowledgements that reached our mailbox before `acksCompleteDateMs`. */
  review(nowMs: number, acksCompleteDateMs: number): void {
    const progress = {
      dateMs: this.#context.toDateMs(nowMs),
      onAllDevicesThrough: this.devices.onAllDevicesThrough,
      confirmableThrough: this.devices.ackKeys.confirmableThrough,
      acksCompleteDateMs,
      isRefusedByAll: (message: OutboxMessage) => this.devices.isRefusedByAll(message),
    }
    this.messages.review(progress, (message) => this.#reviewQueued(message))
  }

  /** A message is sent once all working mailboxes have it, and fails if all of them refuse it. */
  #reviewQueued(message: OutboxMessage): void {
    const { all: devices, list } = this.devices
    const isAwaited = devices.some((device) => device.isWorthWaitingFor(message.number))
    if (this.devices.isInAnyMailbox(message.number) && !isAwaited) {
      this.messages.markSent(message)
      return
    }

    // If the message is undeliverable, all mailboxes have refused it. We report the first reason.
    const refusal = devices[0]?.mailbox.refusal
    if (refusal !== undefined && !list.isStale && this.devices.isUndeliverable(message.number)) {
      this.#fail(message, refusal.failure)
    }
  }

  #failQueuedIf(isAffected: (message: OutboxMessage) => boolean, failure: Failure): void {
    for (const message of this.messages.queued.filter(isAffected)) {
      this.#fail(message, failure)
    }
  }

  /** `failed` promises that no device has handled the message, whereas `expired` leaves it open. */
  #fail(message: OutboxMessage, failure: Failure): void {
    if (this.devices.mayHaveReachedRemovedDevice(message.number)) {
      const hint = 'The message may have arrived on a device that has since left.'
      this.messages.giveUp(message, 'expired', { ...failure, hint })
    } else {
      this.messages.giveUp(message, 'failed', failure)
    }
  }

  // ---- step 3: sending --------------------------------------------------------------------------

  /** Starts the transmissions and requests that are due, and works out when to wake next. */
  advance(nowMs: number): void {
    const dateMs = this.#context.toDateMs(nowMs)
    const toMonotonic = (otherDateMs: number) => otherDateMs - (dateMs - nowMs)

    this.#sender.sendToDevices(nowMs, dateMs)

    const fetchAtMs = this.#nextListFetchAtMs(toMonotonic)
    if (fetchAtMs <= nowMs) {
      this.#fetchList()
    }

    // A timer in the past belongs to work that waits for a request to end, and must not wake us.
    const deviceTimers = this.devices.all.flatMap((device) => device.listTimers(toMonotonic))
    const timers = [fetchAtMs, ...deviceTimers].filter((atMs) => atMs > nowMs)
    const deadlineDateMs = Math.min(this.messages.nextReviewDateMs, this.obsoleteDateMs)
    this.#wakeAtMs = Math.min(toMonotonic(deadlineDateMs), ...timers)
  }

  #fetchList(): void {
    if (this.#context.tryToStartRequest(this)) {
      const userId = this.messages.queued.find((message) => message.userId !== undefined)?.userId
      this.devices.list.onFetchStarted(this.messages.newestNumber)
      this.#context.emit({ kind: 'fetchDevices', sequenceId: this.id, to: this.to, userId })
    }
  }

  #nextListFetchAtMs(toMonotonic: (dateMs: number) => number): number {
    if (!this.messages.hasContentToSend) {
      return NEVER
    }

    const refreshAtMs = toMonotonic(this.#listRefreshDateMs())
    return this.devices.list.nextFetchAtMs(refreshAtMs)
  }

  /** Returns when to fetch the list again, even if nothing suggests that it is wrong. */
  #listRefreshDateMs(): number {
    const { all: devices, list } = this.devices

    // A put in flight checks our list too, because the edge refuses it if the list is outdated.
    if (devices.some(({ mailbox }) => mailbox.putInFlight !== undefined)) {
      return NEVER
    }

    const { newestNumber } = this.messages
    return list.refreshDateMs({
      number: newestNumber,
      addedDateMs: this.#lastAddedDateMs,
      isAcknowledged: devices.some((device) => device.acknowledgedThrough >= newestNumber),
    })
  }

  #save(): void {
    const record: SequenceRecord = {
      ...this.devices.list.record,
      id: this.id,
      to: this.to,
      priority: this.priority,
      lastNumber: this.messages.newestNumber,
      lastAddedDateMs: this.#lastAddedDateMs,
      keys: this.devices.ackKeys.all,
      devices: this.devices.all.map((device) => device.toRecord()),
    }

    this.#context.emit({ kind: 'saveSequence', record })
  }
}

/** Returns the record of a sequence that has no message yet, and knows no device. */
export function newSequenceRecord(id: string, { to, priority }: NewMessage): SequenceRecord {
  return {
    id,
    to,
    priority,
    lastNumber: 0,
    lastAddedDateMs: 0,
    listVersion: undefined,
    listedDateMs: 0,
    listedThrough: 0,
    keys: [],
    devices: [],
  }
}
