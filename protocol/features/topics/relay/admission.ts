// Decides whether a relay object accepts what its subscribers send. These checks are cheap, so they
// run before any signature is verified.

import { type Rate, take } from '../../../core/base/token-bucket.ts'
import { FairRate } from '../fair-rate.ts'
import type { RefusalReason, TopicFrame } from '../frames.ts'
import { isCertificateValidAt, isRelayable, messageCost, PUBLISH_RATE } from '../limits.ts'
import { type Certificate, messageTimeMs, type TopicMessage } from '../message.ts'
import type { CertificateCache } from './certificate-cache.ts'
import type { RelaySettings } from './limits.ts'
import type { ReplayLog } from './replay-log.ts'
import type { Subscriber } from './types.ts'

/**
 * The rate limit of one socket. An honest client stays below it even when it resends a burst.
 * Sockets that exceed it are closed with `flooding`.
 */
const SOCKET_RATE: Rate = { perSecond: 2 * PUBLISH_RATE.perSecond, burst: 5 * PUBLISH_RATE.burst }
/** A new certificate is expensive because it evicts another one from a full cache. */
const NEW_CERTIFICATE_COST = 50
/**
 * The rate-limit cost of frames other than messages. `wantGroups` makes the object compute keyed
 * hashes, and `resume` makes it send its whole replay log. Honest clients rarely send either.
 */
const FRAME_COST: Partial<Record<TopicFrame['kind'], number>> = {
  certificate: 5,
  wantCertificate: 2,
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
  /** The message is accepted if its signature matches this certificate. */
  | { readonly kind: 'verify'; readonly certificate: Certificate }
  /** The message goes no further, and the subscriber is sent this frame. */
  | { readonly kind: 'reply'; readonly frame: TopicFrame }

export class Admission {
  readonly #topicRate: FairRate
  readonly #certificates: CertificateCache
  readonly #log: ReplayLog

  constructor(settings: RelaySettings, certificates: CertificateCache, log: ReplayLog) {
    const perSecond = settings.TOPIC_MESSAGES_PER_SECOND
    this.#topicRate = new FairRate({ perSecond, burst: 2 * perSecond })
    this.#certificates = certificates
    this.#log = log
  }

  /** Decides what becomes of a message, and charges one that passes to the topic's rate limit. */
  decide({ subscriber, message, maySend }: Submission, nowMs: number): Decision {
    const { id, certificateId } = message
    const cached = this.#certificates.get(certificateId)

    // A read-only subscriber may only submit the messages of others. Without the certificate, we
    // cannot tell whose message this is, so we refuse it too.
    const mayBeOwn = cached === undefined || cached.certificate.peer === subscriber.peer
    if (!maySend && mayBeOwn) {
      return refuse(id, 'not-allowed')
    }

    // The message was sent again, for example after a reconnect, so we only acknowledge it.
    if (this.#log.has(id)) {
      return { kind: 'reply', frame: { kind: 'duplicate', id } }
    }

    // The timestamp may be too old or too far ahead, and both are called `stale`. We check it
    // before asking for a certificate, because we may refuse the certificate of a publisher whose
    // clock is ahead, and would then keep asking for it.
    const timeMs = messageTimeMs(id, nowMs)
    if (!isRelayable(timeMs, nowMs)) {
      return refuse(id, 'stale')
    }

    if (cached === undefined) {
      return { kind: 'reply', frame: { kind: 'wantCertificate', certificateId } }
    }

    const { certificate, isAnnounced } = cached
    if (!isCertificateValidAt(certificate, timeMs)) {
      return refuse(id, 'stale')
    }

    // Messages submitted for others are counted separately, so that they cannot use up the
    // subscriber's own share.
    const isOwn = certificate.peer === subscriber.peer
    const sender = isOwn ? subscriber.address : `${subscriber.address} for others`

    // The first message with a certificate also pays for sending it to the subscribers.
    const certificateCost = isAnnounced ? 0 : messageCost(certificate)
    const cost = messageCost(message) + certificateCost
    const charge = this.#topicRate.take(sender, message, cost, nowMs)
    if (!charge.ok) {
      return refuse(id, 'rate-limited', charge.retryAfterMs)
    }

    return { kind: 'verify', certificate }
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

    if (frame.kind === 'certificate' && !this.#certificates.isVerified(frame.certificate)) {
      return NEW_CERTIFICATE_COST
    }

    return FRAME_COST[frame.kind] ?? OTHER_FRAME_COST
  }
}

function refuse(id: string, reason: RefusalReason, retryAfterMs = 0): Decision {
  return { kind: 'reply', frame: { kind: 'refused', id, reason, retryAfterMs } }
}
