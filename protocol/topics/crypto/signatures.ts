// Signs and verifies the publisher keys and messages of one topic. Decision record 17
// (docs/decisions) explains why messages use Ed25519.
//
// A *publisher key* is not a bare key but a short-lived record, like a certificate, with which a
// peer's messages are verified. A *session* is the lifetime of one such record. Its layout is:
//
//   session id | peer id, expiry, nonce, preimage | the edge's signature, user (both optional)
//
// The session id is a hash of the middle part. The *preimage* is what hashes to the peer id, and so
// shows which Ed25519 key belongs to the peer. The core calls that key's signatures "compact",
// because they are much shorter than its post-quantum ones.

import { concat, equalBytes, utf8, Writer } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import type { Ed25519Key } from '../../core/crypto/ed25519.ts'
import { checkSize, type IdentityKey, SIZES, type Suite } from '../../core/crypto/suite.ts'
import { type CompactVerifier, compactVerifier } from '../../core/identity/compact-signatures.ts'
import { parsePeerId } from '../../core/identity/peer-id-codec.ts'
import type { TopicAddress } from '../address.ts'
import {
  getPreimage,
  NONCE_BYTES,
  type PublisherKey,
  parseMessage,
  parsePublisherKey,
  SESSION_ID_BYTES,
  splitPublisherKey,
  type TopicMessage,
} from '../message.ts'

const MESSAGE_CONTEXT = /* @__PURE__ */ utf8('waypost/1 topic message')

export interface SigningSession {
  readonly publisherKey: PublisherKey
  sign(header: Uint8Array, body: Uint8Array): Promise<TopicMessage>
}

/**
 * Returns the user JSON that the edge attached to a publisher key. Do not trust it until
 * `isEndorsed` has resolved to true.
 */
export function readUserJson(publisherKey: PublisherKey): string {
  return t.decode(t.text, splitPublisherKey(publisherKey).user)
}

type TopicSuite = Pick<Suite, 'hash' | 'ed25519'>

export class TopicSignatures {
  readonly #suite: TopicSuite
  /** Identifies the topic. Each signature covers this value, so it is valid for this topic only. */
  readonly #scope: Uint8Array
  readonly #verifiers = new WeakMap<PublisherKey, CompactVerifier>()

  constructor(suite: TopicSuite, topic: TopicAddress) {
    this.#suite = suite
    this.#scope = utf8(JSON.stringify([topic.network, topic.name, topic.tag]))
  }

  /** Starts a session, whose messages are signed with the identity's Ed25519 key. */
  async startSession(
    identity: { readonly bytes: Uint8Array; readonly key: IdentityKey },
    nonce: Uint8Array,
    expiresAtMs: number,
  ): Promise<SigningSession> {
    checkSize(nonce, NONCE_BYTES)

    const { bytes: peer, key } = identity
    const fields = new Writer().bytes(peer).u64(expiresAtMs).bytes(nonce).bytes(key.preimage).done()
    const sessionId = await this.#deriveSessionId(fields)
    const publisherKey = parsePublisherKey(concat([sessionId, fields]))

    return {
      publisherKey,
      sign: async (header, body) => {
        const content = concat([header, body])
        const signedBytes = this.#signedBytes(publisherKey, content)
        const signature = await key.signCompact(MESSAGE_CONTEXT, signedBytes)

        return parseMessage(concat([content, signature]))
      },
    }
  }

  /**
   * Resolves to true if the session id and the preimage match the rest of the key. Anyone can make
   * such a key for any peer, but only that peer can sign messages with it.
   */
  async isSelfConsistent(publisherKey: PublisherKey): Promise<boolean> {
    const { sessionId, hashedFields } = splitPublisherKey(publisherKey)
    const expectedId = await this.#deriveSessionId(hashedFields)
    if (!equalBytes(sessionId, expectedId)) {
      return false
    }

    const verifier = await this.#getVerifier(publisherKey)
    return verifier !== undefined
  }

  /** Resolves to true if the message was signed by this key's peer, in this session. */
  async verifyMessage(publisherKey: PublisherKey, { bytes }: TopicMessage): Promise<boolean> {
    const verifier = await this.#getVerifier(publisherKey)
    const signedBytes = this.#signedBytes(publisherKey, bytes.subarray(0, -SIZES.compactSignature))
    const signature = bytes.subarray(-SIZES.compactSignature)

    return verifier?.verify(MESSAGE_CONTEXT, signedBytes, signature) ?? false
  }

  /**
   * Adds the signature of a closed edge (one that requires tokens). It certifies that the key
   * belongs to this user, who may publish.
   */
  async endorse(
    publisherKey: PublisherKey,
    edgeSigningKey: Ed25519Key,
    userJson: string,
  ): Promise<PublisherKey> {
    const user = utf8(userJson)
    const signature = await edgeSigningKey.sign(this.#signedBytes(publisherKey, user))
    const { unendorsed } = splitPublisherKey(publisherKey)

    return parsePublisherKey(concat([unendorsed, signature, user]))
  }

  /** Resolves to true if the edge with this public key has endorsed the publisher key. */
  isEndorsed(publisherKey: PublisherKey, edgePublicKey: Uint8Array): Promise<boolean> {
    const { signature, user } = splitPublisherKey(publisherKey)
    const signedBytes = this.#signedBytes(publisherKey, user)

    return this.#suite.ed25519.verify(edgePublicKey, signature, signedBytes).catch(() => false)
  }

  /**
   * Returns what a signature covers: the topic, the publisher key, and the content, which is a
   * message or the user that the edge endorses. A message has only 32 bits of its time, but the key
   * has a full expiry, so the message cannot be replayed when those bits repeat.
   */
  #signedBytes(publisherKey: PublisherKey, content: Uint8Array): Uint8Array {
    return concat([this.#scope, splitPublisherKey(publisherKey).unendorsed, content])
  }

  async #deriveSessionId(fields: Uint8Array): Promise<Uint8Array> {
    const digest = await this.#suite.hash.sha256(fields)
    return digest.subarray(0, SESSION_ID_BYTES)
  }

  /** Resolves to undefined if the preimage does not belong to the peer that the key names. */
  async #getVerifier(publisherKey: PublisherKey): Promise<CompactVerifier | undefined> {
    const known = this.#verifiers.get(publisherKey)
    if (known !== undefined) {
      return known
    }

    const preimage = getPreimage(publisherKey)
    const verifier = await compactVerifier(this.#suite, parsePeerId(publisherKey.peer), preimage)
    if (verifier !== undefined) {
      this.#verifiers.set(publisherKey, verifier)
    }

    return verifier
  }
}
