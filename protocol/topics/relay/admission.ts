// Decides whether a relay object (a Durable Object that distributes a topic) accepts what its
// subscribers send. These checks are cheap, so they run before any signature is verified.
//
// A *publisher key* is the short-lived record with which a peer's messages are verified. Each
// message names its key by an id, its `session`.

import { type Rate, take } from '../../core/base/token-bucket.ts'
import { FairRate } from '../fair-rate.ts'
import type { RefusalReason, TopicFrame } from '../frames.ts'
import { isKeyValidAt, isRelayable, messageCost, PUBLISH_RATE } from '../limits.ts'
import { messageTimeMs, type PublisherKey, type TopicMessage } from '../message.ts'
import type { KeyCache } from './key-cache.ts'
import type { RelaySettings } from './limits.ts'
import type { ReplayLog } from './replay-log.ts'
import type { Subscriber } from './types.ts'

/**
 * The rate limit of one socket. An honest client stays below it even when it resends a burst.
 * Sockets that exceed it are closed with `flooding`.
 */
const SOCKET_RATE: Rate = { perSecond: 2 * PUBLISH_RATE.perSecond, burst: 5 * PUBLISH_RATE.burst }
/** A new publisher key is expensive because it evicts another one from a full cache. */
const NEW_PUBLISHER_KEY_COST = 50
/**
 * The rate-limit cost of frames other than messages. `wantGroups` makes the object compute keyed
 * hashes, and `resume` makes it send its whole replay log. Honest clients rarely send either.
 */
const FRAME_COST: Partial<Record<TopicFrame['kind'], number>> = {
  publisherKey: 5,
  wantPublisherKey: 2,
  wantGroups: 100,
  resume: 300,
}
const OTHER_FRAME_COST = 1

interface Submission {
  readonly subscriber: Subscriber
  /** The subscriber's own message, or that of a neighbour which could not reach a relay. */
  readonly message: TopicMessage
  /** False if the subscriber's access is read-only. */
  readonly maySend: boolean
}

type Decision =
  /** The message is accepted if its signature matches this key. */
  | { readonly kind: 'verify'; readonly publisherKey: PublisherKey }
  /** The message goes no further, and the subscriber is sent this frame. */
  | { readonly kind: 'reply'; readonly frame: TopicFrame }

export class Admission {
  readonly #topicRate: FairRate
  readonly #publisherKeys: KeyCache
  readonly #log: ReplayLog

  constructor(settings: RelaySettings, publisherKeys: KeyCache, log: ReplayLog) {
    const perSecond = settings.TOPIC_MESSAGES_PER_SECOND
    this.#topicRate = new FairRate({ perSecond, burst: 2 * perSecond })
    this.#publisherKeys = publisherKeys
    this.#log = log
  }

  /** Decides what becomes of a message, and charges one that passes to the topic's rate limit. */
  decide({ subscriber, message, maySend }: Submission, nowMs: number): Decision {
    const { id, session } = message
    const cachedKey = this.#publisherKeys.get(session)

    // A read-only subscriber may only submit the messages of others. Without the publisher key, we
    // cannot tell whose message this is, so we refuse it too.
    const mayBeOwn = cachedKey === undefined || cachedKey.publisherKey.peer === subscriber.peer
    if (!maySend && mayBeOwn) {
      return refuse(id, 'not-allowed')
    }

    // The message was sent again, for example after a reconnect, so we only acknowledge it.
    if (this.#log.has(id)) {
      return { kind: 'reply', frame: { kind: 'have', ids: [id] } }
    }

    // The timestamp may be too old or too far ahead, and both are called `stale`. We check it
    // first, because we may refuse the key of a publisher whose clock is ahead, and would then keep
    // asking for that key.
    const timeMs = messageTimeMs(id, nowMs)
    if (!isRelayable(timeMs, nowMs)) {
      return refuse(id, 'stale')
    }

    if (cachedKey === undefined) {
      return { kind: 'reply', frame: { kind: 'wantPublisherKey', session } }
    }

    const { publisherKey, isAnnounced } = cachedKey
    if (!isKeyValidAt(publisherKey, timeMs)) {
      return refuse(id, 'stale')
    }

    // Messages submitted for others are counted separately, so that they cannot use up the
    // subscriber's own share.
    const isOwn = publisherKey.peer === subscriber.peer
    const sender = isOwn ? subscriber.address : `${subscriber.address} for others`

    // The first message with a key also pays for sending that key to the subscribers.
    const keyCost = isAnnounced ? 0 : messageCost(publisherKey)
    const cost = messageCost(message) + keyCost
    const charge = this.#topicRate.take(sender, message, cost, nowMs)
    if (!charge.ok) {
      return refuse(id, 'rate-limited', charge.retryAfterMs)
    }

    return { kind: 'verify', publisherKey }
  }

  /** Charges the topic's rate limit for a message that another relay object has admitted. */
  chargeForwarded(message: TopicMessage, nowMs: number): void {
    this.#topicRate.chargeForwarded(message, messageCost(message), nowMs)
  }

  /** Charges a frame of any kind to its socket's rate limit. Returns false if that is exceeded. */
  tryChargeFrame(subscriber: Subscriber, frame: TopicFrame, nowMs: number): boolean {
    // The token bucket is not saved, because it refills before the object can hibernate.
    const paid = take(subscriber.paidUntilMs, SOCKET_RATE, this.#frameCost(frame), nowMs)
    if (paid.ok) {
      subscriber.paidUntilMs = paid.paidUntilMs
    }

    return paid.ok
  }

  #frameCost(frame: TopicFrame): number {
    if (frame.kind === 'message') {
      return messageCost(frame.message)
    }

    if (frame.kind === 'publisherKey' && !this.#publisherKeys.isVerified(frame.publisherKey)) {
      return NEW_PUBLISHER_KEY_COST
    }

    return FRAME_COST[frame.kind] ?? OTHER_FRAME_COST
  }
}

function refuse(id: string, reason: RefusalReason, retryAfterMs = 0): Decision {
  return { kind: 'reply', frame: { kind: 'refused', id, reason, retryAfterMs } }
}
