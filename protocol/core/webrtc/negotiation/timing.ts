// The timeouts, delays and rates with which machine.ts negotiates a WebRTC connection. The *polite*
// peer is the one that withdraws its offer when both peers send one at once.

import { backoffMs } from '../../base/backoff.ts'

/**
 * An attempt fails if no channel has opened after this time. We need our own timeout because
 * Chromium reports no failure when it cannot resolve any candidate.
 */
export const ATTEMPT_TIMEOUT_MS = 16_000
/**
 * The rate at which a peer may start new connections. The limit is needed because Chromium allows
 * only 500 connections per page, and counts closed ones until they are garbage-collected. Excess
 * offers are dropped, and the peer resends them.
 */
export const OFFERS_PER_SECOND = 1 / 2
export const OFFERS_BURST = 8
/** ICE restarts if an open connection is disconnected for this long. */
export const ICE_RESTART_AFTER_MS = 1_500
/**
 * ICE is restarted this long after the link reports that the path has gone silent. The link itself
 * takes about a second to notice the silence.
 */
export const ICE_RESTART_SILENT_MS = 1_000
/**
 * An ICE restart counts as failed after this time. If the connection is still broken by then, it is
 * closed and a new one is attempted.
 */
export const RESTART_TIMEOUT_MS = 8_000
/**
 * Peers that had a direct connection within the last `RECOVERY_WINDOW_MS` retry with this short
 * backoff, so they reconnect within ten seconds of the path working again.
 */
const RECOVERY_WINDOW_MS = 600_000
const RECOVERY_RETRY_MS = 1_000
const RECOVERY_RETRY_MAX_MS = 8_000
/** The backoff between attempts for peers that have not had a direct connection recently. */
export const ATTEMPT_RETRY_MS = 15_000
export const ATTEMPT_RETRY_MAX_MS = 300_000
/** The polite peer acts this much later than the other, so that their offers rarely cross. */
export const POLITE_DELAY_MS = 1_000
/** After an open connection has closed, the next attempt follows after this delay and a jitter. */
export const RECONNECT_DELAY_MS = 500
export const RECONNECT_JITTER_MS = 1_000

/**
 * The backoff is short if the peers were connected recently, because the path may come back at any
 * moment.
 */
export function retryDelayMs(failures: number, sinceOpenMs: number): number {
  return sinceOpenMs < RECOVERY_WINDOW_MS
    ? backoffMs(failures, RECOVERY_RETRY_MS, RECOVERY_RETRY_MAX_MS)
    : backoffMs(failures, ATTEMPT_RETRY_MS, ATTEMPT_RETRY_MAX_MS)
}
