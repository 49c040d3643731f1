// Collects the messages of a relay object (a Durable Object that distributes a topic) into batches,
// and builds the frames that carry a batch to its subscribers. After each batch the object pauses,
// so that a busy one writes to each socket less often, while an idle one sends at once.

import type { TopicFrame } from '../frames.ts'
import { PUBLISHER_KEY_LIFETIME_MS, SMALL_TOPIC_BELOW } from '../limits.ts'
import type { RelaySettings } from './limits.ts'
import { hasDrifted } from './tree.ts'
import type { QueuedMessage } from './types.ts'

/** A busy object extends its batching pause by this much for each call to another object. */
const CALL_PAUSE_MS = 1
/**
 * A publisher key younger than this is pushed to all subscribers before its first message. Older
 * keys are sent on request.
 */
const NEW_PUBLISHER_KEY_MS = 10_000

export class Batcher {
  readonly #settings: RelaySettings
  #queue: QueuedMessage[] = []
  #pausedUntilMs = 0
  /** The size of the topic that our subscribers were last told. */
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
   * by new publisher keys where necessary. That size and those keys then count as announced.
   */
  buildFrames(batch: readonly QueuedMessage[], topicSize: number, nowMs: number): TopicFrame[] {
    const frames: TopicFrame[] = []

    // An exact size is sent along with messages, or if the topic is small. Otherwise only a
    // substantial change is worth a write to every socket.
    const hasSizeChanged = topicSize !== this.#announcedSize
    const needsExactSize = batch.length > 0 || topicSize <= SMALL_TOPIC_BELOW
    const isSizeDue = needsExactSize ? hasSizeChanged : hasDrifted(topicSize, this.#announcedSize)
    if (isSizeDue) {
      frames.push({ kind: 'size', size: topicSize })
      this.#announcedSize = topicSize
    }

    for (const { message, cachedKey } of batch) {
      const createdAtMs = cachedKey.publisherKey.expiresAtMs - PUBLISHER_KEY_LIFETIME_MS
      const isKeyNew = createdAtMs > nowMs - NEW_PUBLISHER_KEY_MS
      if (isKeyNew && !cachedKey.isAnnounced) {
        frames.push({ kind: 'publisherKey', publisherKey: cachedKey.publisherKey })
      }

      cachedKey.isAnnounced = true
      frames.push({ kind: 'message', message })
    }

    return frames
  }

  /** The more sockets and objects a batch had to reach, the longer we collect the next one. */
  pause({ sockets, calls }: { sockets: number; calls: number }, nowMs: number): void {
    const socketsMs = (sockets * this.#settings.TOPIC_PAUSE_MICROSECONDS) / 1_000
    this.#pausedUntilMs = nowMs + socketsMs + calls * CALL_PAUSE_MS
  }
}
