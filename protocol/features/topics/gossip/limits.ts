// The settings of gossip between subscribers, and the limits that the gossip modules share.

import type { Rate } from '../../../core/base/token-bucket.ts'
import { PUBLISH_RATE, RELAYED_AGE_MAX_MS, RELAYED_AHEAD_MAX_MS } from '../limits.ts'

/**
 * Tunes how the subscribers of a topic recover lost messages from each other. Durations are in
 * milliseconds.
 */
export interface GossipSettings {
  /** Maximum delay before the ids of new messages are announced to neighbours. Default: 1,000. */
  readonly heartbeatMs: number
  /**
   * How long to wait for a missing message from one source before requesting it from the next one.
   * Default: 300.
   */
  readonly wantMs: number
  /**
   * How long a publisher waits for the relay's confirmation before it sends the message directly to
   * its neighbours. Default: 1,500.
   */
  readonly relayTimeoutMs: number
  /**
   * How long a publisher waits for any neighbour to announce a message that the relay has
   * confirmed. If none does, the publisher sends the message directly to its neighbours. Default:
   * 2,000.
   */
  readonly echoTimeoutMs: number
  /**
   * How long the relay must deliver without gaps before a subscriber stops asking its neighbours
   * for full messages. Default: 10,000.
   */
  readonly stableMs: number
  /**
   * How often a subscriber tests its neighbours by requesting a message that it already has.
   * Default: 60,000.
   */
  readonly probeMs: number
  /**
   * How long a neighbour has to deliver a requested message before that counts against its score.
   * Default: 3,000.
   */
  readonly promiseMs: number
  /**
   * How long the relay may lag behind a neighbour before we conclude that the relay has missed a
   * message. Default: 1,000.
   */
  readonly gapMs: number
  /**
   * Maximum size of the cache of messages that neighbours can request. When it is full, the oldest
   * messages are evicted, but their ids are remembered. Default: 8 MiB.
   */
  readonly cacheBytesMax: number
}

export const GOSSIP_DEFAULTS: GossipSettings = {
  heartbeatMs: 1_000,
  wantMs: 300,
  relayTimeoutMs: 1_500,
  echoTimeoutMs: 2_000,
  stableMs: 10_000,
  probeMs: 60_000,
  promiseMs: 3_000,
  gapMs: 1_000,
  cacheBytesMax: 8 * 2 ** 20,
}

/**
 * Subscribers accept twice the range of timestamps that the relay does, so that a small clock error
 * does not make them reject a relayed message as stale.
 */
export const AGE_MAX_MS = 2 * RELAYED_AGE_MAX_MS
export const AHEAD_MAX_MS = 2 * RELAYED_AHEAD_MAX_MS
/**
 * The tolerated error of a publisher's clock when we decide whether a message predates our
 * subscription.
 */
export const CLOCK_ERROR_MS = 5_000
/**
 * The rate limit for each neighbour's frames. A second limit with the same rate applies to all
 * messages whose first copy arrives over a direct link. Anything beyond either limit is dropped.
 */
export const MESH_RATE: Rate = {
  perSecond: 2 * PUBLISH_RATE.perSecond,
  burst: 2 * PUBLISH_RATE.burst,
}
