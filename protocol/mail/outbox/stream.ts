// One stream of the outbox: the numbered messages to one identity at one priority.
//
// The outbox machine (machine.ts) drives it in three steps. `receive` records facts, such as how
// far a device has got. `review` then derives each message's outcome from those facts, and
// `advance` starts whatever work is due.
//
// The recipient may have several devices, which the edge lists. Each device gets the messages over
// a *link* (a live connection) if it has one, and otherwise by a *put* into its mailbox. A field
// that ends in `Through` is a message number, and covers all messages up to that one. `nowMs` is
// the machine's own time, and `dateMs` the date by the edge's clock.
//
// A message is `queued`, then `sent` once it is in the mailboxes, and `delivered` once a device has
// acknowledged it. It is `finished` once it has had its last receipt, such as `handled`.
// Acknowledgements come over a link, or wait in our own mailbox until we *catch up* by reading it.

import { type Rate, take } from '../../core/base/token-bucket.ts'
import { HOUR_MS, KIB, NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { type Fate, findFate, lastNumber } from '../acknowledgement.ts'
import type { Heading, Path } from '../envelope-content.ts'
import { MAIL_DEVICES_MAX, MAIL_ENVELOPE_CLASSES, MAIL_TTL_MAX_MS, MAIL_TTL_MS } from '../limits.ts'
import { findOrAddAckKey, lastTransmitted, retireAckKeys } from './ack-keys.ts'
import { DeviceProgress } from './device.ts'
import { EXPIRED, noMailbox, signedOut } from './failures.ts'
import { ListLookups, nextRefreshDateMs } from './list-lookups.ts'
import {
  LINK_WINDOW,
  PROBE_WINDOW,
  PUT_WINDOW,
  type SelectedMessage,
  selectMessages,
} from './selection.ts'
import {
  type Batch,
  type DeviceInput,
  type Failure,
  hasPlaintext,
  isConfirmed,
  type Listing,
  type NewMessage,
  NO_LIST_VERSION,
  nextLoginDevice,
  type OutboxEffect,
  type OutboxMessage,
  type OutboxOptions,
  type StreamInput,
  type StreamRecord,
} from './types.ts'

/** How long after its expiry a delivered message can still be reported as handled. */
const HANDLED_WAIT_MS = MAIL_TTL_MS

/**
 * Limits how often we *start over*, which means putting all unacknowledged messages into a mailbox
 * again. A recipient can cause that at will, by claiming a gap, a broken session or a new device,
 * and the sender pays for the storage. All devices share this limit. A backlog below
 * `SMALL_BACKLOG_BYTES` counts in proportion to its size.
 */
const START_OVER_RATE: Rate = { burst: 2 * MAIL_DEVICES_MAX, perSecond: 1_000 / (6 * HOUR_MS) }
const SMALL_BACKLOG_BYTES = 64 * KIB

/**
 * A device announces itself on a link with a *greeting*, which makes us resend its unacknowledged
 * messages. This limits how often it can repeat that on an existing link.
 */
const GREETING_RATE: Rate = { burst: 4 * MAIL_DEVICES_MAX, perSecond: 0.1 }

const AT_ONCE = Number.NEGATIVE_INFINITY

export interface StreamContext extends OutboxOptions {
  emit(effect: OutboxEffect): void
  /** Returns false if too many requests are in flight. The stream is advanced again later. */
  startRequest(stream: OutboxStream): boolean
}

export class OutboxStream {
  /** The stored part of the stream. `#save` adds the progress of each device. */
  readonly record: Omit<StreamRecord, 'devices'>
  /** Keyed by id, in the order of their numbers. */
  readonly messages = new Map<string, OutboxMessage>()
  /** The total size of the plaintexts that are still needed. */
  bytes = 0
  wakeAtMs = NEVER
  /** True if a message is due to expire, but its acknowledgement may be waiting in our mailbox. */
  needsCatchUp = false
  readonly #context: StreamContext
  readonly #devices = new Map<PeerId, DeviceProgress>()
  /** Our requests for the device list. Setting `isStale` holds puts back until a new answer. */
  readonly #lookups = new ListLookups()
  /** The date on which the next message expires, or stops waiting for its `handled` receipt. */
  #nextDeadlineMs = NEVER
  /** The last message that any device has acknowledged. */
  #confirmedThrough = 0
  /** The token buckets for `START_OVER_RATE` and `GREETING_RATE`, which start full. */
  readonly #paidUntilMs = { startOvers: -Infinity, greetings: -Infinity }

  constructor({ devices, ...record }: StreamRecord, context: StreamContext) {
    this.record = record
    this.#context = context

    for (const cursor of devices) {
      // Whatever was in flight before the restart may have arrived.
      const device = new DeviceProgress({ ...cursor })
      device.unansweredThrough = lastTransmitted(this.record)
      this.#devices.set(cursor.id, device)
    }
  }

  /** When an empty stream can be deleted, because no acknowledgement can arrive any more. */
  get obsoleteAtMs(): number {
    return this.messages.size > 0 ? NEVER : this.record.usedAtMs + 2 * MAIL_TTL_MAX_MS
  }

  get #hasListVersion(): boolean {
    return this.record.listVersion !== NO_LIST_VERSION
  }

  restore(message: OutboxMessage): void {
    this.#insert(message)
    this.record.lastNumber = Math.max(this.record.lastNumber, message.number)

    // While we were not running, the devices may have changed or lost what their mailboxes had.
    if (message.state === 'sent' || !this.#hasListVersion) {
      this.#lookups.isStale = true
    }
  }

  add(added: NewMessage, number: number, nowMs: number): void {
    const message: OutboxMessage = { ...added, number, state: 'queued' }
    this.#insert(message)
    this.record.lastNumber = number
    this.record.usedAtMs = this.#context.dateMs(nowMs)

    const needsFirstList = !this.#hasListVersion && !this.#lookups.isInFlight
    if (needsFirstList) {
      this.#lookups.isStale = true
    }

    for (const device of this.#devices.values()) {
      device.retryIfRefused()
    }

    this.#context.emit({ kind: 'saveMessage', message })
    this.#save()
  }

  /** Removes and returns the messages to a user that no device or mailbox has accepted. */
  takeUnsent(userId: string): OutboxMessage[] {
    const unsent = [...this.messages.values()].filter(
      (message) =>
        message.userId === userId && message.state === 'queued' && !this.#isInAnyMailbox(message),
    )
    for (const message of unsent) {
      this.messages.delete(message.id)
      this.bytes -= message.bytes
    }

    return unsent
  }

  delete(message: OutboxMessage): void {
    this.#erasePlaintext(message)
    this.messages.delete(message.id)
    this.#context.emit({ kind: 'deleteMessage', id: message.id })
  }

  /** Fails the queued messages, except those that may already be on their way to a device. */
  deny(failure: Failure): void {
    for (const device of this.#devices.values()) {
      device.refusal = { failure, through: this.record.lastNumber }
    }

    this.#failQueued(failure, (message) => this.#isRefusedByAll(message))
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
    this.#lookups.retryNow()

    for (const device of this.#devices.values()) {
      device.retryAtMs = 0
    }
  }

  receive(input: StreamInput | DeviceInput, nowMs: number): void {
    if (input.kind === 'listed') {
      this.#applyListing(input.listing, nowMs)
    } else if (input.kind === 'putEnded') {
      this.#endPut(input, nowMs)
    } else if (input.kind === 'acknowledged') {
      this.#applyAcknowledgement(input, nowMs)
    } else {
      this.#applyDeviceInput(input, nowMs)
    }

    this.#save()
  }

  /**
   * Reports outcomes, and releases what is no longer needed. `caughtUpAtMs` is the date on which we
   * last read all acknowledgements in our own mailbox.
   */
  review(nowMs: number, caughtUpAtMs: number): void {
    const dateMs = this.#context.dateMs(nowMs)
    const acknowledged = [...this.#devices.values()].map(({ cursor }) => cursor.acknowledged)

    // Every device has the messages up to `completeThrough`. Those added after we last checked the
    // device list never count, because the recipient may have a device that we have not heard of.
    const completeThrough = Math.min(this.record.listedThrough, ...acknowledged)
    const transmittedThrough = lastTransmitted(this.record)

    this.#nextDeadlineMs = NEVER
    this.#confirmedThrough = Math.max(0, ...acknowledged)
    this.needsCatchUp = false

    for (const message of this.messages.values()) {
      // The plaintext is needed until all devices have the message, or until it expires.
      const isComplete = isConfirmed(message) && message.number <= completeThrough
      const isNeeded = !isComplete && dateMs < message.expiresAtMs
      if (!isNeeded && message.state === 'finished') {
        this.delete(message)
        continue
      }

      if (!isNeeded && hasPlaintext(message)) {
        this.#erasePlaintext(message)
        this.#context.emit({ kind: 'saveMessage', message })
      }

      // A delivered message stays for a while without its plaintext, to get its `handled` receipt.
      const awaitsHandling = message.state === 'delivered' && !isNeeded
      const deadlineMs = message.expiresAtMs + (awaitsHandling ? HANDLED_WAIT_MS : 0)
      if (dateMs < deadlineMs) {
        this.#nextDeadlineMs = Math.min(this.#nextDeadlineMs, deadlineMs)
        this.#reviewQueued(message)
      } else if (caughtUpAtMs < deadlineMs && message.number <= transmittedThrough) {
        // The message was sent and its deadline has passed, but we have not read our mailbox since.
        this.needsCatchUp = true
      } else if (awaitsHandling) {
        // It was delivered, so the lack of a `handled` receipt is not a failure.
        this.delete(message)
      } else {
        this.#giveUp(message, 'expired', EXPIRED)
      }
    }
  }

  /** Starts the transmissions and lookups that are due, and works out when to wake next. */
  advance(nowMs: number): void {
    const dateMs = this.#context.dateMs(nowMs)
    // Subtracting this offset converts a date to the machine's own time.
    const offsetMs = dateMs - nowMs
    const devices = [...this.#devices.values()]

    for (const device of devices) {
      // The mailbox has dropped an envelope before its message expired, so we put it again.
      const isRepeatDue = (device.cursor.repeatAtMs ?? NEVER) <= dateMs
      if (isRepeatDue) {
        device.rewind()
      }

      device.checkStall(nowMs)

      const isReadyForPut = device.put === undefined && device.retryAtMs <= nowMs
      if (device.link === 'working') {
        this.#sendByLink(device, nowMs)
      } else if (isReadyForPut && !this.#lookups.isStale) {
        this.#put(device, nowMs)
      }
    }

    const listAtMs = Math.max(this.#lookups.retryAtMs, this.#nextListDateMs() - offsetMs)
    if (listAtMs <= nowMs && this.#context.startRequest(this)) {
      this.#requestList()
    }

    const deviceTimers = devices.flatMap(({ stallAtMs, retryAtMs, cursor }) => [
      stallAtMs,
      retryAtMs,
      (cursor.repeatAtMs ?? NEVER) - offsetMs,
    ])

    // A timer in the past belongs to work that waits for a request to end, and must not wake us.
    const timers = [listAtMs, ...deviceTimers]
    const deadlineMs = Math.min(this.#nextDeadlineMs, this.obsoleteAtMs) - offsetMs
    this.wakeAtMs = Math.min(deadlineMs, ...timers.filter((atMs) => atMs > nowMs))
  }

  // ---- devices ----------------------------------------------------------------------------------
  // Keeps the set of devices in line with the edge's list and with the links that we have.

  #requestList(): void {
    const { id, to, lastNumber } = this.record
    const queued = [...this.messages.values()].filter(({ state }) => state === 'queued')

    this.#lookups.begin(lastNumber)
    this.#context.emit({ kind: 'list', stream: id, to, userId: findUserId(queued) })
  }

  /** Returns the date at which the recipient's devices should be looked up again. */
  #nextListDateMs(): number {
    const hasNothingToSend = this.bytes === 0
    if (hasNothingToSend || this.#lookups.isInFlight) {
      return NEVER
    }

    if (this.#lookups.isStale) {
      return AT_ONCE
    }

    // A put in flight makes a lookup unnecessary, because the edge refuses it if our list is
    // outdated.
    if ([...this.#devices.values()].some((device) => device.put !== undefined)) {
      return NEVER
    }

    return nextRefreshDateMs(this.record, this.#confirmedThrough)
  }

  /** Applies the answer to a lookup. Without any device, the messages wait for one or fail. */
  #applyListing(listing: Listing | undefined, nowMs: number): void {
    const through = this.#lookups.end()
    if (listing === undefined) {
      this.#lookups.backOff(nowMs, this.#context.random)
      return
    }

    const isEmpty = listing.devices.length === 0
    const isSignedOut = isEmpty && listing.hadDevices

    // A user who has signed out everywhere gets a stand-in for the device of their next login.
    const devices = isSignedOut ? [nextLoginDevice(this.record.to)] : listing.devices
    this.#setDevices(devices, listing.hadDevices)
    this.#confirmList(through, nowMs)

    this.record.listVersion = isEmpty ? NO_LIST_VERSION : listing.version

    // An empty list says nothing about the messages that were added after the lookup began.
    this.#lookups.isStale = isEmpty && through < this.record.lastNumber
    this.#lookups.countAnswer({ hasDevices: this.#devices.size > 0 })

    if (isSignedOut) {
      this.#failQueued(
        signedOut(this.record.to),
        (message) => message.number <= through && !message.keepForNextLogin,
      )
    } else if (this.#lookups.hasGivenUp) {
      this.#failQueued(noMailbox(this.record.to), (message) => message.number <= through)
    } else if (this.#devices.size === 0) {
      this.#lookups.pollForNewMailbox(nowMs)
    }
  }

  /** Records that the device list was current when the messages up to `through` existed. */
  #confirmList(through: number, nowMs: number): void {
    this.record.listedThrough = Math.max(this.record.listedThrough, through)
    this.record.listedAtMs = this.#context.dateMs(nowMs)
  }

  #setDevices(listed: readonly PeerId[], hadDevices: boolean): void {
    for (const [id, device] of this.#devices) {
      // A new identity's first device can have a link before the edge lists it.
      const mayLackMailbox = device.link !== 'none' && !hadDevices
      if (!listed.includes(id) && !mayLackMailbox) {
        // The removed device may have been stolen, and must not acknowledge any new messages.
        retireAckKeys(this.record, this.#devices)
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
    const unconfirmed = [...this.messages.values()].find((message) => !isConfirmed(message))
    const confirmedThrough = unconfirmed === undefined ? Infinity : unconfirmed.number - 1
    const acknowledged = Math.min(this.record.listedThrough, confirmedThrough)
    const device = new DeviceProgress({ id, acknowledged, stored: 0, repeatAtMs: undefined })
    this.#devices.set(id, device)

    return device
  }

  #applyDeviceInput(input: DeviceInput, nowMs: number): void {
    const { kind } = input
    const device = this.#devices.get(input.device)

    if (kind === 'linked' && !this.#tryToAcceptGreeting(device, nowMs)) {
      return
    }

    if (device === undefined) {
      this.#applyUnknownDeviceInput(input)
    } else if (kind === 'linked') {
      device.resetLink('working')
    } else if (kind === 'unlinked') {
      device.resetLink('none')
    } else if (kind === 'linkFailed' && device.link !== 'none') {
      device.resetLink('stalled')
    } else if (kind === 'envelopesLost') {
      device.rewind()
    }
  }

  #applyUnknownDeviceInput({ kind, device }: DeviceInput): void {
    // A device that we do not know has contacted us, so our list may be out of date.
    this.#lookups.isStale ||= kind === 'linked' || kind === 'seen'

    // The link must work even if the edge cannot confirm the device right now.
    if (kind === 'linked' && this.#devices.size < 2 * MAIL_DEVICES_MAX) {
      this.#addDevice(device).resetLink('working')
    }
  }

  /** Returns false if the device greets too often. It then gets what it missed by its mailbox. */
  #tryToAcceptGreeting(device: DeviceProgress | undefined, nowMs: number): boolean {
    const isFirstGreeting = device?.link === 'none'
    const hasNothingToResend = this.bytes === 0
    if (isFirstGreeting || hasNothingToResend) {
      return true
    }

    const result = take(this.#paidUntilMs.greetings, GREETING_RATE, 1, nowMs)
    if (result.ok) {
      this.#paidUntilMs.greetings = result.paidUntilMs
    }

    return result.ok
  }

  // ---- transmitting -----------------------------------------------------------------------------

  #sendByLink(device: DeviceProgress, nowMs: number): void {
    const dateMs = this.#context.dateMs(nowMs)
    const { cursor } = device
    const request = { cursor, start: cursor.acknowledged, window: LINK_WINDOW, dateMs }
    const inWindow = selectMessages(this.messages.values(), this.record, request)

    // The window begins after the last acknowledged message, so part of it may be on its way.
    const unsent = inWindow.filter(({ message }) => message.number > device.sentByLinkThrough)
    const last = unsent.at(-1)
    if (last !== undefined) {
      device.recordLinkSend(last.message.number, nowMs)
      this.#context.emit({ kind: 'sendByLink', batch: this.#prepareBatch(device, unsent) })
    }
  }

  #put(device: DeviceProgress, nowMs: number): void {
    // After a failure, we try the mailbox with a single message.
    const window = device.failures > 0 ? PROBE_WINDOW : PUT_WINDOW
    const dateMs = this.#context.dateMs(nowMs)
    const request = { cursor: device.cursor, start: device.reachedThrough, window, dateMs }
    const selected = selectMessages(this.messages.values(), this.record, request)

    const through = selected.at(-1)?.message.number
    if (through === undefined) {
      return
    }

    if (device.mustStartOver && !this.#tryToStartOver(device, nowMs)) {
      return
    }

    if (this.#context.startRequest(this)) {
      device.put = { through, newest: this.record.lastNumber, isObsolete: false }
      this.#context.emit({ kind: 'put', batch: this.#prepareBatch(device, selected) })
    }
  }

  /** Returns false, and makes the device wait, if we have started over too often. */
  #tryToStartOver(device: DeviceProgress, nowMs: number): boolean {
    let backlogBytes = 0
    for (const { number, bytes } of this.messages.values()) {
      if (number > device.cursor.acknowledged && bytes > 0) {
        // Even a tiny message is padded to the smallest size of envelope.
        backlogBytes += Math.max(bytes, MAIL_ENVELOPE_CLASSES[0])
      }
    }

    const cost = Math.min(1, backlogBytes / SMALL_BACKLOG_BYTES)
    const result = take(this.#paidUntilMs.startOvers, START_OVER_RATE, cost, nowMs)
    if (result.ok) {
      this.#paidUntilMs.startOvers = result.paidUntilMs
      device.mustStartOver = false
    } else {
      device.retryAtMs = nowMs + result.retryAfterMs
    }

    return result.ok
  }

  #prepareBatch({ cursor }: DeviceProgress, selected: readonly SelectedMessage[]): Batch {
    const { to, priority, listVersion } = this.record
    const stream = this.record.id
    const oldest = this.messages.values().next().value?.number ?? 0

    // The messages carry a secret key, with which the device authenticates its acknowledgements.
    const ackKey = findOrAddAckKey(this.record, cursor.id, oldest, this.#context)
    const common = { stream, priority, oldest, ackKey: ackKey.key }

    const headings: Heading[] = []
    for (const { message, after } of selected) {
      const { id, number, expiresAtMs } = message
      headings.push({ ...common, id, number, expiresAtMs, after })
      ackKey.through = Math.max(ackKey.through, number)
    }

    this.#save()

    const userId = findUserId(selected.map(({ message }) => message))
    return { to, device: cursor.id, stream, listVersion, userId, headings }
  }

  #endPut(input: Extract<StreamInput, { kind: 'putEnded' }>, nowMs: number): void {
    const { outcome } = input
    const device = this.#devices.get(input.device)
    if (device?.put === undefined) {
      return
    }

    // The edge stores a put only if it names the current version of the device list.
    if (outcome.kind === 'stored' && this.#hasListVersion) {
      this.#confirmList(device.put.newest, nowMs)
    }

    // Unless the refusal was for lack of space, the device may have been replaced by another, so we
    // look up the list again.
    const mayBeGone =
      outcome.kind === 'refused' && !['quota', 'mailbox-full'].includes(outcome.failure.code)
    this.#lookups.isStale ||= mayBeGone || outcome.kind === 'devicesChanged'
    device.endPut(outcome, this.record.lastNumber, nowMs, this.#context.random)
  }

  // ---- outcomes ---------------------------------------------------------------------------------
  // Turns acknowledgements and the answers of mailboxes into receipts for the application.

  #applyAcknowledgement(
    input: Extract<StreamInput, { kind: 'acknowledged' }>,
    nowMs: number,
  ): void {
    // Each of the `runs` is a range of messages that had the same fate at the device.
    const { ackKey, runs, hasGap, via } = input
    const key = this.record.keys.find((candidate) => candidate.key === ackKey)
    if (key === undefined) {
      return
    }

    // A key can only confirm the messages that were sent with it.
    const through = Math.min(lastNumber(runs), key.through)
    const device = this.#devices.get(key.device)
    device?.acknowledge(through, via, nowMs)

    if (hasGap) {
      device?.handleGap(device.cursor.acknowledged, nowMs)
    }

    for (const message of this.messages.values()) {
      if (message.number > through) {
        break
      }

      if (message.state === 'finished') {
        continue
      }

      const fate = findFate(runs, message.number)

      // `skipped` confirms nothing: the device only no longer waits for the message. A fate that
      // equals the message's state has already been reported.
      const isUnreported = fate !== 'skipped' && fate !== message.state
      if (isUnreported) {
        this.#reportFate(message, fate, via)
      }
    }
  }

  /** One acknowledgement can move a message through several states, and each is reported. */
  #reportFate(message: OutboxMessage, fate: Fate | undefined, via: Path): void {
    if (message.state === 'queued') {
      this.#context.emit({ kind: 'sent', id: message.id, via })
    }

    if (message.state !== 'delivered' && fate !== 'refused') {
      this.#context.emit({ kind: 'receipt', message, state: 'delivered' })
    }

    if (fate !== 'delivered') {
      this.#context.emit({
        kind: 'receipt',
        message,
        state: fate === 'handled' ? 'handled' : 'failed',
      })
    }

    message.state = fate === 'delivered' ? 'delivered' : 'finished'
    this.#context.emit({ kind: 'saveMessage', message })
  }

  /** A message is sent once all working mailboxes have it, and fails if all of them refuse it. */
  #reviewQueued(message: OutboxMessage): void {
    if (message.state !== 'queued') {
      return
    }

    const devices = [...this.#devices.values()]
    const failure = devices[0]?.refusal?.failure
    const isAwaited = (device: DeviceProgress) =>
      device.reachedThrough < message.number && !device.isFailing
    if (this.#isInAnyMailbox(message) && !devices.some(isAwaited)) {
      message.state = 'sent'
      this.#context.emit({ kind: 'saveMessage', message })
      this.#context.emit({ kind: 'sent', id: message.id, via: 'mailbox' })
    } else if (failure !== undefined && !this.#lookups.isStale && this.#isRefusedByAll(message)) {
      this.#giveUp(message, 'failed', failure)
    }
  }

  #isInAnyMailbox({ number }: OutboxMessage): boolean {
    return [...this.#devices.values()].some(({ cursor }) => cursor.stored >= number)
  }

  #isRefusedByAll({ number }: OutboxMessage): boolean {
    return [...this.#devices.values()].every((device) => device.refuses(number))
  }

  #failQueued(failure: Failure, isAffected: (message: OutboxMessage) => boolean): void {
    for (const message of this.messages.values()) {
      if (message.state === 'queued' && isAffected(message)) {
        this.#giveUp(message, 'failed', failure)
      }
    }
  }

  #giveUp(message: OutboxMessage, state: 'failed' | 'expired', failure: Failure): void {
    this.#context.emit({ kind: 'receipt', message, state, failure })
    this.delete(message)
  }

  // ---- storage ----------------------------------------------------------------------------------

  #insert(message: OutboxMessage): void {
    this.messages.set(message.id, message)
    this.bytes += message.bytes
    this.#nextDeadlineMs = Math.min(this.#nextDeadlineMs, message.expiresAtMs)
  }

  #erasePlaintext(message: OutboxMessage): void {
    this.bytes -= message.bytes
    message.bytes = 0
    this.#context.emit({ kind: 'erasePlaintext', id: message.id })
  }

  #save(): void {
    const devices = [...this.#devices.values()].map(({ cursor }) => cursor)
    this.#context.emit({ kind: 'saveStream', record: { ...this.record, devices } })
  }
}

function findUserId(messages: readonly OutboxMessage[]): string | undefined {
  return messages.find(({ userId }) => userId !== undefined)?.userId
}
