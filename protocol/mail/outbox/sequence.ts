// Delivers one sequence to each of the recipient's devices, in batches of one put each. We make no
// puts while our list of those devices is stale.
//
// The outbox machine drives a sequence in three steps. First it reports a fact, such as the end of
// a put. `review` then derives the outcomes of the messages, and `advance` starts the work that is
// due.

import type { Priority } from '../../core/base/containers/priority-queue.ts'
import { KIB, NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Predecessor } from '../envelope-content.ts'
import { MAIL_BATCH_ENVELOPES_MAX, MAIL_PREDECESSORS_MAX, MAIL_TTL_MAX_MS } from '../limits.ts'
import type { DeviceProgress } from './device-progress.ts'
import { PendingMessages } from './pending-messages.ts'
import { isSignedOut, RecipientDevices } from './recipient-devices.ts'
import {
  type AckReceived,
  type DeviceInput,
  type DevicesFetched,
  type Failure,
  hasBeenDelivered,
  type Listing,
  type NewMessage,
  noMailbox,
  type OutboxEffect,
  type OutboxMessage,
  type OutboxOptions,
  type PutEnded,
  type SequenceRecord,
  signedOut,
} from './types.ts'

/** A message can wait in the recipient's mailbox, and its acknowledgement can then wait in ours. */
const ROUND_TRIP_MAX_MS = 2 * MAIL_TTL_MAX_MS

/** A batch ends with the message that reaches either limit. */
const PUT_BATCH = { messages: MAIL_BATCH_ENVELOPES_MAX, bytes: 128 * KIB }
/** A mailbox whose last put failed gets a single message, in case it fails again. */
const PROBE_BATCH = { messages: 1, bytes: Infinity }

