// The settings and limits of gossip between subscribers.

import type { Rate } from '../../core/base/token-bucket.ts'
import { PUBLISH_RATE, RELAYED_AGE_MAX_MS, RELAYED_AHEAD_MAX_MS, REPLAY_MS } from '../limits.ts'

export interface GossipSettings {
  /** Ids of new messages go to the neighbours within this time. Default: 1,000. */
  readonly heartbeatMs: number
  /** How long a missing message is awaited from one source before the next is asked. Default: 300. */
  readonly wantMs: number
  /** A publisher sends to its neighbours if the relay has not answered by then. Default: 1,500. */
  readonly relayTimeoutMs: number
  /** It also does if no neighbour has the message this long after the relay took it. Default: 2,000. */
  readonly echoTimeoutMs: number
  /** A subscriber asks for ids again, in place of bodies, after its relay missed nothing for this long. Default: 10,000. */
  readonly calmMs: number
  /** How often a subscriber tests its neighbours by asking for a message that it has. Default: 60,000. */
  readonly probeMs: number
  /** A neighbour has broken its promise if a wanted message has not come by then. Default: 3,000. */
  readonly promiseMs: number
  /** The relay has missed a message if it has not brought it this long after a neighbour did. Default: 1,000. */
  readonly gapMs: number
  /** Bodies that are kept for neighbours. Above this, the oldest are known by id only. Default: 8 MiB. */
  readonly keptBytesMax: number
}

export const GOSSIP_DEFAULTS: GossipSettings = {
  heartbeatMs: 1_000,
  wantMs: 300,
  relayTimeoutMs: 1_500,
  echoTimeoutMs: 2_000,
  calmMs: 10_000,
  probeMs: 60_000,
  promiseMs: 3_000,
  gapMs: 1_000,
  keptBytesMax: 8 * 2 ** 20,
}

/** Subscribers accept twice the age and lead that the relay does, so a message that it took is never stale. */
export const AGE_MAX_MS = 2 * RELAYED_AGE_MAX_MS
export const AHEAD_MAX_MS = 2 * RELAYED_AHEAD_MAX_MS
/** Neighbours' messages from before the subscription are dropped. This allows for the error of a publisher's clock. */
export const CLOCK_ERROR_MS = 5_000
/** Ids of recent messages that a new neighbour gets. */
export const CATCH_UP_IDS_MAX = 256
/** The rate of one neighbour's frames, and of all messages that come first over links. Above: dropped. */
export const MESH_RATE: Rate = { perSecond: 2 * PUBLISH_RATE.perSecond, burst: 2 * PUBLISH_RATE.burst }
/** The cost of an id in that rate. */
export const ID_COST = 0.1
/** Messages of neighbours that a subscriber hands to its own relay, each with its speaker. Above: only passed on. */
export const HAND_OVER_RATE: Rate = { perSecond: 6, burst: 36 }
/** Messages of one source that wait for their speaker, and how long. Above: dropped, which ends in `missed` unless another copy comes. */
export const HELD = { costMax: 2_000, ms: REPLAY_MS, askAgainMs: 5_000 } as const
/** How long the relay and the neighbours have to bring a message that we know to be missing. Above: `missed`. */
export const REPAIR_MS = 10_000
/** Missing messages that a subscriber waits for at once. Above: `missed`. */
export const MISSING_IDS_MAX = 2_000
/** A lasting cause of loss, such as a slow connection, is reported at most this often. */
export const MISSED_EVERY_MS = 5_000
/** A probe asks for a message of at most this size, this long after it came. */
export const PROBE = { bytesMax: 4_096, afterMs: 5_000 } as const
/** A relay that restarts may lose what it took last. So a publisher resends the messages of this time. */
export const RESENT_MS = 5_000
