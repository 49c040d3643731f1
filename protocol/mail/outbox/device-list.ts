// Before the outbox can mail a recipient, it must ask the edge for the list of the recipient's
// devices. This class knows how current our copy of that list is, and when to fetch it again.
//
// A list is *stale* if we have none, or suspect that the devices have changed. A stale list is
// fetched at once, with backoff after a failure. Any other is refreshed at growing intervals.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import { MAIL_DEVICE_CACHE_MS, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'
import type { DeviceListRecord, Listing } from './types.ts'

/** A recipient that has only just connected may have no mailbox yet, so we ask a few times. */
const NEW_MAILBOX_POLLS_MAX = 6
const NEW_MAILBOX_POLL_MS = 1_000
/** The pause before a refresh is this many times the age of the newest message, up to a maximum. */
const REFRESH_PAUSE_FACTOR = 30
const REFRESH_PAUSE_MAX_MS = 6 * HOUR_MS

interface NewestMessage {
  readonly number: number
  readonly addedAtMs: number
  /** True if a device has acknowledged it. */
  readonly isConfirmed: boolean
}

export class DeviceListStatus {
  readonly #record: DeviceListRecord
  #isStale = false
  /** The request in flight, with the number of the newest message when it began. */
  #request: { readonly newestNumber: number } | undefined
  #retryAtMs = 0
  #failedRequests = 0
  #answersWithoutDevices = 0

  constructor({ listVersion, listedAtMs, listedThrough }: DeviceListRecord) {
    this.#record = { listVersion, listedAtMs, listedThrough }
  }

  get record(): Readonly<DeviceListRecord> {
    return this.#record
  }

  get isKnown(): boolean {
    return this.#record.listVersion !== undefined
  }

  get isStale(): boolean {
    return this.#isStale
  }

  get isFetching(): boolean {
    return this.#request !== undefined
  }

  /** No request may start before this time. */
  get retryAtMs(): number {
    return this.#retryAtMs
  }

  /** True once we have asked so often in vain that the recipient must have no mailbox. */
  get hasGivenUp(): boolean {
    return this.#answersWithoutDevices >= NEW_MAILBOX_POLLS_MAX
  }

  /** Returns the date on which a list that is not stale should be fetched again. */
  refreshDateMs(newest: NewestMessage): number {
    const { listedAtMs, listedThrough } = this.#record

    // There is no hurry if every message has arrived, and our list is newer than all of them.
    if (newest.isConfirmed && listedThrough >= newest.number) {
      return listedAtMs + REFRESH_PAUSE_MAX_MS
    }

    const ageMs = listedAtMs - newest.addedAtMs
    const pauseMs = Math.min(REFRESH_PAUSE_FACTOR * ageMs, REFRESH_PAUSE_MAX_MS)
    return listedAtMs + Math.max(MAIL_DEVICE_CACHE_MS, pauseMs)
  }

  markStale(): void {
    this.#isStale = true
  }

  /** Records that the list was current when the messages up to the number `through` existed. */
  confirm(through: number, dateMs: number): void {
    this.#record.listedThrough = Math.max(this.#record.listedThrough, through)
    this.#record.listedAtMs = dateMs
  }

  beginRequest(newestNumber: number): void {
    this.#request = { newestNumber }
  }

  failRequest(nowMs: number, random: Random): void {
    const delayMs = backoffMs(this.#failedRequests, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS, random)
    this.#request = undefined
    this.#failedRequests += 1
    this.#retryAtMs = nowMs + delayMs
  }

  /**
   * Records the edge's answer. Returns the number of the last message to which it applies, since it
   * may be out of date for those that were added while the request was in flight.
   */
  completeRequest(listing: Listing, newestNumber: number, dateMs: number): number {
    const through = this.#request?.newestNumber ?? 0
    const isEmpty = listing.devices.length === 0

    this.#request = undefined
    this.#failedRequests = 0
    this.#isStale = isEmpty && through < newestNumber
    this.#record.listVersion = isEmpty ? undefined : listing.version
    this.confirm(through, dateMs)

    return through
  }

  /** Call this when an answer has left us with a device to send to. */
  stopPolling(): void {
    this.#answersWithoutDevices = 0
  }

  /** Call this when an answer has left us without a device. We ask again until `hasGivenUp`. */
  pollForNewMailbox(nowMs: number): void {
    this.#answersWithoutDevices += 1

    if (!this.hasGivenUp) {
      this.#isStale = true
      this.#retryAtMs = nowMs + NEW_MAILBOX_POLL_MS
    }
  }

  retryNow(): void {
    this.#retryAtMs = 0
    this.#failedRequests = 0
  }
}
