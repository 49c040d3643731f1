// Verifies what the subscribers of a topic send to its Durable Object: their messages, and the
// *publisher keys* with which messages are verified.
//
// If the edge requires tokens, each subscriber has a *lease*, which names its peer and its user.
// The edge then *endorses* each publisher's key by signing it, and accepts only endorsed keys.

import type { Lease } from '../../protocol/core/access/lease.ts'
import { type Ed25519Key, nativeEd25519 } from '../../protocol/core/crypto/ed25519.ts'
import type { TopicAddress } from '../../protocol/topics/address.ts'
import { TopicSignatures } from '../../protocol/topics/crypto/signatures.ts'
import { PUBLISHER_KEY_LIFETIME_MS, RELAYED_AHEAD_MAX_MS } from '../../protocol/topics/limits.ts'
import type { PublisherKey, TopicMessage } from '../../protocol/topics/message.ts'
import { subtle, suite } from '../core/native-suite.ts'

export class PublisherVerifier {
  readonly #signatures: TopicSignatures

  constructor(topic: TopicAddress) {
    this.#signatures = new TopicSignatures({ ...suite, ed25519: nativeEd25519(subtle) }, topic)
  }

  isAuthenticMessage(publisherKey: PublisherKey, message: TopicMessage): Promise<boolean> {
    return this.#signatures.verifyMessage(publisherKey, message)
  }

  isAuthenticKey(publisherKey: PublisherKey): Promise<boolean> {
    return this.#signatures.isSelfConsistent(publisherKey)
  }

  /**
   * Endorses the subscriber's own key. Another peer's key must already be endorsed. Resolves to the
   * endorsed key, or to undefined if it is refused.
   */
  async endorse(
    publisherKey: PublisherKey,
    lease: Lease,
    edgeKey: Ed25519Key,
  ): Promise<PublisherKey | undefined> {
    if (publisherKey.peer !== lease.peer) {
      const isEndorsed = await this.#signatures.isEndorsed(publisherKey, edgeKey.publicKey)
      return isEndorsed ? publisherKey : undefined
    }

    // A key that expires too far in the future would let the user publish long after losing access.
    if (publisherKey.expiresAtMs > Date.now() + PUBLISHER_KEY_LIFETIME_MS + RELAYED_AHEAD_MAX_MS) {
      return undefined
    }

    return this.#signatures.endorse(publisherKey, edgeKey, lease.user)
  }
}
