// Turns the application's values into signed messages, and verifies the messages of other
// publishers. A message body is CBOR, which is compressed if that saves space, and then encrypted
// if the topic has a password.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import type { TopicCipher } from '../../../protocol/features/topics/crypto/password.ts'
import {
  type MessageSigner,
  readUserJson,
  TopicSignatures,
} from '../../../protocol/features/topics/crypto/signatures.ts'
import type { Verdict } from '../../../protocol/features/topics/gossip/types.ts'
import {
  BODY_BYTES_MAX,
  CERTIFICATE_LIFETIME_MS,
  INFLATED_BYTES_MAX,
  RELAYED_AHEAD_MAX_MS,
} from '../../../protocol/features/topics/limits.ts'
import {
  type Certificate,
  type MessageFlags,
  messageHeader,
  NONCE_BYTES,
  type Permit,
  type PermitHolder,
  splitMessage,
  type TopicMessage,
} from '../../../protocol/features/topics/message.ts'
import {
  type Contact,
  compress,
  decompress,
  type FeatureHost,
  type Schema,
} from '../../host/index.ts'

/** A certificate is replaced this long before it expires. */
const RENEWAL_MARGIN_MS = 60_000

/**
 * The value of an empty message. A publisher sends one after switching to another edge, only to
 * tell the subscribers the id of its previous message.
 */
export const NO_VALUE = Symbol('no value')

/** The outcome of a check. A valid message also has its decoded `value`. */
export interface CheckResult {
  readonly verdict: Verdict
  readonly value?: unknown
}

interface ValidationResult {
  readonly value?: unknown
  readonly issues?: unknown
}

interface SignOptions {
  readonly flags: Omit<MessageFlags, 'isCompressed'>
  /** A smaller value is not compressed. */
  readonly compressFromBytes: number
  /** The current time on the edge's clock. */
  readonly edgeNowMs: number
  /** The id of our last reliable message. */
  readonly previousId?: string | undefined
  /** The id that this message had before, if it is being sent again with a new timestamp. */
  readonly originalId?: string | undefined
}

export class TopicCodec {
  readonly #host: FeatureHost
  readonly #cipher: TopicCipher
  readonly #schema: Schema<unknown> | undefined
  readonly #signatures: TopicSignatures
  /** The public key of the edge that admitted us last. Undefined if any peer may publish. */
  #edgeKey: Uint8Array | undefined
  /** The user that the edge has named in each endorsed certificate. */
  readonly #endorsedUsers = new WeakMap<Certificate, Omit<Contact, 'id'>>()
  #signer: MessageSigner | undefined
  /** The timestamp of our last message. It is part of the id, so it must increase with each one. */
  #lastTimeMs = 0

  constructor(
    host: FeatureHost,
    name: string,
    cipher: TopicCipher,
    schema: Schema<unknown> | undefined,
  ) {
    this.#host = host
    this.#cipher = cipher
    this.#schema = schema
    const topic = { network: host.self.network, name, tag: cipher.tag }
    this.#signatures = new TopicSignatures(host.suite, topic)
  }

  /** The id of our current certificate, which each of our messages carries. */
  get ownCertificateId(): string | undefined {
    return this.#signer?.certificate.id
  }

