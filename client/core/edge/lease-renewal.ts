// An edge that checks its users keeps each socket open only for a limited time, its *lease*. This
// file renews a lease with an HTTP request, in which the edge checks the user again.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { nowMs, setAlarm } from '../base/clock.ts'
import { fetchFromEdge, type RequestTarget, readDenial } from './edge-fetch.ts'

/**
 * Initial and maximum backoff after a failed renewal. The initial delay is small, because a lease
 * can be as short as a second.
 */
const RETRY_BASE_MS = 250
const RETRY_MAX_MS = 5_000
/**
 * Timeout for a renewal request. It is short enough to allow several attempts in the 30 s before a
 * lease ends.
 */
const REQUEST_TIMEOUT_MS = 5_000

interface LeasedSocket {
  readonly edge: RequestTarget
  readonly path: string
  readonly room?: string | undefined
  readonly leaseHeaders?: Record<string, string> | undefined
  /**
   * Aborted when the socket closes, or when the edge confirms this renewal by scheduling the next
   * one.
   */
  readonly signal: AbortSignal
  /** Called if the edge or the application no longer admits the user. */
  onRefused(): void
}

/**
 * Renews a socket's lease at the time that the edge has requested with the message
 * `renew ID DELAY_MS`.
 */
export function scheduleRenewal(
  message: string,
  { edge, path, room, leaseHeaders = {}, signal, onRefused }: LeasedSocket,
): void {
  const [, id = '', delayMs] = message.split(' ')
  const url = edge.address(path)
  url.pathname += '/lease'
  url.searchParams.set('lease', id)

  // The HTTP response does not end the renewal, even if it reports success. We keep repeating the
  // request until the edge confirms the renewal over the socket, which aborts `signal`.
  let retries = 0
  const renew = async () => {
    // During a sign-out the edge would refuse the renewal, which a browser logs as an error. We
    // wait instead of stopping, because the sign-out may fail.
    if (edge.client.tokens?.isSigningOut) {
      alarm = setAlarm(nowMs() + RETRY_BASE_MS, renew)
      return
    }

    const renewal = fetchFromEdge(edge, url.href, {
      method: 'POST',
      headers: leaseHeaders,
      room,
      signal: AbortSignal.any([signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]),
    })

    // Either the edge's response denies the user access, or the request fails with `not-allowed`.
    const denial = await renewal.then(
      readDenial,
      // Other failures are retried. If the lease ends first, the edge closes the socket, and the
      // attempt to reconnect reports the cause.
      (error) => error instanceof WaypostError && error.code === 'not-allowed',
    )

    if (signal.aborted) {
      return
    }

    if (denial) {
      onRefused()
    } else {
      alarm = setAlarm(nowMs() + backoffMs(retries++, RETRY_BASE_MS, RETRY_MAX_MS), renew)
    }
  }

  let alarm = setAlarm(nowMs() + (Number(delayMs) || 0), renew)
  signal.addEventListener('abort', () => alarm.cancel())
}
