// Knows how current our copy of a recipient's device list is, and when to fetch it again. A stale
// list is fetched as soon as possible. Otherwise it is refreshed at growing intervals.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { HOUR_MS, NEVER } from '../../core/base/units.ts'
import { MAIL_DEVICE_CACHE_MS, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'
import type { DeviceListRecord } from './types.ts'

/** A recipient that has only just connected may have no mailbox yet, so we ask a few times. */
const NEW_MAILBOX_POLLS_MAX = 6
const NEW_MAILBOX_POLL_MS = 1_000
/** The pause before a refresh is this many times the age of the newest message, up to a maximum. */
const REFRESH_PAUSE_FACTOR = 30
const REFRESH_PAUSE_MAX_MS = 6 * HOUR_MS

interface FetchResult {
  /** The version of the list, or undefined if it is empty. */
  readonly version: string | undefined
  readonly isEmpty: boolean
  /** True if we have a device to send to. The placeholder for the next login counts. */
  readonly hasUsableDevice: boolean
  /** The number of our newest message now, when the answer has arrived. */
  readonly newestNumber: number
}

interface NewestMessage {
  readonly number: number
  readonly addedDateMs: number
  readonly isAcknowledged: boolean
}

export class DeviceListStatus {
  readonly record: DeviceListRecord
  isStale = false
  /** The request in flight, with the number of our newest message when it began. */
  #request: { readonly newestAtStart: number } | undefined
  #retryAtMs = 0
  #failedRequests = 0
  #answersWithoutDevices = 0

  constructor({ listVersion, listedDateMs, listedThrough }: DeviceListRecord) {
    this.record = { listVersion, listedDateMs, listedThrough }
  }

  /** True once we have asked so often in vain that the recipient must have no mailbox. */
  get hasNoMailbox(): boolean {
    return this.#answersWithoutDevices >= NEW_MAILBOX_POLLS_MAX
  }

  markStale(): void {
    this.isStale = true
  }

  /** A message needs a list. If we have none and none is on its way, one must be fetched. */
  onMessageAdded(): void {
    if (this.record.listVersion === undefined && this.#request === undefined) {
      this.markStale()
    }
  }

  /** The edge stores mail only if it names the current version, so our list is still right. */
  onMailStored(newestAtStart: number, dateMs: number): void {
    if (this.record.listVersion !== undefined) {
      this.#markCurrent(newestAtStart, dateMs)
    }
  }

  // ---- fetching ---------------------------------------------------------------------------------

  /** Returns when to fetch the list. `refreshAtMs` applies if nothing suggests that it is wrong. */
  nextFetchAtMs(refreshAtMs: number): number {
    if (this.#request !== undefined) {
      return NEVER
    }

    return this.isStale ? this.#retryAtMs : Math.max(this.#retryAtMs, refreshAtMs)
  }

  /** Returns when a routine refresh is due. The older the newest message, the longer the pause. */
  refreshDateMs(newest: NewestMessage): number {
    const { listedDateMs, listedThrough } = this.record

    // There is no hurry if every message has arrived, and our list is newer than all of them.
    if (newest.isAcknowledged && listedThrough >= newest.number) {
      return listedDateMs + REFRESH_PAUSE_MAX_MS
    }

    const ageWhenListedMs = Math.max(0, listedDateMs - newest.addedDateMs)
    const pauseMs = Math.min(REFRESH_PAUSE_FACTOR * ageWhenListedMs, REFRESH_PAUSE_MAX_MS)
    return listedDateMs + Math.max(MAIL_DEVICE_CACHE_MS, pauseMs)
  }

  onFetchStarted(newestNumber: number): void {
    this.#request = { newestAtStart: newestNumber }
  }

  onFetchFailed(nowMs: number, random: Random): void {
    const delayMs = backoffMs(this.#failedRequests, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS, random)
    this.#request = undefined
    this.#failedRequests += 1
    this.#retryAtMs = nowMs + delayMs
  }

  /**
   * Records the edge's answer. Returns the number of the last message to which it applies, since it
   * may be out of date for those that were added while the request was in flight.
   */
  onFetched(result: FetchResult, nowMs: number, dateMs: number): number {
    const newestAtStart = this.#request?.newestAtStart ?? 0
    this.#request = undefined
    this.#failedRequests = 0
    this.record.listVersion = result.version
    this.#markCurrent(newestAtStart, dateMs)

    // An empty list can make messages fail, so the newer ones need an answer of their own.
    const hasNewerMessages = result.newestNumber > newestAtStart
    this.isStale = result.isEmpty && hasNewerMessages

    if (result.hasUsableDevice) {
      this.#answersWithoutDevices = 0
    } else {
      this.#pollForNewMailbox(nowMs)
    }

    return newestAtStart
  }

  endBackoff(): void {
    this.#retryAtMs = 0
    this.#failedRequests = 0
  }

  #pollForNewMailbox(nowMs: number): void {
    this.#answersWithoutDevices += 1

    if (!this.hasNoMailbox) {
      this.markStale()
      this.#retryAtMs = nowMs + NEW_MAILBOX_POLL_MS
    }
  }

  #markCurrent(newestNumber: number, dateMs: number): void {
    this.record.listedThrough = Math.max(this.record.listedThrough, newestNumber)
    this.record.listedDateMs = dateMs
  }
}
