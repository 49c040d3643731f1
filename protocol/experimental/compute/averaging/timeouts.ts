// How long the peers that average a vector wait for each other's data.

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
 * A peer that joins a group has to download the group's previous average. Returns how long the
 * others allow for that, which is twice the expected time.
 */
export function downloadAllowanceMs(vectorLength: number): number {
  const bits = 32 * vectorLength
  return (2 * bits) / UPLINK_KBPS_ASSUMED
}
