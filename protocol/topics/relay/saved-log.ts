// A topic's Durable Object keeps its recent messages in memory (replay-log.ts), and loses them when
// it hibernates. This file saves the newest part of that log, and the publishers' keys that are
// needed to verify it. They are saved in the *attachment* of one socket, which Cloudflare keeps
// while the object sleeps. Unlike a write to storage, that costs nothing.
//
// A socket's attachment is its `Subscriber` record. A subscriber that publishes keeps its own key
// there, so only the keys of publishers that are not connected need to be saved with the log.

import type { PublisherKey } from '../message.ts'
import type { KeyCache } from './key-cache.ts'
import type { ReplayLog } from './replay-log.ts'
import type { RelayEffect, Subscriber } from './types.ts'

/**
 * How much of the replay log survives hibernation. A socket's attachment holds 16 KiB, and the keys
 * of the log's publishers need the rest.
 */
export const HIBERNATED_LOG_BYTES_MAX = 8 * 1_024
/**
 * Maximum combined size of the log and all publisher keys in one attachment. The last KiB is left
 * for the subscriber's other fields. A subscriber emits `missed` if it needs a key that did not
 * fit.
 */
const SAVED_BYTES_MAX = 15 * 1_024
/** What the parsed fields of a publisher key add to its size in an attachment. */
const KEY_OVERHEAD_BYTES = 160

export class SavedLog<Socket> {
  /** The socket whose attachment carries the log. If it closes, another one takes over. */
  #holder: Socket | undefined
  #isOutdated = false
  readonly #log: ReplayLog
  readonly #subscribers: ReadonlyMap<Socket, Subscriber>
  readonly #publisherKeys: KeyCache

  constructor(
    log: ReplayLog,
    subscribers: ReadonlyMap<Socket, Subscriber>,
    publisherKeys: KeyCache,
  ) {
    this.#log = log
    this.#subscribers = subscribers
    this.#publisherKeys = publisherKeys
  }

  /** Call this after hibernation, with the socket in whose attachment the log was found. */
  restoreHolder(socket: Socket): void {
    this.#holder = socket
  }

  /** Call this when the log, or the keys that its messages need, must be saved again. */
  markOutdated(): void {
    this.#isOutdated = true
  }

  /**
   * Call this when a socket has closed. If it held the log, or a key that logged messages may need,
   * these must be saved on another socket.
   */
  onAttachmentLost({ log, publisherKey }: Subscriber): void {
    if (log !== undefined || publisherKey !== undefined) {
      this.markOutdated()
    }
  }

  /**
   * Puts the log into one subscriber's record, and returns the effect that writes this record to
   * its socket. Does nothing if the saved copy is current, or we have no socket.
   */
  save(nowMs: number): RelayEffect<Socket> | undefined {
    const hasHolder = this.#holder !== undefined && this.#subscribers.has(this.#holder)
    if (hasHolder && !this.#isOutdated) {
      return undefined
    }

    const socket = hasHolder ? this.#holder : this.#subscribers.keys().next().value
    if (socket === undefined) {
      return undefined
    }

    const subscriber = this.#subscribers.get(socket) as Subscriber
    subscriber.log = this.#log.snapshot(nowMs, HIBERNATED_LOG_BYTES_MAX)

    // The same attachment also holds this subscriber's own key. Other keys get the remaining space.
    const ownKeyBytes = (subscriber.publisherKey?.bytes.length ?? 0) + KEY_OVERHEAD_BYTES
    const freeBytes = SAVED_BYTES_MAX - subscriber.log.bytes.length - ownKeyBytes
    subscriber.absentPublisherKeys = this.#absentPublisherKeys(freeBytes, nowMs)

    this.#holder = socket
    this.#isOutdated = false

    return { kind: 'saveSubscriber', socket, subscriber }
  }

  /**
   * Returns the keys of recent publishers that are not connected to this object. These keys are
   * saved with the log, so that subscribers can still verify a replay after the object has
   * hibernated.
   */
  #absentPublisherKeys(bytesMax: number, nowMs: number): PublisherKey[] {
    // A message names its publisher's key by the id `session`.
    const newestFirst = this.#log.since(0, nowMs).reverse()
    const absent = new Set(newestFirst.map(({ session }) => session))
    for (const { publisherKey } of this.#subscribers.values()) {
      if (publisherKey !== undefined) {
        absent.delete(publisherKey.session)
      }
    }

    const keys: PublisherKey[] = []
    let freeBytes = bytesMax

    for (const session of absent) {
      const key = this.#publisherKeys.get(session)?.publisherKey
      if (key === undefined) {
        continue
      }

      freeBytes -= key.bytes.length + KEY_OVERHEAD_BYTES
      if (freeBytes < 0) {
        break
      }

      keys.push(key)
    }

    return keys
  }
}
