// Before the outbox can mail a recipient, it must look up the list of the recipient's devices at
// the edge. This file decides when. A failed lookup is retried with backoff, an empty list is
// polled a few times, and a valid list is refreshed at growing intervals.
//
// Each *stream* (stream.ts) makes its own lookups. A stream is the sequence of numbered messages to
// one recipient at one priority.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import { MAIL_DEVICE_CACHE_MS, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'
import type { StreamRecord } from './types.ts'

/** A recipient that has only just connected may have no mailbox yet, so we look a few times. */
const NEW_MAILBOX_LOOKUPS = 6
const NEW_MAILBOX_POLL_MS = 1_000
/**
 * The pause before a refresh is this many times the age that the newest message had at the last
 * lookup, up to the maximum.
 */
const LIST_PAUSE_FACTOR = 30
const LIST_PAUSE_MAX_MS = 6 * HOUR_MS

export class ListLookups {
  /**
   * True if we must fetch the list before we send more mail to a mailbox. The stream sets this when
   * it has no list, or suspects that the devices have changed.
   */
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

  /** Returns the number that `begin` was given. The answer may be too old for later messages. */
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
  // A refresh is not urgent once the recipient has every message on at least one device, and our
  // list is newer than all of those messages.
  const hasAllArrived = confirmedThrough >= lastNumber
  const isListNewerThanMessages = listedThrough >= lastNumber
  if (hasAllArrived && isListNewerThanMessages) {
    return listedAtMs + LIST_PAUSE_MAX_MS
  }

  const newestMessageAgeMs = listedAtMs - usedAtMs
  const pauseMs = Math.min(LIST_PAUSE_FACTOR * newestMessageAgeMs, LIST_PAUSE_MAX_MS)
  return listedAtMs + Math.max(MAIL_DEVICE_CACHE_MS, pauseMs)
}
