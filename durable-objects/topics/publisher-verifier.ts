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
import type { RelayInput } from '../../protocol/topics/relay/types.ts'
import { subtle, suite } from '../core/native-suite.ts'

interface VerifierPorts {
  loadKeys(): Promise<{ readonly edgeKey: Ed25519Key }>
  close(socket: WebSocket, reason: 'malformed' | 'internal'): void
  /** Passes what has been verified to the relay machine. */
  dispatch(input: RelayInput<WebSocket>): void
}

export class PublisherVerifier {
  readonly #signatures: TopicSignatures
  readonly #ports: VerifierPorts

  constructor(topic: TopicAddress, ports: VerifierPorts) {
    this.#ports = ports
    this.#signatures = new TopicSignatures({ ...suite, ed25519: nativeEd25519(subtle) }, topic)
  }

  /** Verifies a message for the machine. A forgery closes the socket. */
  async verifyMessage(
    socket: WebSocket,
    publisherKey: PublisherKey,
    message: TopicMessage,
  ): Promise<void> {
    if (!(await this.#signatures.verifyMessage(publisherKey, message))) {
      return this.#ports.close(socket, 'malformed')
    }

    this.#ports.dispatch({ kind: 'messageVerified', socket, publisherKey, message })
  }

  /** Verifies a publisher key for the machine. A forgery closes the socket. */
  async verifyKey(
    socket: WebSocket,
    publisherKey: PublisherKey,
    lease: Lease | undefined,
  ): Promise<void> {
    if (!(await this.#signatures.isSelfConsistent(publisherKey))) {
      return this.#ports.close(socket, 'malformed')
    }

    // Without a lease, the edge requires no tokens, and so the key needs no endorsement.
    if (lease === undefined) {
      return this.#ports.dispatch({ kind: 'keyVerified', socket, publisherKey })
    }

    // If the secret cannot be fetched, we close the socket, so that its client tries again.
    const { edgeKey } = await this.#ports.loadKeys().catch((error) => {
      this.#ports.close(socket, 'internal')
      throw error
    })

    // An honest client can send a key that we refuse, for example if its clock is ahead. We ignore
    // the key, and the subscriber learns more from the replies to its messages.
    const endorsed = await this.#endorse(publisherKey, lease, edgeKey)
    if (endorsed !== undefined) {
      this.#ports.dispatch({ kind: 'keyVerified', socket, publisherKey: endorsed })
    }
  }

  /**
   * Endorses the subscriber's own key. Another peer's key must already be endorsed. Resolves to the
   * endorsed key, or to undefined if it is refused.
   */
  async #endorse(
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
