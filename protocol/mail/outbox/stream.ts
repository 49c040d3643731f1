// One stream of the outbox: the numbered messages to one identity at one priority.
//
// Inputs only record facts, such as how far a device has got. `review` then derives each message's
// outcome from those facts, and `advance` starts whatever work is due.

import { backoffMs } from '../../core/base/backoff.ts'
import { type Rate, take } from '../../core/base/token-bucket.ts'
import { HOUR_MS, KIB, MIB } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { type Fate, findFate, lastNumber } from '../acknowledgement.ts'
import type { Heading, Predecessor } from '../envelope-content.ts'
import {
  MAIL_BATCH_ENVELOPES_MAX,
  MAIL_DEVICE_CACHE_MS,
  MAIL_DEVICES_MAX,
  MAIL_ENVELOPE_CLASSES,
  MAIL_PREDECESSORS_MAX,
  MAIL_RETRY_BASE_MS,
  MAIL_RETRY_MAX_MS,
  MAIL_TTL_MAX_MS,
  MAIL_TTL_MS,
} from '../limits.ts'
import { DeviceProgress } from './device.ts'
import type {
  AckKey,
  Batch,
  DeviceInput,
  Failure,
  Listing,
  NewMessage,
  OutboxEffect,
  OutboxMessage,
  OutboxOptions,
  Path,
  StreamInput,
  StreamRecord,
} from './types.ts'

/** A new identity opens its mailbox after `connect()`, so we look for it a few times. */
const NEW_MAILBOX_LOOKUPS = 6
const NEW_MAILBOX_POLL_MS = 1_000
/**
 * While mail is unacknowledged, we look for new devices and broken sessions. Each pause is this
 * many times as long as the stream has been quiet, up to the maximum.
 */
const LIST_PAUSE_FACTOR = 30
const LIST_PAUSE_MAX_MS = 6 * HOUR_MS
/** How long after its expiry a delivered message can still be reported as read. */
const READ_WAIT_MS = MAIL_TTL_MS
/** A batch ends with the message that reaches either limit. */
const PUT_WINDOW = { messages: MAIL_BATCH_ENVELOPES_MAX, bytes: 128 * KIB }
const LINK_WINDOW = { messages: 128, bytes: MIB }
/** A mailbox whose last put failed gets a single message, in case it fails again. */
const PROBE_WINDOW = { messages: 1, bytes: Infinity }

/**
 * How often the unacknowledged messages may be put from the start, into any of the mailboxes. The
 * sender pays for that, while the recipient can claim a gap, a broken session or a new device at
 * will. A backlog below `SMALL_BACKLOG_BYTES` counts in proportion to its size.
 */
const START_OVER_RATE: Rate = { burst: 2 * MAIL_DEVICES_MAX, perSecond: 1_000 / (6 * HOUR_MS) }
const SMALL_BACKLOG_BYTES = 64 * KIB

/** How often greetings on existing links may make us send a window of messages again. */
const GREETING_RATE: Rate = { burst: 4 * MAIL_DEVICES_MAX, perSecond: 0.1 }

/** Each incoming acknowledgement is tried with every key, so the oldest beyond this are dropped. */
const ACK_KEYS_MAX = 64

const EXPIRED: Failure = {
  code: 'timeout',
  message: 'the message expired (`ttlMs`) before the peer or its mailbox could be reached',
}

export interface StreamContext extends OutboxOptions {
  emit(effect: OutboxEffect): void
  /** Returns false if too many requests are in flight. The stream is advanced again later. */
  startRequest(stream: OutboxStream): boolean
}

