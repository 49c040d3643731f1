// Decides how to send to a peer whose link is slow or has a high latency. On such a link, messages
// are collected for a moment and then sent together, which saves packets.

import { SLOW_KBPS } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'
import type { Congestion } from './pacer.ts'
import type { SendPolicy } from './types.ts'

/** A link counts as high-latency above this round-trip time. */
const FAR_ROUND_TRIP_MS = 200
/** How long messages are collected on a slow link, and on one with a high latency. */
const SLOW_BATCH_MS = 100
const FAR_BATCH_MS = 20
/** The rate at which a link was congested counts as its capacity for this long. */
const CONGESTION_MEMORY_MS = 60_000

interface LinkMeasurements {
  readonly roundTripMs: number | undefined
  readonly lastCongestion: Congestion | undefined
}

export function chooseSendPolicy(
  { roundTripMs = 0, lastCongestion }: LinkMeasurements,
  { uploadKbps, peerUploadKbps }: ConnectionSettings,
  nowMs: number,
): SendPolicy {
  const wasRecentlyCongested =
    lastCongestion !== undefined && nowMs < lastCongestion.atMs + CONGESTION_MEMORY_MS
  const capacityKbps = wasRecentlyCongested ? lastCongestion.kbps : Number.POSITIVE_INFINITY
  if (Math.min(uploadKbps, peerUploadKbps, capacityKbps) < SLOW_KBPS) {
    return { batchMs: SLOW_BATCH_MS, isSlow: true }
  }

  const isFar = roundTripMs > FAR_ROUND_TRIP_MS
  return { batchMs: isFar ? FAR_BATCH_MS : 0, isSlow: false }
}
