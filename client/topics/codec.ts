// Turns the application's values into signed messages, and verifies the messages of other
// publishers. A message body is CBOR, which is compressed if that saves space, and then encrypted
// if the topic has a password.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { decodeCbor } from '../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Ed25519 } from '../../protocol/core/crypto/ed25519.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import type { TopicCipher } from '../../protocol/topics/crypto/password.ts'
import {
  type SigningSession,
  TopicSignatures,
  userOf,
} from '../../protocol/topics/crypto/signatures.ts'
import type { Verdict } from '../../protocol/topics/gossip/types.ts'
import {
  BODY_BYTES_MAX,
  INFLATED_BYTES_MAX,
  PUBLISHER_KEY_LIFETIME_MS,
  RELAYED_AHEAD_MAX_MS,
} from '../../protocol/topics/limits.ts'
import {
  type MessageFlags,
  messageHeader,
  type PublisherKey,
  partsOf,
  type TopicMessage,
} from '../../protocol/topics/message.ts'
import { type Contact, compress, decompress, type FeatureHost, type Schema } from '../core/index.ts'

/** A publisher key is replaced this long before it expires. */
const RENEWAL_MS = 60_000

export interface Checked {
  readonly verdict: Verdict
  readonly value?: unknown
}

export class TopicCodec {
  readonly #host: FeatureHost
  readonly #cipher: TopicCipher
  readonly #schema: Schema<unknown> | undefined
  readonly #signatures: TopicSignatures
  /**
   * The public keys of the closed edges that have admitted us. On an open edge the list is empty,
   * and any peer may publish.
   */
  readonly #edgeKeys: Uint8Array[] = []
  readonly #users = new WeakMap<PublisherKey, Omit<Contact, 'id'>>()
  #key: SigningSession | undefined
  #lastTimeMs = 0

  constructor(
    host: FeatureHost,
    name: string,
    cipher: TopicCipher,
    ed25519: Ed25519,
    schema: Schema<unknown> | undefined,
  ) {
    this.#host = host
    this.#cipher = cipher
    this.#schema = schema
    const topic = { network: host.network, name, tag: cipher.tag }
    this.#signatures = new TopicSignatures(ed25519, host.suite, topic)
  }

  /** The session id that our own messages carry. */
  get session(): string | undefined {
    return this.#key?.publisherKey.session
  }

  trust(edgeKey: Uint8Array): void {
    if (edgeKey.length > 0 && !this.#edgeKeys.some((known) => equalBytes(known, edgeKey)))
      this.#edgeKeys.unshift(edgeKey)
  }

  /**
   * Compresses, encrypts and signs a message. Calls must not overlap. `nowMs` is on the edge's
   * clock. Rejects with `too-large` if the body does not fit.
   */
  async sign(
    plain: Uint8Array,
    flags: Omit<MessageFlags, 'isCompressed'>,
    compressFromBytes: number,
    nowMs: number,
    previousId?: string,
  ): Promise<{ readonly publisherKey: PublisherKey; readonly message: TopicMessage }> {
    const compressed = plain.length >= compressFromBytes ? await compress(plain) : undefined
    const key = await this.#keyAt(nowMs)
    this.#lastTimeMs = Math.max(nowMs, this.#lastTimeMs + 1)
    const header = messageHeader(
      key.publisherKey.session,
      this.#lastTimeMs,
      {
        ...flags,
        isCompressed: compressed !== undefined,
      },
      previousId,
    )
    const body = await this.#cipher.seal(header, compressed ?? plain)
    if (body.length > BODY_BYTES_MAX) throw tooLarge(plain.length)
    return { publisherKey: key.publisherKey, message: await key.sign(header, body) }
  }

  async checkPublisherKey(publisherKey: PublisherKey): Promise<Checked> {
    if (!(await this.#signatures.isPublisherKey(publisherKey))) return { verdict: 'forged' }
    for (const edgeKey of this.#edgeKeys) {
      if (!(await this.#signatures.isEndorsed(publisherKey, edgeKey))) continue
      this.#users.set(publisherKey, JSON.parse(userOf(publisherKey)))
      return { verdict: 'valid' }
    }
    return { verdict: this.#edgeKeys.length === 0 ? 'valid' : 'invalid' }
  }

  async checkMessage(publisherKey: PublisherKey, message: TopicMessage): Promise<Checked> {
    if (!(await this.#signatures.isMessageOf(publisherKey, message))) return { verdict: 'forged' }
    const { header, body } = partsOf(message)
    const opened = await this.#cipher.open(header, body)
    if (opened === undefined) return { verdict: 'invalid' }
    // Decode from a copy, because the application may modify byte arrays in the value while we
    // still forward the original.
    const plain = message.isCompressed
      ? await decompress(opened, INFLATED_BYTES_MAX)
      : opened.slice()
    const [value] = decodeCbor(plain)
    const result = (await this.#schema?.['~standard'].validate(value)) ?? { value }
    const checked = result as { readonly value?: unknown; readonly issues?: unknown }
    return checked.issues === undefined
      ? { verdict: 'valid', value: checked.value }
      : { verdict: 'invalid' }
  }

  contactOf(publisherKey: PublisherKey): Contact {
    return { ...this.#users.get(publisherKey), id: publisherKey.peer }
  }

  async #keyAt(nowMs: number): Promise<SigningSession> {
    // If our clock was ahead and the relay has corrected it, we need a new key, because the
    // timestamps of messages signed with one key must never decrease.
    const wasAhead = this.#lastTimeMs > nowMs + RELAYED_AHEAD_MAX_MS
    if (
      this.#key !== undefined &&
      !wasAhead &&
      nowMs < this.#key.publisherKey.expiresAtMs - RENEWAL_MS
    )
      return this.#key
    const { self, suite } = this.#host
    // WebKitGTK refuses a seed that begins with a zero byte (2026-12, https://webkit.org/b/307095).
    const seed = suite.random(SIZES.signatureSeed)
    seed[0] ||= 1
    this.#key = await this.#signatures.makePublisherKey(
      self,
      seed,
      nowMs + PUBLISHER_KEY_LIFETIME_MS,
    )
    this.#lastTimeMs = 0
    return this.#key
  }
}

export function tooLarge(bytes: number): WaypostError {
  return new WaypostError(
    'too-large',
    `send: the message is ${bytes} bytes long, but a topic allows at most ${BODY_BYTES_MAX} bytes after compression`,
    {
      hint: 'Send smaller messages, or `put` the data into the DHT and send its address.',
    },
  )
}
