// Signs and verifies the speakers and messages of one topic. Decision 26 says why messages use Ed25519.

import { equalBytes, Reader, utf8, Writer } from '../../core/base/bytes.ts'
import { fromBase64url } from '../../core/base/encoding.ts'
import type { Subtle, SubtleKey } from '../../core/crypto/subtle-crypto.ts'
import { concat, SIZES, type SigningKey, type Suite } from '../../core/crypto/suite.ts'
import { isKeyOf } from '../../core/identity/keys.ts'
import type { TopicAddress } from '../address.ts'
import {
  CLAIM_BYTES,
  ED25519,
  fromHex,
  parseMessage,
  parseSpeaker,
  SPEAKER_BYTES,
  SPEAKER_SESSION_BYTES,
  type Speaker,
  type TopicMessage,
} from '../message.ts'

const SPEAKER_CONTEXT = /* @__PURE__ */ utf8('waypost/1 topic speaker')
/** WebCrypto imports an Ed25519 seed only as PKCS #8 (RFC 8410). */
const PKCS8_PREFIX = '302e020100300506032b657004220420'

export interface Ed25519Key {
  readonly publicKey: Uint8Array
  sign(bytes: Uint8Array): Promise<Uint8Array>
}

export interface SpeakerKey {
  readonly speaker: Speaker
  sign(header: Uint8Array, body: Uint8Array): Promise<TopicMessage>
}

export async function ed25519Key(subtle: Subtle, seed: Uint8Array): Promise<Ed25519Key> {
  const key = await subtle.importKey('pkcs8', concat([fromHex(PKCS8_PREFIX), seed]), 'Ed25519', true, [
    'sign',
  ])
  const { x } = (await subtle.exportKey('jwk', key)) as { readonly x: string }
  return {
    publicKey: fromBase64url(x) as Uint8Array,
    sign: async (bytes) => new Uint8Array(await subtle.sign('Ed25519', key, bytes)),
  }
}

/** Returns the JSON that the edge signed with a speaker. Only `isEndorsed` proves it. */
export function userOf({ bytes }: Speaker): string {
  return new Reader(bytes.subarray(SPEAKER_BYTES + ED25519.signature)).text(
    Math.max(0, bytes.length - SPEAKER_BYTES - ED25519.signature),
  )
}

export class TopicSignatures {
  readonly #subtle: Subtle
  readonly #suite: Pick<Suite, 'hash' | 'signatures'>
  /** Signed with each speaker, so that a speaker of one topic is invalid in all others. */
  readonly #scope: Uint8Array
  readonly #imported = new WeakMap<Uint8Array, Promise<SubtleKey>>()

  constructor(subtle: Subtle, suite: Pick<Suite, 'hash' | 'signatures'>, topic: TopicAddress) {
    this.#subtle = subtle
    this.#suite = suite
    this.#scope = utf8(JSON.stringify([topic.network, topic.name, topic.tag]))
  }

  /** Makes a key from the random seed, and signs it with the identity. */
  async makeSpeaker(
    identity: { readonly bytes: Uint8Array; readonly key: SigningKey },
    seed: Uint8Array,
    expiresAtMs: number,
  ): Promise<SpeakerKey> {
    const key = await ed25519Key(this.#subtle, seed)
    const fields = new Writer().bytes(identity.bytes).u64(expiresAtMs).bytes(key.publicKey).done()
    const claim = concat([await this.#sessionOf(fields), fields])
    const signature = await identity.key.sign(SPEAKER_CONTEXT, concat([this.#scope, claim]))
    return {
      speaker: parseSpeaker(concat([claim, identity.key.publicKey, signature])),
      async sign(header, body) {
        const signed = concat([header, body])
        return parseMessage(concat([signed, await key.sign(signed)]))
      },
    }
  }

  /** Resolves to true if the speaker's peer signed it for this topic. */
  async isSpeaker({ bytes }: Speaker): Promise<boolean> {
    const reader = new Reader(bytes)
    const claim = reader.bytes(CLAIM_BYTES)
    const [identityKey, signature] = [reader.bytes(SIZES.signaturePublicKey), reader.bytes(SIZES.signature)]
    const fields = claim.subarray(SPEAKER_SESSION_BYTES)
    const { hash, signatures } = this.#suite
    return (
      equalBytes(claim.subarray(0, SPEAKER_SESSION_BYTES), await this.#sessionOf(fields)) &&
      (await isKeyOf(hash, fields.subarray(0, SIZES.hash), identityKey)) &&
      signatures.verify(identityKey, SPEAKER_CONTEXT, concat([this.#scope, claim]), signature)
    )
  }

  isMessageOf({ key }: Speaker, { bytes }: TopicMessage): Promise<boolean> {
    return this.#verify(key, bytes.subarray(-ED25519.signature), bytes.subarray(0, -ED25519.signature))
  }

  /** Adds the word of a closed edge: this speaker may publish, and is this user. */
  async endorse({ bytes }: Speaker, edgeKey: Ed25519Key, userJson: string): Promise<Speaker> {
    const user = utf8(userJson)
    const signature = await edgeKey.sign(concat([this.#scope, bytes.subarray(0, CLAIM_BYTES), user]))
    return parseSpeaker(concat([bytes.subarray(0, SPEAKER_BYTES), signature, user]))
  }

  isEndorsed({ bytes }: Speaker, edgeKey: Uint8Array): Promise<boolean> {
    const userAt = SPEAKER_BYTES + ED25519.signature
    const signed = concat([this.#scope, bytes.subarray(0, CLAIM_BYTES), bytes.subarray(userAt)])
    return this.#verify(edgeKey, bytes.subarray(SPEAKER_BYTES, userAt), signed)
  }

  async #sessionOf(fields: Uint8Array): Promise<Uint8Array> {
    return (await this.#suite.hash.sha256(fields)).subarray(0, SPEAKER_SESSION_BYTES)
  }

  /** Platforms throw for some invalid keys and signatures. */
  async #verify(publicKey: Uint8Array, signature: Uint8Array, signed: Uint8Array): Promise<boolean> {
    const subtle = this.#subtle
    const key =
      this.#imported.get(publicKey) ?? subtle.importKey('raw', publicKey, 'Ed25519', false, ['verify'])
    this.#imported.set(publicKey, key)
    return key.then((imported) => subtle.verify('Ed25519', imported, signature, signed)).catch(() => false)
  }
}
