// Before the outbox can mail a recipient, it must look up the recipient's devices at the edge. This
// file decides when a stream (stream.ts) makes those lookups. A failed lookup is retried with
// backoff, an empty list is polled a few times, and a valid list is refreshed at growing intervals.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import { MAIL_DEVICE_CACHE_MS, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'
import type { StreamRecord } from './types.ts'

/** A new identity opens its mailbox after `connect()`, so we look for it a few times. */
const NEW_MAILBOX_LOOKUPS = 6
const NEW_MAILBOX_POLL_MS = 1_000
/**
 * While mail is unacknowledged, we look for new devices and broken sessions. Each pause is this
 * many times as long as the stream has been quiet, up to the maximum.
 */
const LIST_PAUSE_FACTOR = 30
const LIST_PAUSE_MAX_MS = 6 * HOUR_MS

export class ListLookups {
  /** True if the list must be fetched before more is put into a mailbox. stream.ts sets it. */
  isStale = false
  /** No lookup starts before this time. */
  retryAtMs = 0
  /** While a lookup is in flight, the number of the newest message when it began. */
  #inFlightThrough: number | undefined
  #failures = 0
  #emptyAnswers = 0

  get isInFlight(): boolean {
    return this.#inFlightThrough !== undefined
  }

  /** True once so many answers in a row were empty that the recipient must have no mailbox. */
  get hasGivenUp(): boolean {
    return this.#emptyAnswers >= NEW_MAILBOX_LOOKUPS
  }

  begin(newestNumber: number): void {
    this.#inFlightThrough = newestNumber
  }

  /** Returns the number of the last message to which the lookup's answer applies. */
  end(): number {
    const through = this.#inFlightThrough ?? 0
    this.#inFlightThrough = undefined

    return through
  }

  backOff(nowMs: number, random: Random): void {
    const delayMs = backoffMs(this.#failures, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS, random)
    this.#failures += 1
    this.retryAtMs = nowMs + delayMs
  }

  countAnswer({ hasDevices }: { readonly hasDevices: boolean }): void {
    this.#failures = 0
    this.#emptyAnswers = hasDevices ? 0 : this.#emptyAnswers + 1
  }

  pollForNewMailbox(nowMs: number): void {
    this.isStale = true
    this.retryAtMs = nowMs + NEW_MAILBOX_POLL_MS
  }

  retryNow(): void {
    this.retryAtMs = 0
    this.#failures = 0
  }
}

/**
 * Returns the date on which a list that is not stale should be fetched again. `confirmedThrough` is
 * the last message that any device has acknowledged.
 */
export function nextRefreshDateMs(
  { listedAtMs, listedThrough, usedAtMs, lastNumber }: Omit<StreamRecord, 'devices'>,
  confirmedThrough: number,
): number {
  // If one device has confirmed everything, the others only lack copies, which are not urgent.
  const lacksOnlyCopies = Math.min(confirmedThrough, listedThrough) >= lastNumber
  if (lacksOnlyCopies) {
    return listedAtMs + LIST_PAUSE_MAX_MS
  }

  const pauseMs = Math.min(LIST_PAUSE_FACTOR * (listedAtMs - usedAtMs), LIST_PAUSE_MAX_MS)
  return listedAtMs + Math.max(MAIL_DEVICE_CACHE_MS, pauseMs)
}
