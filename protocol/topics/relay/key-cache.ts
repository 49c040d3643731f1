// The publisher keys that a relay object has verified. A *publisher key* is the short-lived record
// with which a peer's messages are verified, and its *session* is that key's id.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { equalBytes } from '../../core/base/bytes.ts'
import { PUBLISHER_KEYS_MAX } from '../limits.ts'
import type { PublisherKey } from '../message.ts'
import type { CachedPublisherKey } from './types.ts'

export class KeyCache {
  readonly #bySession = new BoundedMap<string, CachedPublisherKey>(PUBLISHER_KEYS_MAX)

  get(session: string): CachedPublisherKey | undefined {
    return this.#bySession.get(session)
  }

  /** Returns true if exactly these bytes have been verified, including any endorsement. */
  isVerified({ session, bytes }: PublisherKey): boolean {
    const cachedKey = this.#bySession.get(session)
    return cachedKey !== undefined && equalBytes(cachedKey.publisherKey.bytes, bytes)
  }

  /** Returns the session's entry, after adding this key if there was none. */
  getOrAdd(publisherKey: PublisherKey): CachedPublisherKey {
    const { session } = publisherKey
    const cachedKey = this.#bySession.get(session) ?? { publisherKey, isAnnounced: false }
    this.#bySession.set(session, cachedKey)

    return cachedKey
  }

  /** Adds a key that was saved before hibernation, and that our subscribers therefore have. */
  restore(publisherKey: PublisherKey): void {
    this.getOrAdd(publisherKey).isAnnounced = true
  }

  /** Stores the key in place of any other version of it. */
  replace(publisherKey: PublisherKey): void {
    const isAnnounced = this.#bySession.get(publisherKey.session)?.isAnnounced ?? false
    this.#bySession.set(publisherKey.session, { publisherKey, isAnnounced })
  }
}
