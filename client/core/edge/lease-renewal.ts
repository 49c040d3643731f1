// Renews a socket's lease with an HTTP request, in which the edge checks the user again.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import type { Edge } from './edge.ts'
import { fetchFromEdge, readDenial } from './edge-fetch.ts'

/**
 * Initial and maximum backoff after a failed renewal. The initial delay is small, because a lease
 * can be as short as a second.
 */
const RETRY_BASE_MS = 250
const RETRY_MAX_MS = 5_000
/**
 * Timeout for a renewal request. The edge asks for a renewal up to 30 s before the lease ends,
 * which leaves time for several attempts.
 */
const REQUEST_TIMEOUT_MS = 5_000

export interface LeasedSocket {
  readonly edge: Edge
  readonly path: string
  /** The room, topic or document that the token must cover, if any. */
  readonly scope: string | undefined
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
 * Renews a socket's lease after a delay. An HTTP response does not end the renewal, even if it
 * reports success. We repeat the request until the edge confirms the renewal over the socket, which
 * aborts `signal`.
 */
export function scheduleRenewal(leaseId: string, delayMs: number, socket: LeasedSocket): void {
  const { edge, signal, onRefused } = socket
  let alarm: Alarm | undefined
  let retries = 0

  function renewIn(ms: number): void {
    alarm = setAlarm(nowMs() + ms, renew)
  }

  async function renew(): Promise<void> {
    // During a sign-out the edge would refuse the renewal, which a browser logs as an error. We
    // wait instead of stopping, because the sign-out may fail.
    if (edge.client.tokens?.isSigningOut) {
      return renewIn(RETRY_BASE_MS)
    }

    const { isRefused } = await requestRenewal(leaseId, socket)
    if (signal.aborted) {
      return
    }

    if (isRefused) {
      onRefused()
    } else {
      renewIn(backoffMs(retries++, RETRY_BASE_MS, RETRY_MAX_MS))
    }
  }

  renewIn(delayMs)
  signal.addEventListener('abort', () => alarm?.cancel())
}

async function requestRenewal(
  leaseId: string,
  { edge, path, scope, leaseHeaders = {}, signal }: LeasedSocket,
): Promise<{ isRefused: boolean }> {
  const url = edge.urlOf(path)
  url.pathname += '/lease'
  url.searchParams.set('lease', leaseId)

  try {
    const response = await fetchFromEdge(edge, url.href, {
      method: 'POST',
      headers: leaseHeaders,
      room: scope,
      signal: AbortSignal.any([signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]),
    })
    return { isRefused: (await readDenial(response)) !== undefined }
  } catch (error) {
    // Other failures are retried. If the lease ends first, the edge closes the socket, and the
    // attempt to reconnect reports the cause.
    return { isRefused: error instanceof WaypostError && error.code === 'not-allowed' }
  }
}
