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
const LOG_AND_KEYS_BYTES_MAX = 15 * 1_024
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
    this.#copyLogInto(subscriber, nowMs)

    this.#holder = socket
    this.#isOutdated = false

    return { kind: 'saveSubscriber', socket, subscriber }
  }

  /** Fills the attachment in this order: the log, the subscriber's own key, and other keys. */
  #copyLogInto(subscriber: Subscriber, nowMs: number): void {
    const log = this.#log.snapshot(nowMs, HIBERNATED_LOG_BYTES_MAX)
    const ownKeyBytes = savedKeyBytes(subscriber.publisherKey)
    const freeBytes = LOG_AND_KEYS_BYTES_MAX - log.bytes.length - ownKeyBytes

    subscriber.log = log
    subscriber.absentPublisherKeys = this.#absentPublisherKeys(freeBytes, nowMs)
  }

  /**
   * Returns the keys of recent publishers that are not connected to this object. These keys are
   * saved with the log, so that subscribers can still verify a replay after the object has
   * hibernated.
   */
  #absentPublisherKeys(bytesMax: number, nowMs: number): PublisherKey[] {
    const keys: PublisherKey[] = []
    let freeBytes = bytesMax

    for (const keyId of this.#absentKeyIds(nowMs)) {
      const key = this.#publisherKeys.get(keyId)?.publisherKey
      if (key === undefined) {
        continue
      }

      freeBytes -= savedKeyBytes(key)
      if (freeBytes < 0) {
        break
      }

      keys.push(key)
    }

    return keys
  }

  /** Returns the ids of the keys that the log needs and no subscriber holds, newest first. */
  #absentKeyIds(nowMs: number): Set<string> {
    // In both messages and keys, the field `session` holds the key's id.
    const newestFirst = this.#log.since(0, nowMs).reverse()
    const keyIds = new Set(newestFirst.map((message) => message.session))

    for (const { publisherKey } of this.#subscribers.values()) {
      if (publisherKey !== undefined) {
        keyIds.delete(publisherKey.session)
      }
    }

    return keyIds
  }
}

function savedKeyBytes(key: PublisherKey | undefined): number {
  return (key?.bytes.length ?? 0) + KEY_OVERHEAD_BYTES
}
