// The devices of one recipient, as the outbox sees them. This class keeps that set in line with the
// edge's list, and passes news on to each device.
//
// Our messages to the recipient are numbered, and a name that ends in `Through` is the number of
// the last message that it covers.

import type { PeerId } from '../../core/identity/peer-id.ts'
import { lastNumber } from '../acknowledgement.ts'
import { AckKeys } from './ack-keys.ts'
import { DeviceListStatus } from './device-list.ts'
import { DeviceProgress } from './device-progress.ts'
import { ResendLimit } from './resend-limit.ts'
import type {
  AckReceived,
  DeviceInput,
  Listing,
  OutboxMessage,
  OutboxOptions,
  PutEnded,
  SequenceRecord,
} from './types.ts'

/** What the devices need to know about the messages (see pending-messages.ts). */
interface Messages {
  readonly newestNumber: number
  readonly deliveredThrough: number
}

export class RecipientDevices {
  readonly list: DeviceListStatus
  /** The keys with which the devices authenticate their acknowledgements. */
  readonly ackKeys: AckKeys
  readonly resendLimit = new ResendLimit()
  readonly #devices = new Map<PeerId, DeviceProgress>()
  readonly #recipient: PeerId
  readonly #messages: Messages
  readonly #options: OutboxOptions
  #maybeOnRemovedThrough = 0

  constructor(record: SequenceRecord, messages: Messages, options: OutboxOptions) {
    this.list = new DeviceListStatus(record)
    this.ackKeys = new AckKeys(record.keys, options.newSecret)
    this.#recipient = record.to
    this.#messages = messages
    this.#options = options

    // Whatever was in flight before the restart may have arrived.
    const maybeStoredThrough = this.ackKeys.confirmableThrough
    for (const stored of record.devices) {
      this.#devices.set(stored.id, new DeviceProgress(stored, { maybeStoredThrough }))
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
    return Math.min(this.list.record.listedThrough, ...acknowledged)
  }

  isInAnyMailbox(messageNumber: number): boolean {
    return this.all.some(({ mailbox }) => mailbox.storedThrough >= messageNumber)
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
    const sentTo = this.ackKeys.all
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
    const result = {
      version: isEmpty ? undefined : listing.version,
      isEmpty,
      hasUsableDevice: this.#devices.size > 0,
      newestNumber: this.#messages.newestNumber,
    }
    return this.list.onFetched(result, nowMs, this.#options.toDateMs(nowMs))
  }

  /** A new message needs a list of devices, and is a reason to retry a mailbox that has refused. */
  onMessageAdded(): void {
    this.list.onMessageAdded()

    for (const { mailbox } of this.all) {
      mailbox.retryIfRefused()
    }
  }

  endBackoffs(): void {
    this.list.endBackoff()

    for (const { mailbox } of this.all) {
      mailbox.endBackoff()
    }
  }

  /**
   * Each device acknowledges with a key of its own, which we have sent along with the messages.
   * Returns the device and the last message that it confirms, or undefined for an unknown key.
   */
  onAckReceived({ ackKey, ranges, hasGap }: AckReceived, nowMs: number) {
    const key = this.ackKeys.all.find(({ secret }) => secret === ackKey)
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
    if (Math.min(lastRefused, acknowledgedThrough) > this.list.record.listedThrough) {
      this.list.markStale()
    }

    return { device: key.device, acknowledgedThrough }
  }

  /** Handles the end of a request to store messages in a device's mailbox. */
  onPutEnded({ device: id, outcome }: PutEnded, nowMs: number): void {
    const mailbox = this.#devices.get(id)?.mailbox
    if (mailbox?.putInFlight === undefined) {
      return
    }

    if (outcome.kind === 'stored') {
      this.list.onMailStored(mailbox.putInFlight.newestAtStart, this.#options.toDateMs(nowMs))
    }

    // Unless the refusal was for lack of space, the device may have been replaced by another.
    const mayBeGone =
      outcome.kind === 'refused' && !['quota', 'mailbox-full'].includes(outcome.failure.code)
    if (mayBeGone || outcome.kind === 'devicesChanged') {
      this.list.markStale()
    }

    mailbox.onPutEnded(outcome, this.#messages.newestNumber, nowMs, this.#options.random)
  }

  onDeviceInput({ kind, device: id }: DeviceInput): void {
    const device = this.#devices.get(id)

    if (kind === 'resendNeeded') {
      device?.mailbox.forgetStored()
    } else if (device === undefined) {
      this.list.markStale()
    }
  }

  /**
   * Starts tracking a device. It is sent the messages that have reached no other device, and those
   * that were added since we last checked the list. Earlier ones count as acknowledged.
   */
  #add(id: PeerId): void {
    const { listedThrough } = this.list.record
    const acknowledgedThrough = Math.min(listedThrough, this.#messages.deliveredThrough)
    const record = { id, acknowledgedThrough, storedThrough: 0, repeatDateMs: undefined }

    this.#devices.set(id, new DeviceProgress(record))
  }

  /**
   * Stops tracking a device. It may have been stolen, and may know the acknowledgement keys of the
   * others, so we retire all keys.
   */
  #remove(removed: DeviceProgress): void {
    // The device was removed at some time since we last checked the list. An old key may therefore
    // confirm only the messages from before that check, and those that its device has acknowledged.
    const { listedThrough } = this.list.record
    const trustedThrough = (id: PeerId) => {
      const acknowledgedThrough = this.#devices.get(id)?.acknowledgedThrough ?? 0
      return Math.max(listedThrough, acknowledgedThrough)
    }

    const retiredKeys = this.ackKeys.retireAll(trustedThrough)
    this.#devices.delete(removed.id)

    if (!this.isNextLoginPlaceholder(removed)) {
      const { maybeReachedThrough } = removed
      this.#maybeOnRemovedThrough = Math.max(this.#maybeOnRemovedThrough, maybeReachedThrough)
    }

    // If a device can no longer confirm all that we have mailed it, we resend that with a new key.
    for (const key of retiredKeys) {
      const device = this.#devices.get(key.device)
      if (device !== undefined && mailedThrough(device) > key.confirmsThrough) {
        device.mailbox.forgetStored()
      }
    }
  }
}

/** Returns true if the recipient has had devices, but has none now. */
export function isSignedOut({ devices, hadDevices }: Listing): boolean {
  return devices.length === 0 && hadDevices
}

/** Returns the last message that is in the device's mailbox, or on its way there. */
function mailedThrough({ mailbox }: DeviceProgress): number {
  return Math.max(mailbox.storedThrough, mailbox.putInFlight?.carriesThrough ?? 0)
}