export class OutboxStream {
  readonly record: Omit<StreamRecord, 'devices'>
  /** Keyed by id, in the order of their numbers. */
  readonly messages = new Map<string, OutboxMessage>()
  bytes = 0
  wakeAtMs = Infinity
  /** True if a message is due to expire, but its acknowledgement may be waiting in our mailbox. */
  needsCatchUp = false
  readonly #context: StreamContext
  readonly #devices = new Map<PeerId, DeviceProgress>()
  #nextDeadlineMs = Infinity
  #confirmedThrough = 0
  #isListStale = false
  /** While a lookup is in flight, the newest message that it covers. */
  #listingThrough: number | undefined
  #listRetryAtMs = 0
  #failedLookups = 0
  #emptyLookups = 0
  readonly #paidUntilMs = { startsOver: -Infinity, greetings: -Infinity }

  constructor({ devices, ...record }: StreamRecord, context: StreamContext) {
    this.record = record
    this.#context = context

    for (const cursor of devices) {
      const device = new DeviceProgress({ ...cursor })
      device.unansweredThrough = this.#transmittedThrough
      this.#devices.set(cursor.id, device)
    }
  }

  /** When an empty stream can be deleted, because no acknowledgement can arrive any more. */
  get obsoleteAtMs(): number {
    return this.messages.size > 0 ? Infinity : this.record.usedAtMs + 2 * MAIL_TTL_MAX_MS
  }

