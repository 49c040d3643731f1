// Limits that the relay and the subscribers of a topic share.

import type { Rate } from '../core/base/token-bucket.ts'

/** The body of a message, after compression and encryption. A frame's length has 16 bits. Above: `too-large`. */
export const BODY_BYTES_MAX = 60 * 1_024
/** A body after decompression. Subscribers drop a message that inflates further. */
export const INFLATED_BYTES_MAX = 2 ** 20
/** A speaker key is valid this long. A forger must break Ed25519 within this time. */
export const SPEAKER_LIFETIME_MS = 3_600_000
/** Speakers that a relay object or a subscriber remembers, at 5.3 kB each. A forgotten one is requested again. */
export const SPEAKERS_MAX = 1_000
/** The relay refuses older messages. So a publisher resends a message for this long at most. */
export const RELAYED_AGE_MAX_MS = 60_000
/** The relay refuses messages that are dated further ahead. Publishers take their time from the relay. */
export const RELAYED_AHEAD_MAX_MS = 15_000
/**
 * How far back a relay object replays messages to a subscriber that reconnects. A subscriber asks from its last proof that the
 * old socket worked, which can be a whole ping period before an outage. This covers that period, an outage of 30 s and the
 * longest wait before the next attempt. Above: `missed`.
 */
export const REPLAY_MS = 90_000
/** Below this size the relay lists the subscribers, and a publisher with a link to each uses the links. */
export const SMALL_TOPIC_BELOW = 10
/** The messages of one publisher. Above: `rate-limited`. */
export const PUBLISH_RATE: Rate = { perSecond: 100, burst: 200 }
/** A subscriber pings its relay this often. The platform answers without waking the object. */
export const TOPIC_PING_MS = 30_000
/** Ids in one `have` or `want`. A longer frame is malformed. */
export const IDS_MAX = 64
/** One message of a peer, to the relay or to a neighbour. This bounds the work of decoding it, which comes before any rate limit. */
export const PEER_BATCH_MAX = { bytes: 512 * 1_024, frames: 512, lists: 16 } as const

/** Rates count a message once for each kilobyte, so that they bound bytes too. */
export function costOf({ bytes }: { readonly bytes: Uint8Array }): number {
  return Math.max(1, bytes.length / 1_024)
}
