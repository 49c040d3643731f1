// How long the peers that average a vector wait for each other's data.

import type { ReadyPeer } from './types.ts'
import { UPLINK_KBPS_ASSUMED } from './uplinks.ts'

/** A transfer has stalled if nothing arrives for this multiple of its estimated duration. */
const STALL_ESTIMATES = 4
const STALL_MS_MIN = 10_000
/** Even if data keeps trickling in, a transfer may take at most this many stall timeouts. */
const STALLS_MAX = 30

interface Transfer {
  readonly beganAtMs: number
  readonly estimatedMs: number
  /** When data last arrived. */
  readonly progressAtMs: number
  /** Multiplies the timeout, for a transfer whose sender must first wait for others. Default: 1. */
  readonly waitFactor?: number
}

/** Returns when to give up on a transfer, unless more data arrives before then. */
export function stallDeadlineMs(transfer: Transfer): number {
  const { beganAtMs, estimatedMs, progressAtMs, waitFactor = 1 } = transfer
  const stallMs = waitFactor * Math.max(STALL_MS_MIN, STALL_ESTIMATES * estimatedMs)
  const quietSinceMs = Math.max(beganAtMs, progressAtMs)

  return Math.min(beganAtMs + STALLS_MAX * stallMs, quietSinceMs + stallMs)
}

/**
 * Returns how long a peer waits for its group. The others may still be busy with the transfers of
 * their last round, of which the longest is a new peer's download of the previous average. So we
 * add twice the expected time of that download to what the application has asked for.
 */
export function gatherMs({
  waitMs,
  vectorLength,
}: Pick<ReadyPeer, 'waitMs' | 'vectorLength'>): number {
  const bits = 32 * vectorLength
  return waitMs + (2 * bits) / UPLINK_KBPS_ASSUMED
}
