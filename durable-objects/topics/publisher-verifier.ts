// Verifies what the subscribers of a topic send to its Durable Object: their messages, and the
// *certificates* with which messages are verified.
//
// If the edge requires tokens, each subscriber has a *lease*, which names its peer and its user.
// The edge then *endorses* each publisher's certificate by signing it, and accepts only endorsed
// certificates.

import type { Lease } from '../../protocol/core/access/lease.ts'
import type { Ed25519Key } from '../../protocol/core/crypto/ed25519.ts'
import type { TopicSignatures } from '../../protocol/topics/crypto/signatures.ts'
import { CERTIFICATE_LIFETIME_MS, RELAYED_AHEAD_MAX_MS } from '../../protocol/topics/limits.ts'
import type { Certificate, TopicMessage } from '../../protocol/topics/message.ts'
import type { RelayInput } from '../../protocol/topics/relay/types.ts'

interface VerifierPorts {
  loadKeys(): Promise<{ readonly edgeKey: Ed25519Key }>
  close(socket: WebSocket, reason: 'malformed' | 'internal'): void
  /** Passes what has been verified to the relay machine. */
  dispatch(input: RelayInput<WebSocket>): void
}

export class PublisherVerifier {
  readonly #signatures: TopicSignatures
  readonly #ports: VerifierPorts

  constructor(signatures: TopicSignatures, ports: VerifierPorts) {
    this.#signatures = signatures
    this.#ports = ports
  }

  /** Verifies a message for the machine. A forgery closes the socket. */
  async verifyMessage(
    socket: WebSocket,
    certificate: Certificate,
    message: TopicMessage,
  ): Promise<void> {
    if (!(await this.#signatures.verifyMessage(certificate, message))) {
      return this.#ports.close(socket, 'malformed')
    }

    this.#ports.dispatch({ kind: 'messageVerified', socket, certificate, message })
  }

  /** Verifies a certificate for the machine. A forgery closes the socket. */
  async verifyCertificate(
    socket: WebSocket,
    certificate: Certificate,
    lease: Lease | undefined,
  ): Promise<void> {
    if (!(await this.#signatures.isSelfConsistent(certificate))) {
      return this.#ports.close(socket, 'malformed')
    }

    // Without a lease, the edge requires no tokens, and so the certificate needs no endorsement.
    if (lease === undefined) {
      return this.#ports.dispatch({ kind: 'certificateVerified', socket, certificate })
    }

    // If the secret cannot be fetched, we close the socket, so that its client tries again.
    const { edgeKey } = await this.#ports.loadKeys().catch((error) => {
      this.#ports.close(socket, 'internal')
      throw error
    })

    // An honest client can send a certificate that we refuse, for example if its clock is ahead. We
    // ignore the certificate, and the subscriber learns more from the replies to its messages.
    const endorsed = await this.#endorse(certificate, lease, edgeKey)
    if (endorsed !== undefined) {
      this.#ports.dispatch({ kind: 'certificateVerified', socket, certificate: endorsed })
    }
  }

  /**
   * Endorses the subscriber's own certificate. Another peer's certificate must already be endorsed.
   * Resolves to the endorsed certificate, or to undefined if it is refused.
   */
  async #endorse(
    certificate: Certificate,
    lease: Lease,
    edgeKey: Ed25519Key,
  ): Promise<Certificate | undefined> {
    if (certificate.peer !== lease.peer) {
      const isEndorsed = await this.#signatures.isEndorsed(certificate, edgeKey.publicKey)
      return isEndorsed ? certificate : undefined
    }

    // A certificate that expires too far in the future would let the user publish long after losing
    // access.
    if (certificate.expiresAtMs > Date.now() + CERTIFICATE_LIFETIME_MS + RELAYED_AHEAD_MAX_MS) {
      return undefined
    }

    return this.#signatures.endorse(certificate, edgeKey, lease.user)
  }
}
