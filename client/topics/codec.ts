// Turns the application's values into signed messages, and checks what others signed.
// A body is CBOR, compressed if that pays, then encrypted if the topic has a password.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { decodeCbor } from '../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import type { TopicCipher } from '../../protocol/topics/crypto/password.ts'
import { type SpeakerKey, TopicSignatures, userOf } from '../../protocol/topics/crypto/signatures.ts'
import type { Verdict } from '../../protocol/topics/gossip/types.ts'
import { BODY_BYTES_MAX, RELAYED_AHEAD_MAX_MS, SPEAKER_LIFETIME_MS } from '../../protocol/topics/limits.ts'
import {
  type MessageFlags,
  messageHeader,
  partsOf,
  type Speaker,
  type TopicMessage,
} from '../../protocol/topics/message.ts'
import type { Contact, FeatureHost, Schema } from '../core/index.ts'
import { compress, decompress } from './compression.ts'

/** A key is replaced this long before it expires. */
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
  /** The keys of the closed edges that have welcomed us. On an open edge the list is empty, and every peer may speak. */
  readonly #edgeKeys: Uint8Array[] = []
  readonly #users = new WeakMap<Speaker, Omit<Contact, 'id'>>()
  #key: SpeakerKey | undefined
  #lastTimeMs = 0

  constructor(host: FeatureHost, name: string, cipher: TopicCipher, schema: Schema<unknown> | undefined) {
    this.#host = host
    this.#cipher = cipher
    this.#schema = schema
    const topic = { network: host.network, name, tag: cipher.tag }
    this.#signatures = new TopicSignatures(crypto.subtle as unknown as Subtle, host.suite, topic)
  }

  /** Of our own messages. */
  get session(): string | undefined {
    return this.#key?.speaker.session
  }

  trust(edgeKey: Uint8Array): void {
    if (edgeKey.length > 0 && !this.#edgeKeys.some((known) => equalBytes(known, edgeKey)))
      this.#edgeKeys.unshift(edgeKey)
  }

  /** Call it for one message after another. `nowMs` is the edge's time. Rejects with `too-large`. */
  async sign(
    plain: Uint8Array,
    flags: Omit<MessageFlags, 'isCompressed'>,
    compressFromBytes: number,
    nowMs: number,
    previousId?: string,
  ): Promise<{ readonly speaker: Speaker; readonly message: TopicMessage }> {
    const compressed = plain.length >= compressFromBytes ? await compress(plain) : undefined
    const key = await this.#keyAt(nowMs)
    this.#lastTimeMs = Math.max(nowMs, this.#lastTimeMs + 1)
    const header = messageHeader(
      key.speaker.session,
      this.#lastTimeMs,
      {
        ...flags,
        isCompressed: compressed !== undefined,
      },
      previousId,
    )
    const body = await this.#cipher.seal(header, compressed ?? plain)
    if (body.length > BODY_BYTES_MAX) throw tooLarge(plain.length)
    return { speaker: key.speaker, message: await key.sign(header, body) }
  }

  async checkSpeaker(speaker: Speaker): Promise<Checked> {
    if (!(await this.#signatures.isSpeaker(speaker))) return { verdict: 'forged' }
    for (const edgeKey of this.#edgeKeys) {
      if (!(await this.#signatures.isEndorsed(speaker, edgeKey))) continue
      this.#users.set(speaker, JSON.parse(userOf(speaker)))
      return { verdict: 'valid' }
    }
    return { verdict: this.#edgeKeys.length === 0 ? 'valid' : 'invalid' }
  }

  async checkMessage(speaker: Speaker, message: TopicMessage): Promise<Checked> {
    if (!(await this.#signatures.isMessageOf(speaker, message))) return { verdict: 'forged' }
    const { header, body } = partsOf(message)
    const opened = await this.#cipher.open(header, body)
    if (opened === undefined) return { verdict: 'invalid' }
    // A copy, because the application may change bytes in its value, and neighbours get the original.
    const [value] = decodeCbor(message.isCompressed ? await decompress(opened) : opened.slice())
    const result = (await this.#schema?.['~standard'].validate(value)) ?? { value }
    const checked = result as { readonly value?: unknown; readonly issues?: unknown }
    return checked.issues === undefined ? { verdict: 'valid', value: checked.value } : { verdict: 'invalid' }
  }

  contactOf(speaker: Speaker): Contact {
    return { ...this.#users.get(speaker), id: speaker.peer }
  }

  async #keyAt(nowMs: number): Promise<SpeakerKey> {
    // Our clock was ahead, and the relay has set it back. Times of one key must not fall.
    const wasAhead = this.#lastTimeMs > nowMs + RELAYED_AHEAD_MAX_MS
    if (this.#key !== undefined && !wasAhead && nowMs < this.#key.speaker.expiresAtMs - RENEWAL_MS)
      return this.#key
    const { self, suite } = this.#host
    this.#key = await this.#signatures.makeSpeaker(
      self,
      suite.random(SIZES.signatureSeed),
      nowMs + SPEAKER_LIFETIME_MS,
    )
    this.#lastTimeMs = 0
    return this.#key
  }
}

export function tooLarge(bytes: number): WaypostError {
  return new WaypostError(
    'too-large',
    `send: the message has ${bytes} bytes; a topic allows ${BODY_BYTES_MAX} after compression`,
    {
      hint: 'Send less at once, or `put` it into the DHT and send its address.',
    },
  )
}
