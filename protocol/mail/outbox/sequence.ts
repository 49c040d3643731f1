// Delivers one *sequence*, the numbered messages to one identity at one priority, to each of that
// identity's devices. A device gets them over a *link* (a live connection) if it has one, and
// otherwise by a *put*, a request that stores them in its mailbox.
//
// The outbox machine drives a sequence in three steps. First it reports a fact, such as the end of
// a put. `review` then derives the outcomes of the messages, and `advance` starts the work that is
// due. `nowMs` is the machine's own time, and `dateMs` the date by the edge's clock.

import { NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { lastNumber } from '../acknowledgement.ts'
import { MAIL_DEVICES_MAX, MAIL_TTL_MAX_MS } from '../limits.ts'
import { AckKeys } from './ack-keys.ts'
import { DeviceListStatus } from './device-list.ts'
import { DeviceProgress } from './device-progress.ts'
import { noMailbox, signedOut } from './failures.ts'
import { PendingMessages } from './pending-messages.ts'
import { ResendLimits } from './resend-limits.ts'
import {
  type BatchLimits,
  LINK_BATCH,
  PROBE_BATCH,
  PUT_BATCH,
  type SelectedMessage,
  selectMessages,
} from './selection.ts'
import {
  type AckReceived,
  type Batch,
  type DeviceInput,
  type DevicesFetched,
  type Failure,
  isConfirmed,
  type Listing,
  type NewMessage,
  type OutboxEffect,
  type OutboxMessage,
  type OutboxOptions,
  type PutEnded,
  type SequenceRecord,
} from './types.ts'

export interface SequenceContext extends OutboxOptions {
  emit(effect: OutboxEffect): void
  /** Returns false if too many requests are in flight. The sequence is advanced again later. */
  tryToStartRequest(sequence: OutboxSequence): boolean
}

export class OutboxSequence {
  readonly id: string
  readonly to: PeerId
  readonly priority: SequenceRecord['priority']
  readonly messages: PendingMessages
  readonly ackKeys: AckKeys
  readonly #context: SequenceContext
  readonly #devices = new Map<PeerId, DeviceProgress>()
  readonly #deviceList: DeviceListStatus
  readonly #resendLimits = new ResendLimits()
  #lastNumber: number
  #usedAtMs: number
  #wakeAtMs = NEVER

  constructor(record: SequenceRecord, context: SequenceContext) {
    this.id = record.id
    this.to = record.to
    this.priority = record.priority
    this.messages = new PendingMessages(context.emit)
    this.ackKeys = new AckKeys(record.keys, context.newSecret)
    this.#context = context
    this.#deviceList = new DeviceListStatus(record)
    this.#lastNumber = record.lastNumber
    this.#usedAtMs = record.usedAtMs

    // Whatever was in flight before the restart may have arrived.
    const unansweredThrough = this.ackKeys.lastTransmitted
    for (const cursor of record.devices) {
      this.#devices.set(cursor.id, new DeviceProgress({ ...cursor }, { unansweredThrough }))
    }
  }

  /** The date on which the newest message was added. */
  get usedAtMs(): number {
    return this.#usedAtMs
  }

  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  /** When an empty sequence can be deleted, because no acknowledgement can arrive any more. */
  get obsoleteAtMs(): number {
    return this.messages.size > 0 ? NEVER : this.#usedAtMs + 2 * MAIL_TTL_MAX_MS
  }

  get #allDevices(): DeviceProgress[] {
    return [...this.#devices.values()]
  }

  // ---- messages ---------------------------------------------------------------------------------

  restore(message: OutboxMessage): void {
    this.messages.restore(message)
    this.#lastNumber = Math.max(this.#lastNumber, message.number)

    // While we were not running, the devices may have changed or lost what their mailboxes had.
    if (message.state === 'sent' || !this.#deviceList.isKnown) {
      this.#deviceList.markStale()
    }
  }

  /** Gives the message the next number, but none below `numberMin`. */
  add(message: NewMessage, numberMin: number, nowMs: number): void {
    this.#lastNumber = Math.max(this.#lastNumber + 1, numberMin)
    this.#usedAtMs = this.#context.dateMs(nowMs)
    this.messages.add({ ...message, number: this.#lastNumber, state: 'queued', hasPlaintext: true })

    if (!this.#deviceList.isKnown && !this.#deviceList.isFetching) {
      this.#deviceList.markStale()
    }

    for (const device of this.#devices.values()) {
      device.retryIfRefused()
    }

    this.#save()
  }

  /** Removes and returns the messages to a user that no device or mailbox has accepted. */
  takeUnsent(userId: string): OutboxMessage[] {
    const unsent = this.messages.queued.filter(
      (message) => message.userId === userId && !this.#isInAnyMailbox(message),
    )

    for (const message of unsent) {
      this.messages.detach(message)
    }

    return unsent
  }

  /** Fails the queued messages, except those that may already be on their way to a device. */
  failQueued(failure: Failure): void {
    for (const device of this.#devices.values()) {
      device.recordRefusal(failure, this.#lastNumber)
    }

    this.#failQueuedIf((message) => this.#isRefusedByAll(message), failure)
  }

  /** Repeats the unacknowledged messages, which makes the devices acknowledge them again. */
  repeatStored(): void {
    for (const device of this.#devices.values()) {
      if (device.cursor.stored > device.cursor.acknowledged) {
        device.rewind()
      }
    }

    this.#save()
  }

  retryNow(): void {
    this.#deviceList.retryNow()

    for (const device of this.#devices.values()) {
      device.retryNow()
    }
  }

  // ---- answers and events -----------------------------------------------------------------------

  receive(input: DevicesFetched | PutEnded | AckReceived | DeviceInput, nowMs: number): void {
    switch (input.kind) {
      case 'devicesFetched':
        this.#onDevicesFetched(input.listing, nowMs)
        break
      case 'putEnded':
        this.#onPutEnded(input, nowMs)
        break
      case 'ackReceived':
        this.#onAckReceived(input, nowMs)
        break
      case 'linkOpened':
        this.#onLinkOpened(input.device, nowMs)
        break
      default:
        this.#onDeviceEvent(input)
    }

    this.#save()
  }

  #onDevicesFetched(listing: Listing | undefined, nowMs: number): void {
    if (listing === undefined) {
      this.#deviceList.failRequest(nowMs, this.#context.random)
      return
    }

    // Mail to a user who has signed out everywhere can wait for the next login. It is addressed to
    // the identity itself, in place of a device.
    const isSignedOut = listing.devices.length === 0 && listing.hadDevices
    this.#setDevices(isSignedOut ? { ...listing, devices: [this.to] } : listing)

    const dateMs = this.#context.dateMs(nowMs)
    const through = this.#deviceList.completeRequest(listing, this.#lastNumber, dateMs)
    if (this.#devices.size > 0) {
      this.#deviceList.stopPolling()
    } else {
      this.#deviceList.pollForNewMailbox(nowMs)
    }

    if (isSignedOut) {
      const cannotWait = (message: OutboxMessage) =>
        message.number <= through && !message.keepForNextLogin
      this.#failQueuedIf(cannotWait, signedOut(this.to))
    } else if (this.#deviceList.hasGivenUp) {
      this.#failQueuedIf((message) => message.number <= through, noMailbox(this.to))
    }
  }

  #onPutEnded({ device: id, outcome }: PutEnded, nowMs: number): void {
    const device = this.#devices.get(id)
    if (device?.putInFlight === undefined) {
      return
    }

    // The edge stores a put only if it names the current version of the device list.
    if (outcome.kind === 'stored' && this.#deviceList.isKnown) {
      this.#deviceList.confirm(device.putInFlight.newestNumber, this.#context.dateMs(nowMs))
    }

    // Unless the refusal was for lack of space, the device may have been replaced by another.
    const mayBeGone =
      outcome.kind === 'refused' && !['quota', 'mailbox-full'].includes(outcome.failure.code)
    if (mayBeGone || outcome.kind === 'devicesChanged') {
      this.#deviceList.markStale()
    }

    device.endPut(outcome, this.#lastNumber, nowMs, this.#context.random)
  }

  #onAckReceived({ ackKey, ranges, hasGap, via }: AckReceived, nowMs: number): void {
    const key = this.ackKeys.all.find((candidate) => candidate.key === ackKey)
    if (key === undefined) {
      return
    }

    // A key can only confirm the messages that were sent with it.
    const through = Math.min(lastNumber(ranges), key.through)
    const device = this.#devices.get(key.device)
    device?.acknowledge(through, via, nowMs)

    if (hasGap) {
      device?.handleGap(nowMs)
    }

    this.messages.acknowledge(ranges, through, via)
  }

  #onLinkOpened(id: PeerId, nowMs: number): void {
    const device = this.#devices.get(id)

    // A device that opens links too often gets what it has missed through its mailbox.
    const isLimited = device?.link !== 'none' && this.messages.bytes > 0
    if (isLimited && !this.#resendLimits.takeForLink(nowMs).ok) {
      return
    }

    if (device !== undefined) {
      device.resetLink('working')
      return
    }

    // Our list lacks this device. The link must work even if the edge cannot confirm it right now.
    this.#deviceList.markStale()
    if (this.#devices.size < 2 * MAIL_DEVICES_MAX) {
      this.#addDevice(id).resetLink('working')
    }
  }

  #onDeviceEvent({ kind, device: id }: DeviceInput): void {
    const device = this.#devices.get(id)

    if (kind === 'deviceDiscovered' && device === undefined) {
      this.#deviceList.markStale()
    } else if (kind === 'linkClosed') {
      device?.resetLink('none')
    } else if (kind === 'linkFailed' && device?.link !== 'none') {
      device?.resetLink('stalled')
    } else if (kind === 'resendNeeded') {
      device?.rewind()
    }
  }

  #setDevices({ devices: listed, hadDevices }: Listing): void {
    for (const [id, device] of this.#devices) {
      // A new identity's first device can have a link before the edge lists it.
      const mayLackMailbox = device.link !== 'none' && !hadDevices
      if (!listed.includes(id) && !mayLackMailbox) {
        const { listedThrough } = this.#deviceList.record
        for (const affected of this.ackKeys.retireAll(this.#devices, listedThrough)) {
          affected.rewind()
        }

        this.#devices.delete(id)
      }
    }

    for (const id of listed.filter((id) => !this.#devices.has(id))) {
      this.#addDevice(id)
    }
  }

  /**
   * Starts tracking a device. It is sent the messages that no other device has confirmed, and those
   * that were added since we last checked the device list. Earlier ones count as acknowledged.
   */
  #addDevice(id: PeerId): DeviceProgress {
    const unconfirmed = [...this.messages].find((message) => !isConfirmed(message))
    const confirmedThrough = unconfirmed === undefined ? Infinity : unconfirmed.number - 1
    const acknowledged = Math.min(this.#deviceList.record.listedThrough, confirmedThrough)
    const device = new DeviceProgress({ id, acknowledged, stored: 0, repeatAtMs: undefined })
    this.#devices.set(id, device)

    return device
  }

  // ---- outcomes ---------------------------------------------------------------------------------

  /** We have seen all acknowledgements that reached our mailbox before `acksCompleteUntilMs`. */
  review(nowMs: number, acksCompleteUntilMs: number): void {
    const acknowledged = this.#allDevices.map(({ cursor }) => cursor.acknowledged)

    this.messages.review({
      dateMs: this.#context.dateMs(nowMs),
      // A message that is newer than our list may be needed by a device that we have not heard of.
      completeThrough: Math.min(this.#deviceList.record.listedThrough, ...acknowledged),
      transmittedThrough: this.ackKeys.lastTransmitted,
      acksCompleteUntilMs,
      reviewQueued: (message) => this.#reviewQueued(message),
    })
  }

  /** A message is sent once all working mailboxes have it, and fails if all of them refuse it. */
  #reviewQueued(message: OutboxMessage): void {
    const devices = this.#allDevices
    const isAwaited = devices.some((device) => device.isAwaitedFor(message.number))
    if (this.#isInAnyMailbox(message) && !isAwaited) {
      this.messages.markSent(message)
      return
    }

    const refusal = devices[0]?.refusal
    if (refusal !== undefined && !this.#deviceList.isStale && this.#isRefusedByAll(message)) {
      this.messages.fail(message, refusal)
    }
  }

  #isInAnyMailbox({ number }: OutboxMessage): boolean {
    return this.#allDevices.some(({ cursor }) => cursor.stored >= number)
  }

  #isRefusedByAll({ number }: OutboxMessage): boolean {
    return this.#allDevices.every((device) => device.refuses(number))
  }

  #failQueuedIf(isAffected: (message: OutboxMessage) => boolean, failure: Failure): void {
    for (const message of this.messages.queued.filter(isAffected)) {
      this.messages.fail(message, failure)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Starts the transmissions and requests that are due, and works out when to wake next. */
  advance(nowMs: number): void {
    const dateMs = this.#context.dateMs(nowMs)
    const toOwnTime = (date: number) => date - (dateMs - nowMs)

    for (const device of this.#devices.values()) {
      device.checkTimers(nowMs, dateMs)

      if (device.link === 'working') {
        this.#sendByLink(device, nowMs)
      } else if (device.isReadyForPut(nowMs) && !this.#deviceList.isStale) {
        this.#put(device, nowMs)
      }
    }

    const fetchAtMs = this.#nextDeviceFetchAtMs(toOwnTime)
    if (fetchAtMs <= nowMs && this.#context.tryToStartRequest(this)) {
      const userId = findUserId(this.messages.queued)
      this.#deviceList.beginRequest(this.#lastNumber)
      this.#context.emit({ kind: 'fetchDevices', sequenceId: this.id, to: this.to, userId })
    }

    // A timer in the past belongs to work that waits for a request to end, and must not wake us.
    const deviceTimers = this.#allDevices.flatMap((device) => device.listTimers(toOwnTime))
    const timers = [fetchAtMs, ...deviceTimers].filter((atMs) => atMs > nowMs)
    const deadlineMs = toOwnTime(Math.min(this.messages.nextDeadlineMs, this.obsoleteAtMs))
    this.#wakeAtMs = Math.min(deadlineMs, ...timers)
  }

  #nextDeviceFetchAtMs(toOwnTime: (dateMs: number) => number): number {
    const hasNothingToSend = this.messages.bytes === 0
    if (hasNothingToSend || this.#deviceList.isFetching) {
      return NEVER
    }

    if (this.#deviceList.isStale) {
      return this.#deviceList.retryAtMs
    }

    // A put in flight checks our list too, because the edge refuses it if the list is outdated.
    if (this.#allDevices.some((device) => device.putInFlight !== undefined)) {
      return NEVER
    }

    const refreshDateMs = this.#deviceList.refreshDateMs({
      number: this.#lastNumber,
      addedAtMs: this.#usedAtMs,
      isConfirmed: this.#allDevices.some(({ cursor }) => cursor.acknowledged >= this.#lastNumber),
    })
    return Math.max(this.#deviceList.retryAtMs, toOwnTime(refreshDateMs))
  }

  #sendByLink(device: DeviceProgress, nowMs: number): void {
    // The link's limits count from the last acknowledged message, so some may be on their way.
    const selected = this.#select(device, device.cursor.acknowledged, LINK_BATCH, nowMs)
    const unsent = selected.filter(({ message }) => message.number > device.sentByLinkThrough)

    const through = unsent.at(-1)?.message.number
    if (through !== undefined) {
      device.recordLinkSend(through, nowMs)
      this.#context.emit({ kind: 'sendByLink', batch: this.#prepareBatch(device, unsent, through) })
    }
  }

  #put(device: DeviceProgress, nowMs: number): void {
    const limits = device.hasLastPutFailed ? PROBE_BATCH : PUT_BATCH
    const selected = this.#select(device, device.reachedThrough, limits, nowMs)
    const through = selected.at(-1)?.message.number
    if (through === undefined) {
      return
    }

    if (device.mustStartOver) {
      const backlog = [...this.messages].filter(
        ({ number, hasPlaintext }) => hasPlaintext && number > device.cursor.acknowledged,
      )
      const permit = this.#resendLimits.takeForMailbox(backlog, nowMs)
      if (!permit.ok) {
        device.pauseUntil(nowMs + permit.retryAfterMs)
        return
      }

      device.startOver()
    }

    if (this.#context.tryToStartRequest(this)) {
      device.beginPut({ through, newestNumber: this.#lastNumber })
      this.#context.emit({ kind: 'put', batch: this.#prepareBatch(device, selected, through) })
    }
  }

  #select({ cursor }: DeviceProgress, afterNumber: number, limits: BatchLimits, nowMs: number) {
    return selectMessages(this.messages, {
      acknowledgedThrough: cursor.acknowledged,
      listedThrough: this.#deviceList.record.listedThrough,
      isForNextLogin: cursor.id === this.to,
      afterNumber,
      limits,
      dateMs: this.#context.dateMs(nowMs),
    })
  }

  #prepareBatch(
    { cursor }: DeviceProgress,
    selected: readonly SelectedMessage[],
    through: number,
  ): Batch {
    const { id: sequenceId, to, priority } = this
    const oldestNumber = this.messages.oldest?.number ?? 0
    const ackKey = this.ackKeys.issue(cursor.id, { oldestNumber, through })
    this.#save()

    const headers = selected.map(({ message: { id, number, expiresAtMs }, predecessors }) => {
      return { id, sequenceId, priority, number, oldestNumber, expiresAtMs, predecessors, ackKey }
    })
    const userId = findUserId(selected.map(({ message }) => message))
    const { listVersion } = this.#deviceList.record

    return { to, device: cursor.id, sequenceId, listVersion, userId, headers }
  }

  #save(): void {
    const record: SequenceRecord = {
      ...this.#deviceList.record,
      id: this.id,
      to: this.to,
      priority: this.priority,
      lastNumber: this.#lastNumber,
      usedAtMs: this.#usedAtMs,
      keys: this.ackKeys.all,
      devices: this.#allDevices.map(({ cursor }) => cursor),
    }

    this.#context.emit({ kind: 'saveSequence', record })
  }
}

function findUserId(messages: readonly OutboxMessage[]): string | undefined {
  return messages.find(({ userId }) => userId !== undefined)?.userId
}