interface SelectedMessage {
  readonly message: OutboxMessage
  /** The earlier messages that the device still lacks, for which it holds this one back. */
  readonly predecessors: readonly Predecessor[]
}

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
  lastAddedDateMs: number
  wakeAtMs = NEVER

  constructor(record: SequenceRecord, context: SequenceContext) {
    this.id = record.id
    this.to = record.to
    this.priority = record.priority
    this.messages = new PendingMessages(record.lastNumber, context.emit)
    this.devices = new RecipientDevices(record, this.messages, context)
    this.#context = context
    this.lastAddedDateMs = record.lastAddedDateMs
  }

  /** When an empty sequence can be deleted, because no acknowledgement can arrive any more. */
  get obsoleteDateMs(): number {
    return this.messages.size > 0 ? NEVER : this.lastAddedDateMs + ROUND_TRIP_MAX_MS
  }

  // ---- messages ---------------------------------------------------------------------------------

  restore(message: OutboxMessage): void {
    this.messages.restore(message)
    this.devices.requireList()

    // While we were not running, the devices may have changed or lost what their mailboxes had.
    if (message.state === 'sent') {
      this.devices.isListStale = true
    }
  }

  /** Gives the message the next number, but none below `numberMin`. */
  add(message: NewMessage, numberMin: number, nowMs: number): void {
    const number = Math.max(this.messages.newestNumber + 1, numberMin)
    this.messages.add({ ...message, number, state: 'queued', hasPlaintext: true, refusedBy: [] })
    this.lastAddedDateMs = this.#context.toDateMs(nowMs)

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
    for (const device of this.devices.all) {
      device.refusal = { failure, refusedThrough: this.messages.newestNumber }
    }

    this.#failQueuedIf((message) => this.devices.isUndeliverable(message.number), failure)
  }

  /** Repeats what is in mailboxes but unacknowledged, so that the devices acknowledge it again. */
  resendMailed(): void {
    for (const device of this.devices.all) {
      if (device.storedThrough > device.acknowledgedThrough) {
        device.forgetStored()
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
      this.devices.onFetchFailed(nowMs)
      return
    }

    // A message that was added during the request must not fail because of this answer.
    const lastNumberBeforeFetch = this.devices.onListFetched(listing, nowMs)
    const wasAddedBeforeFetch = ({ number }: OutboxMessage) => number <= lastNumberBeforeFetch

    if (isSignedOut(listing)) {
      // The recipient has no device with mail. Only messages that may wait for a login are kept.
      const cannotWait = (message: OutboxMessage) =>
        wasAddedBeforeFetch(message) && !message.keepForNextLogin
      this.#failQueuedIf(cannotWait, signedOut(this.to))
    } else if (this.devices.hasNoMailbox) {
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
      confirmableThrough: this.devices.confirmableThrough,
      acksCompleteDateMs,
      isRefusedByAll: (message: OutboxMessage) => this.devices.isRefusedByAll(message),
    }
    this.messages.review(progress, (message) => this.#reviewQueued(message))
  }

  /** A message is sent once all working mailboxes have it, and fails if all of them refuse it. */
  #reviewQueued(message: OutboxMessage): void {
    const { all: devices, isListStale } = this.devices
    const isAwaited = devices.some((device) => device.isWorthWaitingFor(message.number))
    if (this.devices.isInAnyMailbox(message.number) && !isAwaited) {
      this.messages.markSent(message)
      return
    }

    // If the message is undeliverable, all mailboxes have refused it. We report the first reason.
    const refusal = devices[0]?.refusal
    if (refusal !== undefined && !isListStale && this.devices.isUndeliverable(message.number)) {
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

    for (const device of this.devices.all) {
      device.resendIfDue(dateMs)

      if (device.isReadyForPut(nowMs) && !this.devices.isListStale) {
        this.#put(device, nowMs, dateMs)
      }
    }

    const fetchAtMs = this.#nextListFetchAtMs(toMonotonic)
    if (fetchAtMs <= nowMs) {
      this.#fetchList()
    }

    // A timer in the past belongs to work that waits for a request to end, and must not wake us.
    const deviceTimers = this.devices.all.flatMap((device) => device.listTimers(toMonotonic))
    const timers = [fetchAtMs, ...deviceTimers].filter((atMs) => atMs > nowMs)
    const deadlineDateMs = Math.min(this.messages.nextReviewDateMs, this.obsoleteDateMs)
    this.wakeAtMs = Math.min(toMonotonic(deadlineDateMs), ...timers)
  }

  #put(device: DeviceProgress, nowMs: number, dateMs: number): void {
    const selected = this.#selectBatch(device, dateMs)
    const carriesThrough = selected.at(-1)?.message.number
    if (carriesThrough === undefined) {
      return
    }

    const isPermitted = !device.needsPermit || this.devices.tryTakePermit(device, nowMs)
    if (!isPermitted || !this.#context.tryToStartRequest(this)) {
      return
    }

    device.onPutStarted({ carriesThrough, newestAtStart: this.messages.newestNumber })

    const oldestNumber = this.messages.oldest?.number ?? 0
    const ackKey = this.devices.issueAckKey(device.id, { carriesThrough, oldestNumber })
    this.#save()

    const { id: sequenceId, to, priority } = this
    const headers = selected.map(({ message: { id, number, expiresAtMs }, predecessors }) => {
      return { id, sequenceId, priority, number, oldestNumber, expiresAtMs, predecessors, ackKey }
    })

    const { listVersion } = this.devices.list
    const batch = { to, device: device.id, sequenceId, listVersion, headers }
    this.#context.emit({ kind: 'put', batch })
  }

  #selectBatch(device: DeviceProgress, dateMs: number): SelectedMessage[] {
    const { reachedThrough } = device
    const limits = device.hasLastPutFailed ? PROBE_BATCH : PUT_BATCH
    const selected: SelectedMessage[] = []
    const predecessors: Predecessor[] = []
    let bytes = 0

    for (const message of this.messages) {
      if (!this.#shouldReach(device, message, dateMs)) {
        continue
      }

      if (message.number > reachedThrough) {
        selected.push({ message, predecessors: [...predecessors] })
        bytes += message.bytes
      }

      if (selected.length >= limits.messages || bytes >= limits.bytes) {
        break
      }

      addPredecessor(predecessors, { number: message.number, expiresAtMs: message.expiresAtMs })
    }

    return selected
  }

  #shouldReach(device: DeviceProgress, message: OutboxMessage, dateMs: number): boolean {
    const isAcknowledged = message.number <= device.acknowledgedThrough
    const hasExpired = message.expiresAtMs <= dateMs

    // The plaintext is erased once the message has expired, or all known devices have it.
    if (isAcknowledged || hasExpired || !message.hasPlaintext) {
      return false
    }

    if (!this.devices.isNextLoginPlaceholder(device)) {
      return true
    }

    // Mail for the next login is encrypted to a long-term key, which is weaker. So the sender must
    // have opted in, and we must have checked since then that there really is no device.
    const wasCheckedSince = message.number <= this.devices.list.listedThrough

    // A message that reached a device before the user signed out is not repeated at the next login.
    return message.keepForNextLogin && wasCheckedSince && !hasBeenDelivered(message)
  }

  #fetchList(): void {
    if (this.#context.tryToStartRequest(this)) {
      const userId = this.messages.queued.find((message) => message.userId !== undefined)?.userId
      this.devices.onFetchStarted()
      this.#context.emit({ kind: 'fetchDevices', sequenceId: this.id, to: this.to, userId })
    }
  }

  #nextListFetchAtMs(toMonotonic: (dateMs: number) => number): number {
    if (!this.messages.hasContentToSend) {
      return NEVER
    }

    const refreshAtMs = toMonotonic(this.#listRefreshDateMs())
    return this.devices.nextFetchAtMs(refreshAtMs)
  }

  /** Returns when to fetch the list again, even if nothing suggests that it is wrong. */
  #listRefreshDateMs(): number {
    const devices = this.devices.all

    // A put in flight checks our list too, because the edge refuses it if the list is outdated.
    if (devices.some(({ putInFlight }) => putInFlight !== undefined)) {
      return NEVER
    }

    const { newestNumber } = this.messages
    return this.devices.refreshDateMs({
      number: newestNumber,
      addedDateMs: this.lastAddedDateMs,
      isAcknowledged: devices.some((device) => device.acknowledgedThrough >= newestNumber),
    })
  }

  #save(): void {
    const record: SequenceRecord = {
      ...this.devices.list,
      id: this.id,
      to: this.to,
      priority: this.priority,
      lastNumber: this.messages.newestNumber,
      lastAddedDateMs: this.lastAddedDateMs,
      keys: this.devices.ackKeys,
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

/**
 * Waiting for a message implies waiting for all earlier ones, so an earlier one stays in the list
 * only if it expires later. With equal lifetimes, the list therefore has a single entry.
 *
 * For example, if messages 1, 2 and 3 expire at 9:00, 7:00 and 8:00, the list becomes [1, 3].
 */
function addPredecessor(predecessors: Predecessor[], added: Predecessor): void {
  const lastToKeep = predecessors.findLastIndex((other) => other.expiresAtMs > added.expiresAtMs)
  predecessors.splice(lastToKeep + 1)

  // If the list is full, its last entry is merged with the new one, keeping the later expiry and
  // the higher number. The receiver may then wait longer than necessary, but never breaks the
  // order.
  const merged = predecessors.length === MAIL_PREDECESSORS_MAX ? predecessors.pop() : undefined
  predecessors.push(merged === undefined ? added : { ...merged, number: added.number })
}