  get #transmittedThrough(): number {
    return Math.max(0, ...this.record.keys.map(({ through }) => through))
  }

  restore(message: OutboxMessage): void {
    this.#insert(message)
    this.record.lastNumber = Math.max(this.record.lastNumber, message.number)
    this.#isListStale ||= message.state === 'sent' || this.record.listVersion === ''
  }

  add(added: NewMessage, number: number, nowMs: number): void {
    const message: OutboxMessage = { ...added, number, state: 'queued' }
    this.#insert(message)
    this.record.lastNumber = number
    this.record.usedAtMs = this.#context.dateMs(nowMs)
    this.#isListStale ||= this.record.listVersion === '' && this.#listingThrough === undefined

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
        message.userId === userId && message.state === 'queued' && !this.#hasLeft(message),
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

  deny(failure: Failure): void {
    for (const device of this.#devices.values()) {
      device.refusal = { failure, through: this.record.lastNumber }
    }

    this.#failQueued(failure, (message) => this.#isRefused(message))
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
    this.#listRetryAtMs = 0
    this.#failedLookups = 0

    for (const device of this.#devices.values()) {
      device.retryAtMs = 0
    }
  }

  receive(input: StreamInput | DeviceInput, nowMs: number): void {
    if (input.kind === 'listed') {
      this.#listed(input.listing, nowMs)
    } else if (input.kind === 'putEnded') {
      this.#putEnded(input, nowMs)
    } else if (input.kind === 'acknowledged') {
      this.#acknowledged(input, nowMs)
    } else {
      this.#deviceChanged(input, nowMs)
    }

    this.#save()
  }

  /** Reports outcomes, and releases what is no longer needed. */
  review(nowMs: number, caughtUpAtMs: number): void {
    const dateMs = this.#context.dateMs(nowMs)
    const acknowledged = [...this.#devices.values()].map(({ cursor }) => cursor.acknowledged)
    const completeThrough = Math.min(this.record.listedThrough, ...acknowledged)
    const transmittedThrough = this.#transmittedThrough

    this.#nextDeadlineMs = Infinity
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

      if (!isNeeded && message.bytes > 0) {
        this.#erasePlaintext(message)
        this.#context.emit({ kind: 'saveMessage', message })
      }

      const awaitsRead = message.state === 'delivered' && !isNeeded
      const deadlineMs = message.expiresAtMs + (awaitsRead ? READ_WAIT_MS : 0)
      if (dateMs < deadlineMs) {
        this.#nextDeadlineMs = Math.min(this.#nextDeadlineMs, deadlineMs)
        this.#reviewQueued(message)
      } else if (caughtUpAtMs < deadlineMs && message.number <= transmittedThrough) {
        this.needsCatchUp = true
      } else if (awaitsRead) {
        this.delete(message)
      } else {
        this.#giveUp(message, 'expired', EXPIRED)
      }
    }
  }

  /** Starts the transmissions and lookups that are due, and works out when to wake next. */
  advance(nowMs: number): void {
    const dateMs = this.#context.dateMs(nowMs)
    const offsetMs = dateMs - nowMs
    const devices = [...this.#devices.values()]

    for (const device of devices) {
      const isRepeatDue = (device.cursor.repeatAtMs ?? Infinity) <= dateMs
      if (isRepeatDue) {
        device.rewind()
      }

      device.checkStall(nowMs)

      if (device.link === 'working') {
        this.#sendByLink(device, nowMs)
      } else if (!this.#isListStale && device.put === undefined && device.retryAtMs <= nowMs) {
        this.#put(device, nowMs)
      }
    }

    const listAtMs = Math.max(this.#listRetryAtMs, this.#nextListDateMs() - offsetMs)
    if (listAtMs <= nowMs && this.#context.startRequest(this)) {
      this.#requestList()
    }

    const deviceTimers = devices.flatMap(({ stallAtMs, retryAtMs, cursor }) => [
      stallAtMs,
      retryAtMs,
      (cursor.repeatAtMs ?? Infinity) - offsetMs,
    ])

    const timers = [listAtMs, ...deviceTimers]
    const deadlineMs = Math.min(this.#nextDeadlineMs, this.obsoleteAtMs) - offsetMs
    this.wakeAtMs = Math.min(deadlineMs, ...timers.filter((atMs) => atMs > nowMs))
  }

  // ---- devices ----------------------------------------------------------------------------------

  #requestList(): void {
    const { id, to, lastNumber } = this.record
    const queued = [...this.messages.values()].filter(({ state }) => state === 'queued')

    this.#listingThrough = lastNumber
    this.#context.emit({ kind: 'list', stream: id, to, userId: findUser(queued) })
  }

  /** Returns the date at which the recipient's devices should be looked up again. */
  #nextListDateMs(): number {
    if (this.bytes === 0 || this.#listingThrough !== undefined) {
      return Infinity
    }

    if (this.#isListStale) {
      return -Infinity
    }

    // A put checks the list too.
    if ([...this.#devices.values()].some((device) => device.put !== undefined)) {
      return Infinity
    }

    const { listedAtMs, listedThrough, usedAtMs } = this.record

    // If one device has confirmed everything, the others only lack copies, which are not urgent.
    const lacksOnlyCopies =
      Math.min(this.#confirmedThrough, listedThrough) >= this.record.lastNumber
    if (lacksOnlyCopies) {
      return listedAtMs + LIST_PAUSE_MAX_MS
    }

    const pauseMs = Math.min(LIST_PAUSE_FACTOR * (listedAtMs - usedAtMs), LIST_PAUSE_MAX_MS)
    return listedAtMs + Math.max(MAIL_DEVICE_CACHE_MS, pauseMs)
  }

  #listed(listing: Listing | undefined, nowMs: number): void {
    const through = this.#listingThrough ?? 0
    this.#listingThrough = undefined

    if (listing === undefined) {
      const { random } = this.#context
      const delayMs = backoffMs(this.#failedLookups, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS, random)
      this.#failedLookups += 1
      this.#listRetryAtMs = nowMs + delayMs
      return
    }

    const isEmpty = listing.devices.length === 0
    const isSignedOut = isEmpty && listing.hadDevices

    // The recipient's own id stands for the device on which a signed-out user logs in next.
    this.#setDevices(isSignedOut ? [this.record.to] : listing.devices, listing.hadDevices)
    this.#confirmList(through, nowMs)

    this.record.listVersion = isEmpty ? '' : listing.version
    this.#isListStale = isEmpty && through < this.record.lastNumber
    this.#failedLookups = 0
    this.#emptyLookups = this.#devices.size === 0 ? this.#emptyLookups + 1 : 0

    if (isSignedOut) {
      this.#failQueued(
        signedOut(this.record.to),
        (message) => message.number <= through && !message.keepForNextLogin,
      )
    } else if (this.#emptyLookups >= NEW_MAILBOX_LOOKUPS) {
      this.#failQueued(noMailbox(this.record.to), (message) => message.number <= through)
    } else if (this.#emptyLookups > 0) {
      this.#isListStale = true
      this.#listRetryAtMs = nowMs + NEW_MAILBOX_POLL_MS
    }
  }

  #confirmList(through: number, nowMs: number): void {
    this.record.listedThrough = Math.max(this.record.listedThrough, through)
    this.record.listedAtMs = this.#context.dateMs(nowMs)
  }

  #setDevices(listed: readonly PeerId[], hadDevices: boolean): void {
    for (const [id, device] of this.#devices) {
      const mayLackMailbox = device.link !== 'none' && !hadDevices
      if (!listed.includes(id) && !mayLackMailbox) {
        this.#retireKeys()
        this.#devices.delete(id)
      }
    }

    for (const id of listed.filter((id) => !this.#devices.has(id))) {
      this.#addDevice(id)
    }
  }

  /**
   * Retires all acknowledgement keys when a device has left the list, because a stolen device may
   * have learned the keys of the others by posing as them. A retired key cannot confirm messages
   * that are newer than our last list, which may never have left this device.
   */
  #retireKeys(): void {
    for (const key of this.record.keys.filter(({ isRetired }) => !isRetired)) {
      const device = this.#devices.get(key.device)
      const acknowledged = device?.cursor.acknowledged ?? 0
      key.through = Math.min(key.through, Math.max(this.record.listedThrough, acknowledged))
      key.isRetired = true

      // If such a message did leave, the device needs it again with a key that can confirm it.
      const sentThrough = Math.max(device?.cursor.stored ?? 0, device?.put?.through ?? 0)
      if (sentThrough > key.through) {
        device?.rewind()
      }
    }
  }

  /** A new device gets what no other has confirmed, and whatever is newer than our last list. */
  #addDevice(id: PeerId): DeviceProgress {
    const unconfirmed = [...this.messages.values()].find((message) => !isConfirmed(message))
    const acknowledged = Math.min(this.record.listedThrough, (unconfirmed?.number ?? Infinity) - 1)
    const device = new DeviceProgress({ id, acknowledged, stored: 0, repeatAtMs: undefined })
    this.#devices.set(id, device)

    return device
  }

  #deviceChanged({ kind, device: id }: DeviceInput, nowMs: number): void {
    const device = this.#devices.get(id)

    // Greetings are rate limited. If we ignore one, what the device has missed is mailed instead.
    if (kind === 'linked' && device?.link !== 'none' && this.bytes > 0) {
      const taken = take(this.#paidUntilMs.greetings, GREETING_RATE, 1, nowMs)
      if (!taken.ok) {
        return
      }

      this.#paidUntilMs.greetings = taken.paidUntilMs
    }

    if (device === undefined) {
      this.#isListStale ||= kind === 'linked' || kind === 'seen'

      // The link must work even if the edge cannot confirm the device right now.
      if (kind === 'linked' && this.#devices.size < 2 * MAIL_DEVICES_MAX) {
        this.#addDevice(id).resetLink('working')
      }
    } else if (kind === 'linked') {
      device.resetLink('working')
    } else if (kind === 'unlinked') {
      device.resetLink('none')
    } else if (kind === 'linkFailed' && device.link !== 'none') {
      device.resetLink('stalled')
    } else if (kind === 'lost') {
      device.rewind()
    }
  }

  // ---- transmitting -----------------------------------------------------------------------------

  #sendByLink(device: DeviceProgress, nowMs: number): void {
    const dateMs = this.#context.dateMs(nowMs)
    const window = this.#select(device, device.cursor.acknowledged, LINK_WINDOW, dateMs)

    const fresh = window.filter(({ message }) => message.number > device.linkedThrough)
    const last = fresh.at(-1)
    if (last !== undefined) {
      device.sentByLink(last.message.number, nowMs)
      this.#context.emit({ kind: 'sendByLink', batch: this.#prepareBatch(device, fresh) })
    }
  }

  #put(device: DeviceProgress, nowMs: number): void {
    const window = device.failures > 0 ? PROBE_WINDOW : PUT_WINDOW
    const selected = this.#select(device, device.reached, window, this.#context.dateMs(nowMs))
    const through = selected.at(-1)?.message.number
    if (through === undefined) {
      return
    }

    if (device.startsOver && !this.#startOver(device, nowMs)) {
      return
    }

    if (this.#context.startRequest(this)) {
      device.put = { through, newest: this.record.lastNumber, isObsolete: false }
      this.#context.emit({ kind: 'put', batch: this.#prepareBatch(device, selected) })
    }
  }

  /** Returns false, and makes the device wait, if we have started over too often. */
  #startOver(device: DeviceProgress, nowMs: number): boolean {
    let backlogBytes = 0
    for (const { number, bytes } of this.messages.values()) {
      if (number > device.cursor.acknowledged && bytes > 0) {
        backlogBytes += Math.max(bytes, MAIL_ENVELOPE_CLASSES[0])
      }
    }

    const cost = Math.min(1, backlogBytes / SMALL_BACKLOG_BYTES)
    const taken = take(this.#paidUntilMs.startsOver, START_OVER_RATE, cost, nowMs)
    if (taken.ok) {
      this.#paidUntilMs.startsOver = taken.paidUntilMs
      device.startsOver = false
    } else {
      device.retryAtMs = nowMs + taken.retryAfterMs
    }

    return taken.ok
  }

  /** Returns the next messages after `start`, each with the ones that must arrive before it. */
  #select(
    device: DeviceProgress,
    start: number,
    window: typeof PUT_WINDOW,
    dateMs: number,
  ): SelectedMessage[] {
    const isNextLogin = device.cursor.id === this.record.to
    const selected: SelectedMessage[] = []
    const predecessors: Predecessor[] = []
    let bytes = 0

    for (const message of this.messages.values()) {
      const { number, expiresAtMs } = message
      const isPending =
        number > device.cursor.acknowledged && message.bytes > 0 && expiresAtMs > dateMs
      const mayUseLongTermKey =
        message.keepForNextLogin && !isConfirmed(message) && number <= this.record.listedThrough
      if (!isPending || (isNextLogin && !mayUseLongTermKey)) {
        continue
      }

      if (number > start) {
        selected.push({ message, after: [...predecessors] })
        bytes += message.bytes
      }

      if (selected.length >= window.messages || bytes >= window.bytes) {
        break
      }

      addPredecessor(predecessors, { number, expiresAtMs })
    }

    return selected
  }

  #prepareBatch({ cursor }: DeviceProgress, selected: readonly SelectedMessage[]): Batch {
    const { id: stream, to, priority, listVersion } = this.record
    const oldest = this.messages.values().next().value?.number ?? 0
    const ackKey = this.#findOrCreateAckKey(cursor.id, oldest)
    const common = { stream, priority, oldest, ackKey: ackKey.key }

    const headings: Heading[] = []
    for (const { message, after } of selected) {
      const { id, number, expiresAtMs } = message
      headings.push({ ...common, id, number, expiresAtMs, after })
      ackKey.through = Math.max(ackKey.through, number)
    }

    this.#save()

    const userId = findUser(selected.map(({ message }) => message))
    return { to, device: cursor.id, stream, listVersion, userId, headings }
  }

  #findOrCreateAckKey(device: PeerId, oldestNumber: number): AckKey {
    const { keys } = this.record
    const current = keys.find((key) => key.device === device && !key.isRetired)
    if (current !== undefined) {
      return current
    }

    const created = { key: this.#context.newSecret(32), device, through: 0, isRetired: false }
    const stillUseful = keys.filter((key) => !key.isRetired || key.through >= oldestNumber)
    this.record.keys = [created, ...stillUseful].slice(0, ACK_KEYS_MAX)

    return created
  }

  #putEnded(input: Extract<StreamInput, { kind: 'putEnded' }>, nowMs: number): void {
    const { device: id, outcome } = input
    const device = this.#devices.get(id)
    if (device?.put === undefined) {
      return
    }

    if (outcome.kind === 'stored' && this.record.listVersion !== '') {
      this.#confirmList(device.put.newest, nowMs)
    }

    // Another device may have taken the place of one that refuses us.
    const mayBeGone =
      outcome.kind === 'refused' && !['quota', 'mailbox-full'].includes(outcome.failure.code)
    this.#isListStale ||= mayBeGone || outcome.kind === 'devicesChanged'
    device.putEnded(outcome, this.record.lastNumber, nowMs, this.#context.random)
  }

  // ---- outcomes ---------------------------------------------------------------------------------

  #acknowledged(input: Extract<StreamInput, { kind: 'acknowledged' }>, nowMs: number): void {
    const { ackKey, runs, hasGap, via } = input
    const key = this.record.keys.find(({ key }) => key === ackKey)
    if (key === undefined) {
      return
    }

    const through = Math.min(lastNumber(runs), key.through)
    const device = this.#devices.get(key.device)
    device?.acknowledge(through, via, nowMs)

    if (hasGap) {
      device?.reportGap(device.cursor.acknowledged, nowMs)
    }

    for (const message of this.messages.values()) {
      if (message.number > through) {
        break
      }

      const fate = message.state === 'finished' ? 'skipped' : findFate(runs, message.number)
      if (fate !== 'skipped' && fate !== message.state) {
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
      this.#context.emit({ kind: 'receipt', message, state: fate === 'read' ? 'read' : 'failed' })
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
      device.reached < message.number && !device.isFailing
    if (this.#hasLeft(message) && !devices.some(isAwaited)) {
      message.state = 'sent'
      this.#context.emit({ kind: 'saveMessage', message })
      this.#context.emit({ kind: 'sent', id: message.id, via: 'mailbox' })
    } else if (failure !== undefined && !this.#isListStale && this.#isRefused(message)) {
      this.#giveUp(message, 'failed', failure)
    }
  }

  #hasLeft({ number }: OutboxMessage): boolean {
    return [...this.#devices.values()].some(({ cursor }) => cursor.stored >= number)
  }

  #isRefused({ number }: OutboxMessage): boolean {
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

interface SelectedMessage {
  readonly message: OutboxMessage
  readonly after: readonly Predecessor[]
}

export function isConfirmed({ state }: OutboxMessage): boolean {
  return state === 'delivered' || state === 'finished'
}

function findUser(messages: readonly OutboxMessage[]): string | undefined {
  return messages.find(({ userId }) => userId !== undefined)?.userId
}

/**
 * Waiting for a message implies waiting for all earlier ones, so an earlier one stays in the list
 * only if it expires later. With equal lifetimes, the list therefore has a single entry.
 */
function addPredecessor(predecessors: Predecessor[], added: Predecessor): void {
  while ((predecessors.at(-1)?.expiresAtMs ?? Infinity) <= added.expiresAtMs) {
    predecessors.pop()
  }

  // Merging two entries can make the receiver wait for too long, but never breaks the order.
  const merged = predecessors.length === MAIL_PREDECESSORS_MAX ? predecessors.pop() : undefined
  predecessors.push(merged === undefined ? added : { ...merged, number: added.number })
}

export function noMailbox(peer: PeerId): Failure {
  return {
    code: 'peer-unreachable',
    message: `the peer is in no room with this client, and has no mailbox (${peer})`,
  }
}

function signedOut(peer: PeerId): Failure {
  return {
    code: 'peer-unreachable',
    message: `all devices of ${peer} have signed out or been removed`,
    hint: 'The message was not sent. To let it wait at the edge, send it with `keepForNextLogin: true`.',
  }
}
