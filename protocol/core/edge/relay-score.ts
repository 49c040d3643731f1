// Scores a relay server from the facts that the edge knows, before a client has measured the
// server. The Worker ranks fallback edges and TURN servers by this score, and clients use it to
// rank relays too.

import { milesBetween, type Region } from './regions.ts'

/**
 * The criteria by which a relay is scored. If a value is unknown, the relay gets half of the
 * maximum points for that criterion.
 */
export interface RelayFacts {
  readonly region?: Region | undefined
  readonly latencyMs?: number | undefined
  readonly bandwidthMbps?: number | undefined
  /** The fraction of the server's capacity that is in use, from 0 to 1. */
  readonly load?: number | undefined
  /** The fraction of requests that succeeded, from 0 to 1. */
  readonly reliability?: number | undefined
}

/** The values at which a server gets half of the points for each criterion. */
const HALF_POINTS_AT = { latencyMs: 100, bandwidthMbps: 50, miles: 3_000 } as const
/** The rating of a criterion whose value we do not know. */
const UNKNOWN_RATING = 0.5

/**
 * Returns 0 to 100 points: 40 for latency, 25 for bandwidth, 20 for distance, 10 for load, 5 for
 * reliability.
 */
export function relayScore(relay: RelayFacts, client: Region | undefined): number {
  const { region, latencyMs, bandwidthMbps, load, reliability = UNKNOWN_RATING } = relay
  const isLocated = client !== undefined && region !== undefined

  // Each criterion is rated from 0 to 1.
  const latency =
    latencyMs === undefined
      ? UNKNOWN_RATING
      : HALF_POINTS_AT.latencyMs / (HALF_POINTS_AT.latencyMs + latencyMs)
  const bandwidth =
    bandwidthMbps === undefined
      ? UNKNOWN_RATING
      : bandwidthMbps / (HALF_POINTS_AT.bandwidthMbps + bandwidthMbps)
  const proximity = isLocated
    ? HALF_POINTS_AT.miles / (HALF_POINTS_AT.miles + milesBetween(client, region))
    : UNKNOWN_RATING
  const spareCapacity = load === undefined ? UNKNOWN_RATING : 1 - Math.min(1, Math.max(0, load))

  return 40 * latency + 25 * bandwidth + 20 * proximity + 10 * spareCapacity + 5 * reliability
}