  /**
   * Sets the key with which the edge endorses publishers, which is empty if it requires no tokens.
   * It arrives in the edge's first frame, before any message. Endorsements by the previous key are
   * no longer accepted, because the operator may have replaced it after it was stolen.
   */
  setEdgeKey(edgeKey: Uint8Array): void {
    if (equalBytes(edgeKey, this.#edgeKey ?? new Uint8Array())) {
      return
    }

    this.#edgeKey = edgeKey.length === 0 ? undefined : edgeKey

    // Our own certificate needs a new endorsement too.
    this.#signer = undefined
  }

  /**
   * Compresses, encrypts and signs an encoded value. Calls must not overlap. Rejects with
   * `too-large` if the body does not fit.
   */
  async sign(
    plain: Uint8Array,
    { flags, compressFromBytes, edgeNowMs, previousId, originalId }: SignOptions,
  ): Promise<{ readonly certificate: Certificate; readonly message: TopicMessage }> {
    const compressed = plain.length >= compressFromBytes ? await compress(plain) : undefined
    const signer = await this.#getOrRenewSigner(edgeNowMs)
    this.#lastTimeMs = Math.max(edgeNowMs, this.#lastTimeMs + 1)

    const header = messageHeader(
      signer.certificate.id,
      this.#lastTimeMs,
      { ...flags, isCompressed: compressed !== undefined },
      previousId,
      originalId,
    )

    const body = await this.#cipher.seal(header, compressed ?? plain)
    if (body.length > BODY_BYTES_MAX) {
      throw messageTooLargeError(plain.length)
    }

    const message = await signer.sign(header, body)
    return { certificate: signer.certificate, message }
  }

  async checkCertificate(certificate: Certificate): Promise<CheckResult> {
    if (!(await this.#signatures.isSelfConsistent(certificate))) {
      return { verdict: 'forged' }
    }

    const edgeKey = this.#edgeKey
    if (edgeKey === undefined) {
      return { verdict: 'valid' }
    }

    // The edge's key may be replaced during the check.
    const isEndorsed = await this.#signatures.isEndorsed(certificate, edgeKey)
    if (!isEndorsed || edgeKey !== this.#edgeKey) {
      return { verdict: 'unacceptable' }
    }

    this.#endorsedUsers.set(certificate, JSON.parse(readUserJson(certificate)))
    return { verdict: 'valid' }
  }

  /** Resolves to true if the edge has signed this statement that the client may read the topic. */
  async checkPermit(holder: PermitHolder, permit: Permit): Promise<boolean> {
    const edgeKey = this.#edgeKey
    if (edgeKey === undefined) {
      return false
    }

    // The edge's key may be replaced during the check.
    const isGenuine = await this.#signatures.verifyPermit(holder, permit, edgeKey)
    return isGenuine && edgeKey === this.#edgeKey
  }

  /** Verifies, decrypts and decodes a message, and validates its value against the schema. */
  async checkMessage(certificate: Certificate, message: TopicMessage): Promise<CheckResult> {
    if (!(await this.#signatures.verifyMessage(certificate, message))) {
      return { verdict: 'forged' }
    }

    const { header, body } = splitMessage(message)
    const decrypted = await this.#cipher.open(header, body)
    if (decrypted === undefined) {
      return { verdict: 'unacceptable' }
    }

    try {
      // Decode from a copy, because the application may modify byte arrays in the value while we
      // still forward the original.
      const plain = message.isCompressed
        ? await decompress(decrypted, INFLATED_BYTES_MAX)
        : decrypted.slice()

      // The body is a list that holds the value, or nothing.
      const values = decodeCbor(plain)
      return values.length === 0
        ? { verdict: 'valid', value: NO_VALUE }
        : await this.#validate(values[0])
    } catch {
      // The publisher has signed a body that does not decode, or that makes the schema throw.
      return { verdict: 'unacceptable' }
    }
  }

  async #validate(value: unknown): Promise<CheckResult> {
    if (this.#schema === undefined) {
      return { verdict: 'valid', value }
    }

    // `~standard` is the interface that validation libraries share (standardschema.dev).
    const result = (await this.#schema['~standard'].validate(value)) as ValidationResult
    return result.issues === undefined
      ? { verdict: 'valid', value: result.value }
      : { verdict: 'unacceptable' }
  }

  getSender(certificate: Certificate): Contact {
    return { ...this.#endorsedUsers.get(certificate), id: certificate.peer }
  }

  /** Resolves to our signer. It is replaced first if its certificate is about to expire. */
  async #getOrRenewSigner(edgeNowMs: number): Promise<MessageSigner> {
    // If our clock was ahead and the edge has corrected it, we need a new certificate, because the
    // timestamps of messages under one certificate must never decrease.
    const wasAhead = this.#lastTimeMs > edgeNowMs + RELAYED_AHEAD_MAX_MS
    const signer = this.#signer
    const isFresh =
      signer !== undefined && edgeNowMs < signer.certificate.expiresAtMs - RENEWAL_MARGIN_MS
    if (isFresh && !wasAhead) {
      return signer
    }

    const { self, suite } = this.#host
    this.#signer = await this.#signatures.createSigner(
      self,
      suite.random(NONCE_BYTES),
      edgeNowMs + CERTIFICATE_LIFETIME_MS,
    )

    this.#lastTimeMs = 0
    return this.#signer
  }
}

export function messageTooLargeError(bytes: number): WaypostError {
  return new WaypostError(
    'too-large',
    `send: the message is ${bytes} bytes long, but a topic allows at most ${BODY_BYTES_MAX} bytes after compression`,
    {
      hint: 'Send smaller messages, or `put` the data into the DHT and send its address.',
    },
  )
}
