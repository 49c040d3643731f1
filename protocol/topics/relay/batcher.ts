// Collects the messages of a relay object (a Durable Object that distributes a topic) into batches,
// and builds the frames that carry a batch to its subscribers. After each batch the object pauses,
// so that a busy one writes to each socket less often, while an idle one sends at once.

import type { TopicFrame } from '../frames.ts'
import { CERTIFICATE_LIFETIME_MS, SMALL_TOPIC_BELOW } from '../limits.ts'
import type { RelaySettings } from './limits.ts'
import { hasDrifted } from './tree.ts'
import type { QueuedMessage } from './types.ts'

/** A busy object extends its batching pause by this much for each call to another object. */
const CALL_PAUSE_MS = 1
/**
 * Subscribers verify a message with its publisher's short-lived certificate. A certificate younger
 * than this is pushed to all subscribers before its first message. Older certificates are sent on
 * request.
 */
const NEW_CERTIFICATE_MS = 10_000

export class Batcher {
  readonly #settings: RelaySettings
  #queue: QueuedMessage[] = []
  #pausedUntilMs = 0
  /** The topic's size (its number of subscribers) as we last announced it. */
  #announcedSize: number | undefined

  constructor(settings: RelaySettings) {
    this.#settings = settings
  }

  get hasMessages(): boolean {
    return this.#queue.length > 0
  }

  /** Until this time, new messages wait, so that they share one write. */
  get pausedUntilMs(): number {
    return this.#pausedUntilMs
  }

  add(queued: QueuedMessage): void {
    this.#queue.push(queued)
  }

  takeBatch(): readonly QueuedMessage[] {
    const batch = this.#queue
    this.#queue = []
    return batch
  }

  /**
   * Returns the frames to write to all subscribers: the messages, preceded by the topic's size and
   * by new certificates where necessary. That size and those certificates then count as announced.
   */
  buildFrames(batch: readonly QueuedMessage[], topicSize: number, nowMs: number): TopicFrame[] {
    const frames: TopicFrame[] = []

    if (this.#shouldAnnounceSize(topicSize, batch)) {
      frames.push({ kind: 'size', size: topicSize })
      this.#announcedSize = topicSize
    }

    for (const { message, cached } of batch) {
      if (isCertificateNew(cached.certificate, nowMs) && !cached.isAnnounced) {
        frames.push({ kind: 'certificate', certificate: cached.certificate })
      }

      cached.isAnnounced = true
      frames.push({ kind: 'message', message })
    }

    return frames
  }

  /** The more sockets and objects a batch had to reach, the longer we collect the next one. */
  pause({ sockets, calls }: { sockets: number; calls: number }, nowMs: number): void {
    const socketsMs = (sockets * this.#settings.TOPIC_PAUSE_MICROSECONDS) / 1_000
    this.#pausedUntilMs = nowMs + socketsMs + calls * CALL_PAUSE_MS
  }

  #shouldAnnounceSize(topicSize: number, batch: readonly QueuedMessage[]): boolean {
    // Any change is announced if we write to the sockets anyway, or if there are few of them.
    if (batch.length > 0 || topicSize <= SMALL_TOPIC_BELOW) {
      return topicSize !== this.#announcedSize
    }

    // Otherwise only a substantial change is worth a write to every socket.
    return hasDrifted(topicSize, this.#announcedSize)
  }
}

function isCertificateNew(certificate: { readonly expiresAtMs: number }, nowMs: number): boolean {
  const createdAtMs = certificate.expiresAtMs - CERTIFICATE_LIFETIME_MS
  return nowMs - createdAtMs < NEW_CERTIFICATE_MS
}
