// Signs and verifies the publisher keys and messages of one topic. Decision record 26
// (docs/decisions) explains why messages use Ed25519.

import { concat, equalBytes, Reader, utf8, Writer } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import { toHex } from '../../core/base/encoding.ts'
import { type Ed25519, type Ed25519Key, nativeEd25519 } from '../../core/crypto/ed25519.ts'
import type { Subtle } from '../../core/crypto/subtle-crypto.ts'
import { type Hash, SIZES, type SigningKey, type Suite } from '../../core/crypto/suite.ts'
import { isKeyOf } from '../../core/identity/keys.ts'
import type { TopicAddress } from '../address.ts'
import { GROUP_BYTES } from '../frames.ts'
import {
  CLAIM_BYTES,
  ED25519,
  PUBLISHER_KEY_BYTES,
  type PublisherKey,
  parseMessage,
  parsePublisherKey,
  SESSION_ID_BYTES,
  type TopicMessage,
} from '../message.ts'

/**
 * The values that a relay derives from the edge's secret: the key with which it endorses
 * publishers, and the names of groups.
 */
export interface RelayKeys {
  readonly edgeKey: Ed25519Key
  /**
   * Assigns a peer to two of `count` groups. The assignment is stable, but the peer cannot predict
   * it.
   */
  groupsOf(
    peer: string,
    count: number,
  ): Promise<{ readonly home: string; readonly temporary: string }>
}

export async function relayKeys(
  subtle: Subtle,
  hash: Hash,
  secret: Uint8Array,
  { network, name, tag }: TopicAddress,
): Promise<RelayKeys> {
  const derive = (purpose: string, ...about: readonly unknown[]) =>
    hash.hmac(
      secret,
      utf8(`waypost/1 topic ${purpose}${JSON.stringify([network, name, tag, ...about])}`),
    )
  const group = async (index: number) =>
    toHex((await derive('group', index)).subarray(0, GROUP_BYTES))
  return {
    edgeKey: await nativeEd25519(subtle).signingKey(await derive('edge key')),
    async groupsOf(peer, count) {
      const draw = new Reader(await derive('draw', peer))
      const home = draw.u32() % count
      const temporary = count === 1 ? home : (home + 1 + (draw.u32() % (count - 1))) % count
      return { home: await group(home), temporary: await group(temporary) }
    },
  }
}

const PUBLISHER_KEY_CONTEXT = /* @__PURE__ */ utf8('waypost/1 topic publisher key')

export interface SigningSession {
  readonly publisherKey: PublisherKey
  sign(header: Uint8Array, body: Uint8Array): Promise<TopicMessage>
}

/**
 * Returns the user JSON that the edge attached to a publisher key. Do not trust it until
 * `isEndorsed` has resolved to true.
 */
export function userOf({ bytes }: PublisherKey): string {
  return t.decode(t.text, bytes.subarray(PUBLISHER_KEY_BYTES + ED25519.signature))
}

export class TopicSignatures {
  readonly #ed25519: Ed25519
  readonly #suite: Pick<Suite, 'hash' | 'signatures'>
  /**
   * Identifies the topic. The signature on each publisher key covers this value, so that the key is
   * valid for this topic only.
   */
  readonly #scope: Uint8Array

  constructor(ed25519: Ed25519, suite: Pick<Suite, 'hash' | 'signatures'>, topic: TopicAddress) {
    this.#ed25519 = ed25519
    this.#suite = suite
    this.#scope = utf8(JSON.stringify([topic.network, topic.name, topic.tag]))
  }

  /** Generates an Ed25519 key from the random seed, and signs it with the peer's identity key. */
  async makePublisherKey(
    identity: { readonly bytes: Uint8Array; readonly key: SigningKey },
    seed: Uint8Array,
    expiresAtMs: number,
  ): Promise<SigningSession> {
    const key = await this.#ed25519.signingKey(seed)
    const fields = new Writer().bytes(identity.bytes).u64(expiresAtMs).bytes(key.publicKey).done()
    const claim = concat([await this.#sessionOf(fields), fields])
    const signature = await identity.key.sign(PUBLISHER_KEY_CONTEXT, concat([this.#scope, claim]))
    return {
      publisherKey: parsePublisherKey(concat([claim, identity.key.publicKey, signature])),
      async sign(header, body) {
        const signed = concat([header, body])
        return parseMessage(concat([signed, await key.sign(signed)]))
      },
    }
  }

  /** Resolves to true if the peer named in the publisher key has signed that key for this topic. */
  async isPublisherKey({ bytes }: PublisherKey): Promise<boolean> {
    const reader = new Reader(bytes)
    const claim = reader.bytes(CLAIM_BYTES)
    const [identityKey, signature] = [
      reader.bytes(SIZES.signaturePublicKey),
      reader.bytes(SIZES.signature),
    ]
    const fields = claim.subarray(SESSION_ID_BYTES)
    const { hash, signatures } = this.#suite
    return (
      equalBytes(claim.subarray(0, SESSION_ID_BYTES), await this.#sessionOf(fields)) &&
      (await isKeyOf(hash, fields.subarray(0, SIZES.hash), identityKey)) &&
      signatures.verify(identityKey, PUBLISHER_KEY_CONTEXT, concat([this.#scope, claim]), signature)
    )
  }

  isMessageOf({ key }: PublisherKey, { bytes }: TopicMessage): Promise<boolean> {
    return this.#verify(
      key,
      bytes.subarray(-ED25519.signature),
      bytes.subarray(0, -ED25519.signature),
    )
  }

  /**
   * Adds the signature of a closed edge (one that requires tokens). It certifies that the key
   * belongs to this user, who may publish.
   */
  async endorse(
    { bytes }: PublisherKey,
    edgeKey: Ed25519Key,
    userJson: string,
  ): Promise<PublisherKey> {
    const user = utf8(userJson)
    const signature = await edgeKey.sign(
      concat([this.#scope, bytes.subarray(0, CLAIM_BYTES), user]),
    )
    return parsePublisherKey(concat([bytes.subarray(0, PUBLISHER_KEY_BYTES), signature, user]))
  }

  isEndorsed({ bytes }: PublisherKey, edgeKey: Uint8Array): Promise<boolean> {
    const userAt = PUBLISHER_KEY_BYTES + ED25519.signature
    const signed = concat([this.#scope, bytes.subarray(0, CLAIM_BYTES), bytes.subarray(userAt)])
    return this.#verify(edgeKey, bytes.subarray(PUBLISHER_KEY_BYTES, userAt), signed)
  }

  async #sessionOf(fields: Uint8Array): Promise<Uint8Array> {
    return (await this.#suite.hash.sha256(fields)).subarray(0, SESSION_ID_BYTES)
  }

  /**
   * Resolves to false for any invalid key or signature, including those for which the
   * implementation throws.
   */
  #verify(publicKey: Uint8Array, signature: Uint8Array, signed: Uint8Array): Promise<boolean> {
    return this.#ed25519.verify(publicKey, signature, signed).catch(() => false)
  }
}
