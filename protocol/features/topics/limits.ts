// Limits that a topic's subscribers share with its relay.

import type { Rate } from '../../core/base/token-bucket.ts'

/**
 * Maximum size of a message body after compression and encryption. The whole message must fit into
 * a frame, whose length field has 16 bits.
 */
export const BODY_BYTES_MAX = 60 * 1_024
/** Maximum size of a body after decompression. Subscribers drop messages that inflate beyond it. */
export const INFLATED_BYTES_MAX = 2 ** 20
/**
 * Lifetime of a certificate. On an edge that requires tokens, a user who may still read but no
 * longer send can publish through other subscribers for this long.
 */
export const CERTIFICATE_LIFETIME_MS = 3_600_000
/**
 * Maximum number of certificates that a relay object or subscriber caches. An evicted certificate
 * is requested again when needed.
 */
export const CERTIFICATES_MAX = 1_000
/**
 * The relay refuses messages older than this, so their publishers then sign them again with a new
 * timestamp.
 */
export const RELAYED_AGE_MAX_MS = 60_000
/**
 * The relay refuses messages that are timestamped more than this far in the future. Publishers
 * synchronize their clocks with the relay.
 */
export const RELAYED_AHEAD_MAX_MS = 15_000
/**
 * How far back a relay object replays messages to a subscriber that reconnects. The subscriber
 * requests every message since its last sign of life from the old socket. That can be a whole ping
 * interval before the outage. This value covers that interval, an outage of 30 s and the maximum
 * reconnect delay. A subscriber that was disconnected for longer receives `missed`.
 */
export const REPLAY_MS = 90_000
/**
 * In topics below this size, subscribers are told the exact size, and publishers also send over
 * their direct links.
 */
export const SMALL_TOPIC_BELOW = 10
/** The rate limit of a single publisher. A `send` that exceeds it fails with `rate-limited`. */
export const PUBLISH_RATE: Rate = { perSecond: 100, burst: 200 }
/**
 * Interval at which a subscriber pings its relay. Cloudflare answers these pings without waking the
 * Durable Object.
 */
export const TOPIC_PING_MS = 30_000
/**
 * Approximate number of subscribers that send a `sweep` with their next ping, whatever the topic's
 * size. A relay has no timer, so an idle topic would otherwise keep counting subscribers that have
 * vanished.
 */
export const TOPIC_SWEEPERS = 3
/** Maximum number of ids in one `have` or `want` frame. A longer frame is malformed. */
export const IDS_MAX = 64
/**
 * Limits one batch of frames from a peer: its size, its number of frames, and how many of those
 * frames are lists of ids. These limits bound the cost of decoding, because a batch is decoded
 * before any rate limit applies.
 */
export const PEER_BATCH_MAX = { bytes: 512 * 1_024, frames: 512, lists: 16 } as const

/**
 * Rate limits charge one unit per kilobyte, and at least one per message, so that they also limit
 * bandwidth.
 */
export function messageCost({ bytes }: { readonly bytes: Uint8Array }): number {
  return Math.max(1, bytes.length / 1_024)
}

/**
 * Returns the part of a rate limit that a message may use. Unreliable messages leave half of the
 * burst untouched, so they get only the capacity that reliable messages do not need.
 */
export function rateFor(rate: Rate, { isReliable }: { readonly isReliable: boolean }): Rate {
  return isReliable ? rate : { perSecond: rate.perSecond, burst: rate.burst / 2 }
}

/** Returns true if a relay accepts a message with this timestamp. */
export function isRelayable(timeMs: number, edgeMs: number): boolean {
  return timeMs >= edgeMs - RELAYED_AGE_MAX_MS && timeMs <= edgeMs + RELAYED_AHEAD_MAX_MS
}

/** Returns true if a message with this timestamp falls within the lifetime of its certificate. */
export function isCertificateValidAt(
  certificate: { readonly expiresAtMs: number },
  timeMs: number,
): boolean {
  const lifeLeftMs = certificate.expiresAtMs - timeMs
  return lifeLeftMs >= 0 && lifeLeftMs <= CERTIFICATE_LIFETIME_MS
}

// ---- the number of groups -----------------------------------------------------------------------

/**
 * Upper bound on the average group size. Once a topic has several groups, the average is more than
 * half of this value.
 */
const GROUP_SIZE_MAX = 128
/**
 * Subscribers change groups only once the topic's size has passed a threshold by this factor, so
 * that a size near the threshold does not cause constant regrouping.
 */
const HYSTERESIS = 1.25
/**
 * Subscribers wait for a random time between this delay and twice this delay before regrouping, so
 * that they do not all move at once.
 */
export const REGROUP_MS = 10_000

/**
 * Returns the number of groups for a topic of this size. The number is a power of two, so half of
 * each group stays together when the topic doubles in size.
 */
export function groupCount(size: number): number {
  return 2 ** Math.max(0, Math.ceil(Math.log2(size / GROUP_SIZE_MAX)))
}

/**
 * `oldCount` is the number of groups that the topic had when the subscriber was assigned to its
 * groups.
 */
export function needsOtherGroups(size: number, oldCount: number): boolean {
  return groupCount(size / HYSTERESIS) > oldCount || groupCount(size * HYSTERESIS) < oldCount
}
