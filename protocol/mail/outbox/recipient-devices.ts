// The devices of one recipient, as a sequence sees them. This class keeps that set in line with the
// edge's list, passes news on to each device, and issues their ack keys. A stale list is fetched as
// soon as possible, and any other at growing intervals.
//
// Each device gets its own random key along with the messages. A key can confirm only the messages
// that were sent with it, so a device cannot confirm a message that it never got.

import { backoffMs } from '../../core/base/backoff.ts'
import { type Rate, RateLimiter } from '../../core/base/token-bucket.ts'
import { HOUR_MS, KIB, NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { lastNumber } from '../envelope-content.ts'
import {
  ACK_KEY_BYTES,
  MAIL_DEVICE_CACHE_MS,
  MAIL_DEVICES_MAX,
  MAIL_ENVELOPE_SIZES,
  MAIL_RETRY_BASE_MS,
  MAIL_RETRY_MAX_MS,
} from '../limits.ts'
import { DeviceProgress } from './device-progress.ts'
import type { PendingMessages } from './pending-messages.ts'
import type {
  AckKey,
  AckReceived,
  DeviceInput,
  DeviceListRecord,
  Listing,
  OutboxMessage,
  OutboxOptions,
  PutEnded,
  SequenceRecord,
} from './types.ts'

/** A recipient that has only just connected may have no mailbox yet, so we ask a few times. */
const NEW_MAILBOX_POLLS_MAX = 6
const NEW_MAILBOX_POLL_MS = 1_000
/** The pause before a refresh is this many times the age of the newest message, up to a maximum. */
const REFRESH_PAUSE_FACTOR = 30
const REFRESH_PAUSE_MAX_MS = 6 * HOUR_MS

interface NewestMessage {
  readonly number: number
  readonly addedDateMs: number
  readonly isAcknowledged: boolean
}

/** Each incoming acknowledgement is tried with every key, so the oldest beyond this are dropped. */
const ACK_KEYS_MAX = 64

/**
 * A recipient can make us send our unacknowledged messages again whenever it likes: by claiming a
 * gap, a broken session or a new device. We pay for the traffic and the storage, so a token bucket
 * limits how often we comply. All of its devices share it.
 */
const RESEND_RATE: Rate = { burst: 2 * MAIL_DEVICES_MAX, perSecond: 1_000 / (6 * HOUR_MS) }
/** A backlog of this size or more costs a whole token, and a smaller one a part of it. */
const FULL_COST_BYTES = 64 * KIB

export class RecipientDevices {
  /** The newest comes first. */
  ackKeys: readonly AckKey[]
  readonly #resendLimit = new RateLimiter()
  readonly #devices = new Map<PeerId, DeviceProgress>()
  readonly #recipient: PeerId
  readonly #messages: PendingMessages
  readonly #options: OutboxOptions
  #maybeOnRemovedThrough = 0

  readonly list: DeviceListRecord
  isListStale = false
  /** The request in flight, with the number of our newest message when it began. */
  #listRequest: { readonly newestAtStart: number } | undefined
  #retryFetchAtMs = 0
  #failedFetches = 0
  #answersWithoutDevices = 0

  constructor(record: SequenceRecord, messages: PendingMessages, options: OutboxOptions) {
    const { listVersion, listedDateMs, listedThrough } = record
    this.list = { listVersion, listedDateMs, listedThrough }
    this.ackKeys = record.keys
    this.#recipient = record.to
    this.#messages = messages
    this.#options = options

    // Whatever was in flight before the restart may have arrived.
    const maybeStoredThrough = this.confirmableThrough
    for (const stored of record.devices) {
      this.#devices.set(stored.id, new DeviceProgress(stored, maybeStoredThrough))
    }
  }

  get all(): DeviceProgress[] {
    return [...this.#devices.values()]
  }

  /**
   * The last message that all devices have acknowledged. A message that is newer than our list does
   * not count, because a device that we don't know yet may need it.
   */
  get onAllDevicesThrough(): number {
    const acknowledged = this.all.map((device) => device.acknowledgedThrough)
    return Math.min(this.list.listedThrough, ...acknowledged)
  }

  /** The last message for which we would accept an acknowledgement from any device. */
  get confirmableThrough(): number {
    return Math.max(0, ...this.ackKeys.map(({ confirmsThrough }) => confirmsThrough))
  }

  isInAnyMailbox(messageNumber: number): boolean {
    return this.all.some(({ storedThrough }) => storedThrough >= messageNumber)
  }

  /** True if all mailboxes have refused the message, and it can arrive in no other way. */
  isUndeliverable(messageNumber: number): boolean {
    return this.all.every((device) => device.isUndeliverable(messageNumber))
  }

  /** True if a device that has left the list may have handled the message without telling us. */
  mayHaveReachedRemovedDevice(messageNumber: number): boolean {
    return messageNumber <= this.#maybeOnRemovedThrough
  }

  /** True if all devices have got the message, and none is left that may yet handle it. */
  isRefusedByAll({ number, refusedBy }: OutboxMessage): boolean {
    if (refusedBy.length === 0 || this.mayHaveReachedRemovedDevice(number)) {
      return false
    }

    // The keys show to which devices we have sent it. The placeholder for the next login is left
    // out, because the device that takes its place answers for itself.
    const sentTo = this.ackKeys
      .filter(
        ({ device, confirmsThrough }) => confirmsThrough >= number && device !== this.#recipient,
      )
      .map(({ device }) => device)

    return number <= this.onAllDevicesThrough && sentTo.every((id) => refusedBy.includes(id))
  }

  /**
   * Mail to a user who has signed out everywhere can wait for the next login. We then track a
   * placeholder for that future device, under the recipient's own id.
   */
  isNextLoginPlaceholder(device: DeviceProgress): boolean {
    return device.id === this.#recipient
  }

  /** A new message needs a list of devices, and is a reason to retry a mailbox that has refused. */
  onMessageAdded(): void {
    this.requireList()

    for (const device of this.all) {
      device.retryIfRefused()
    }
  }

  endBackoffs(): void {
    this.#retryFetchAtMs = 0
    this.#failedFetches = 0

    for (const device of this.all) {
      device.retryAtMs = 0
    }
  }

  /**
   * A mailbox that is new, or that we fill again, must be sent all unacknowledged messages. That
   * takes a permit from the rate limit. Returns false if the device has to wait for one.
   */
  tryTakePermit(device: DeviceProgress, nowMs: number): boolean {
    const backlog = [...this.#messages].filter(
      ({ number, hasPlaintext }) => hasPlaintext && number > device.acknowledgedThrough,
    )

    // Even a tiny message is padded to the smallest size of envelope.
    const [smallestSize] = MAIL_ENVELOPE_SIZES
    const backlogBytes = backlog.reduce((sum, { bytes }) => sum + Math.max(bytes, smallestSize), 0)
    const cost = Math.min(1, backlogBytes / FULL_COST_BYTES)

    const permit = this.#resendLimit.take(RESEND_RATE, cost, nowMs)
    if (permit.ok) {
      device.needsPermit = false
    } else {
      device.retryAtMs = nowMs + permit.retryAfterMs
    }

    return permit.ok
  }

  /**
   * Returns the secret to send to a device, and lets it confirm the messages that the put carries.
   * `oldestNumber` is the oldest message that is still in the outbox.
   */
  issueAckKey(device: PeerId, put: { carriesThrough: number; oldestNumber: number }): string {
    const current = this.ackKeys.find((key) => key.device === device && !key.isRetired)
    if (current !== undefined) {
      current.confirmsThrough = Math.max(current.confirmsThrough, put.carriesThrough)
      return current.secret
    }

    const secret = this.#options.newSecret(ACK_KEY_BYTES)
    const created = { secret, device, confirmsThrough: put.carriesThrough, isRetired: false }
    const stillUseful = this.ackKeys.filter(
      (key) => !key.isRetired || key.confirmsThrough >= put.oldestNumber,
    )
    this.ackKeys = [created, ...stillUseful].slice(0, ACK_KEYS_MAX)

    return secret
  }

  /**
   * Each device acknowledges with a key of its own, which we have sent along with the messages.
   * Returns the device and the last message that it confirms, or undefined for an unknown key.
   */
  onAckReceived({ ackKey, ranges, hasGap }: AckReceived, nowMs: number) {
    const key = this.ackKeys.find(({ secret }) => secret === ackKey)
    if (key === undefined) {
      return undefined
    }

    // A key counts only for the messages that were sent with it.
    const acknowledgedThrough = Math.min(lastNumber(ranges), key.confirmsThrough)
    const device = this.#devices.get(key.device)
    device?.onAcknowledged(acknowledgedThrough)

    if (hasGap) {
      device?.onGapReported(nowMs)
    }

    // A refused message fails only once we know that the recipient has no further device.
    const lastRefused = ranges.findLast(({ status }) => status === 'refused')?.through ?? 0
    if (Math.min(lastRefused, acknowledgedThrough) > this.list.listedThrough) {
      this.isListStale = true
    }

    return { device: key.device, acknowledgedThrough }
  }

  /** Handles the end of a request to store messages in a device's mailbox. */
  onPutEnded({ device: id, outcome }: PutEnded, nowMs: number): void {
    const device = this.#devices.get(id)
    if (device?.putInFlight === undefined) {
      return
    }

    // The edge stores mail only if the devices are unchanged, so our list is still right.
    if (outcome.kind === 'stored' && this.list.listVersion !== undefined) {
      this.#markListCurrent(device.putInFlight.newestAtStart, this.#options.toDateMs(nowMs))
    }

    // Unless the refusal was for lack of space, the device may have been replaced by another.
    const mayBeGone =
      outcome.kind === 'refused' && !['quota', 'mailbox-full'].includes(outcome.failure.code)
    const mayHaveLostMail = outcome.kind === 'stored' && outcome.hasNewUnreadable
    if (mayBeGone || mayHaveLostMail || outcome.kind === 'devicesChanged') {
      this.isListStale = true
    }

    device.onPutEnded(outcome, this.#messages.newestNumber, nowMs, this.#options.random)
  }

  onDeviceInput({ kind, device: id }: DeviceInput): void {
    const device = this.#devices.get(id)

    if (kind === 'resendNeeded') {
      device?.forgetStored()
    } else if (device === undefined) {
      this.isListStale = true
    }
  }

  /**
   * Starts tracking a device. It is sent the messages that have reached no other device, and those
   * that were added since we last checked the list. Earlier ones count as acknowledged.
   */
  #add(id: PeerId): void {
    const { listedThrough } = this.list
    const acknowledgedThrough = Math.min(listedThrough, this.#messages.deliveredThrough)
    const record = { id, acknowledgedThrough, storedThrough: 0, repeatDateMs: undefined }

    this.#devices.set(id, new DeviceProgress(record))
  }

  /**
   * Stops tracking a device. It may have been stolen, and may know the acknowledgement keys of the
   * others, so we retire all keys.
   */
  #remove(removed: DeviceProgress): void {
    const { listedThrough } = this.list

    for (const key of this.ackKeys.filter(({ isRetired }) => !isRetired)) {
      // The device was removed at some time since we last checked the list. An old key may
      // therefore confirm only the messages from before that check, and those that its device has
      // acknowledged.
      const device = this.#devices.get(key.device)
      const trustedThrough = Math.max(listedThrough, device?.acknowledgedThrough ?? 0)
      key.confirmsThrough = Math.min(key.confirmsThrough, trustedThrough)
      key.isRetired = true

      // If a device can no longer confirm all that we have mailed it, we resend that with a new
      // key.
      if (
        device !== undefined &&
        device !== removed &&
        device.mailedThrough > key.confirmsThrough
      ) {
        device.forgetStored()
      }
    }

    this.#devices.delete(removed.id)

    if (!this.isNextLoginPlaceholder(removed)) {
      const { maybeReachedThrough } = removed
      this.#maybeOnRemovedThrough = Math.max(this.#maybeOnRemovedThrough, maybeReachedThrough)
    }
  }

  // ---- fetching the list ------------------------------------------------------------------------

  /** True once we have asked so often in vain that the recipient must have no mailbox. */
  get hasNoMailbox(): boolean {
    return this.#answersWithoutDevices >= NEW_MAILBOX_POLLS_MAX
  }

  /** A message needs a list. If we have none and none is on its way, one must be fetched. */
  requireList(): void {
    if (this.list.listVersion === undefined && this.#listRequest === undefined) {
      this.isListStale = true
    }
  }

  /** Returns when to fetch the list. `refreshAtMs` applies if nothing suggests that it is wrong. */
  nextFetchAtMs(refreshAtMs: number): number {
    if (this.#listRequest !== undefined) {
      return NEVER
    }

    return this.isListStale ? this.#retryFetchAtMs : Math.max(this.#retryFetchAtMs, refreshAtMs)
  }

  /** Returns when a routine refresh is due. The older the newest message, the longer the pause. */
  refreshDateMs(newest: NewestMessage): number {
    const { listedDateMs, listedThrough } = this.list

    // There is no hurry if every message has arrived, and our list is newer than all of them.
    if (newest.isAcknowledged && listedThrough >= newest.number) {
      return listedDateMs + REFRESH_PAUSE_MAX_MS
    }

    const ageWhenListedMs = Math.max(0, listedDateMs - newest.addedDateMs)
    const pauseMs = Math.min(REFRESH_PAUSE_FACTOR * ageWhenListedMs, REFRESH_PAUSE_MAX_MS)
    return listedDateMs + Math.max(MAIL_DEVICE_CACHE_MS, pauseMs)
  }

  onFetchStarted(): void {
    this.#listRequest = { newestAtStart: this.#messages.newestNumber }
  }

  onFetchFailed(nowMs: number): void {
    const { random } = this.#options
    const delayMs = backoffMs(this.#failedFetches, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS, random)
    this.#listRequest = undefined
    this.#failedFetches += 1
    this.#retryFetchAtMs = nowMs + delayMs
  }

  /**
   * Adds and removes devices to match the edge's list. Returns the number of the last message that
   * was added before we asked for the list, which may be out of date for later ones.
   */
  onListFetched(listing: Listing, nowMs: number): number {
    const placeholderId = this.#recipient
    const listedIds = isSignedOut(listing) ? [placeholderId] : listing.devices

    for (const device of this.all) {
      if (!listedIds.includes(device.id)) {
        this.#remove(device)
      }
    }

    for (const id of listedIds.filter((id) => !this.#devices.has(id))) {
      this.#add(id)
    }

    const isEmpty = listing.devices.length === 0
    const newestAtStart = this.#listRequest?.newestAtStart ?? 0
    this.#listRequest = undefined
    this.#failedFetches = 0
    this.list.listVersion = isEmpty ? undefined : listing.version
    this.#markListCurrent(newestAtStart, this.#options.toDateMs(nowMs))

    // An empty list can make messages fail, so the newer ones need an answer of their own.
    const hasNewerMessages = this.#messages.newestNumber > newestAtStart
    this.isListStale = isEmpty && hasNewerMessages

    // The placeholder for the next login counts as a device that we can send to.
    if (this.#devices.size > 0) {
      this.#answersWithoutDevices = 0
    } else {
      this.#pollForNewMailbox(nowMs)
    }

    return newestAtStart
  }

  #pollForNewMailbox(nowMs: number): void {
    this.#answersWithoutDevices += 1

    if (!this.hasNoMailbox) {
      this.isListStale = true
      this.#retryFetchAtMs = nowMs + NEW_MAILBOX_POLL_MS
    }
  }

  #markListCurrent(newestNumber: number, dateMs: number): void {
    this.list.listedThrough = Math.max(this.list.listedThrough, newestNumber)
    this.list.listedDateMs = dateMs
  }
}

/** Returns true if the recipient has had devices, but has none with mail now. */
export function isSignedOut({ devices, hadDevices }: Listing): boolean {
  return devices.length === 0 && hadDevices
}
