// Renews the lease of a socket on a closed edge. The edge sets no timers for leases, so it tells the client when to come back.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { nowMs, setAlarm } from '../machine-runner.ts'
import type { Edge } from './edge.ts'
import { fetchFromEdge, isNotAllowed } from './edge-fetch.ts'

/** A failed renewal is retried after the first delay, which doubles up to the second. Leases can be as short as a second. */
const RETRY_MS = 250
const RETRY_MAX_MS = 5_000
/** Short enough that several lost requests fit into the 30 s before a lease ends. */
const REQUEST_TIMEOUT_MS = 5_000

interface LeasedSocket {
  readonly edge: Edge
  readonly path: string
  readonly room?: string
  /** Aborts when the socket closes, or when the edge confirms a renewal by announcing the next one. */
  readonly signal: AbortSignal
  /** Called if the edge or the application no longer admits the user. */
  refused(): void
}

/** Handles the socket's message `renew ID DELAY_MS`. */
export function scheduleRenewal(message: string, { edge, path, room, signal, refused }: LeasedSocket): void {
  const [, id = '', delayMs] = message.split(' ')
  const url = edge.address(path)
  url.pathname += '/lease'
  url.searchParams.set('lease', id)
  let failures = 0
  const renew = async () => {
    const attempt = AbortSignal.any([signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)])
    const isRefused = await fetchFromEdge(edge, url.href, { method: 'POST', room, signal: attempt }).then(
      isNotAllowed,
      // Other failures are retried. If they outlast the lease, the edge closes the socket, and reconnecting reports their cause.
      (error) => error instanceof WaypostError && error.code === 'not-allowed',
    )
    if (signal.aborted) return
    if (isRefused) refused()
    else alarm = setAlarm(nowMs() + Math.min(RETRY_MAX_MS, RETRY_MS * 2 ** failures++), renew)
  }
  let alarm = setAlarm(nowMs() + (Number(delayMs) || 0), renew)
  signal.addEventListener('abort', () => alarm.cancel())
}
