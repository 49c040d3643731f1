// Updates the keys of a link. The initiator sends a new X-Wing public key in a record, the
// responder encapsulates a secret to that key, and both sides mix the new secret into the old one.
// After the update, previously stolen keys are useless to a passive attacker.
//
// The responder accepts records under the new keys as soon as it has answered, but encrypts with
// them only after the initiator has used them. The initiator switches both directions when it gets
// the answer. This order ensures that a record never arrives before its keys. Both sides then send
// `rekeyDone` with the new keys, in case they have nothing else to send. Only when the peer has
// used the new keys is the record layer's `usesNewestKeys` true again, and another update allowed.

import { concat, equalBytes } from '../../base/bytes.ts'
import { SIZES, type Suite } from '../../crypto/suite.ts'
import { generateSecretKey, type SecretKey } from '../handshake/hello.ts'
import { expand } from '../handshake/key-schedule.ts'
import {
  INITIATOR_TRAFFIC_LABEL,
  REKEY_LABEL,
  RESPONDER_TRAFFIC_LABEL,
  ROOT_LABEL,
} from '../handshake/labels.ts'
import { takeSecret, wipe } from '../handshake/secrets.ts'
import { type Dropped, dropped, otherRole, type Role, type Session } from '../handshake/session.ts'
import { REKEY_BYTES, REKEY_MS } from '../key-exchange/limits.ts'
import type { RecordType } from './layout.ts'
import type { RecordLayer } from './record-layer.ts'

const GENERATION_BYTES = 4
export const OFFER_BYTES = GENERATION_BYTES + SIZES.kemPublicKey
export const ANSWER_BYTES = GENERATION_BYTES + SIZES.kemCiphertext

export type RekeyResult =
  /** A record for the host to encrypt and send. The keys for it are already in place. */
  | { readonly kind: 'send'; readonly type: RecordType; readonly body: Uint8Array }
  | { readonly kind: 'nothing' }
  | Dropped

interface PendingOffer {
  /** The X-Wing key pair of this one offer, and the seed that it was derived from. */
  readonly key: SecretKey
  readonly body: Uint8Array
}

interface NewSecrets {
  readonly initiator: Uint8Array
  readonly responder: Uint8Array
  readonly root: Uint8Array
}

export class KeyUpdater {
  readonly #suite: Suite
  readonly #layer: RecordLayer
  readonly #role: Role
  #rootSecret: Uint8Array
  /** The number of key updates so far. Each update begins a new *generation* of keys. */
  #generation = 0
  /** When the current generation began. */
  #sinceMs: number
  #pendingOffer: PendingOffer | undefined
  /** The responder keeps this, so that a repeated offer gets the same answer. */
  #lastAnswer: { readonly offer: Uint8Array; readonly answer: Uint8Array } | undefined

  /** Takes ownership of the session's root secret. */
  constructor(
    suite: Suite,
    layer: RecordLayer,
    session: Pick<Session, 'role' | 'root'>,
    nowMs: number,
  ) {
    this.#suite = suite
    this.#layer = layer
    this.#role = session.role
    this.#rootSecret = takeSecret(session.root)
    this.#sinceMs = nowMs
  }

  /**
   * Returns true if a key update is due. Only the initiator makes offers, so two offers never
   * cross. An idle link keeps its keys.
   */
  isDue(nowMs: number): boolean {
    const isIdle = this.#layer.bytesSinceRekey === 0
    if (this.#role !== 'initiator' || !this.#layer.usesNewestKeys || isIdle) {
      return false
    }

    return nowMs - this.#sinceMs >= REKEY_MS || this.#layer.bytesSinceRekey >= REKEY_BYTES
  }

  /**
   * Returns the same offer until the peer has answered, so that the offer can be resent. Returns
   * undefined if there is nothing to offer.
   */
  async offer(): Promise<Uint8Array | undefined> {
    if (this.#pendingOffer !== undefined) {
      return this.#pendingOffer.body
    }

    if (this.#role !== 'initiator' || this.#layer.isClosed || !this.#layer.usesNewestKeys) {
      return undefined
    }

    const key = await generateSecretKey(this.#suite)

    // In the meantime, the link may have closed, or another call may have made the offer.
    if (this.#layer.isClosed || this.#pendingOffer !== undefined) {
      wipe(key.seed)
    } else {
      const body = concat([encodeGeneration(this.#generation + 1), key.pair.publicKey])
      this.#pendingOffer = { key, body }
    }

    return this.#pendingOffer?.body
  }

  async offerIfDue(nowMs: number): Promise<RekeyResult> {
    const body = this.isDue(nowMs) ? await this.offer() : undefined
    return body === undefined ? { kind: 'nothing' } : { kind: 'send', type: 'rekeyOffer', body }
  }

  /** Handles a key update record. Invalid input results in a drop, never in a rejection. */
  async receive(type: RecordType, bytes: Uint8Array, nowMs: number): Promise<RekeyResult> {
    const body = bytes.slice() // We keep an offer, and the caller may reuse its buffer.
    if (type === 'rekeyOffer') {
      return this.#onOffer(body, nowMs)
    }

    if (type === 'rekeyAnswer') {
      return this.#onAnswer(body, nowMs)
    }

    if (type !== 'rekeyDone' || body.length > 0) {
      return dropped('malformed')
    }

    // The responder answers `rekeyDone` with its own, which ends the update.
    if (this.#role === 'initiator') {
      return { kind: 'nothing' }
    }

    return { kind: 'send', type: 'rekeyDone', body }
  }

  close(): void {
    wipe(this.#rootSecret, this.#pendingOffer?.key.seed)
    this.#rootSecret = new Uint8Array()
    this.#pendingOffer = undefined
  }

  async #onOffer(offer: Uint8Array, nowMs: number): Promise<RekeyResult> {
    if (offer.length !== OFFER_BYTES) {
      return dropped('malformed')
    }

    // The initiator repeats its offer if our answer was lost.
    const previous = this.#lastAnswer
    if (previous !== undefined && equalBytes(previous.offer, offer)) {
      return { kind: 'send', type: 'rekeyAnswer', body: previous.answer }
    }

    if (!this.#expectsOffer(offer)) {
      return dropped('unexpected')
    }

    const encapsulated = await this.#suite.kem.encapsulate(offer.subarray(GENERATION_BYTES))
    if (encapsulated === undefined) {
      return dropped('not-a-key')
    }

    const answer = concat([generationField(offer), encapsulated.ciphertext])
    const secrets = await this.#mix(encapsulated.sharedSecret, offer, answer)

    // In the meantime, the link may have closed, or another call may have answered an offer.
    if (!this.#expectsOffer(offer)) {
      return discardSecrets(secrets)
    }

    this.#lastAnswer = { offer, answer }
    this.#install(secrets, nowMs, { peerHasKeys: false })
    return { kind: 'send', type: 'rekeyAnswer', body: answer }
  }

  /** Returns true if we can answer an offer now, and this one is for the next generation. */
  #expectsOffer(offer: Uint8Array): boolean {
    return (
      this.#role === 'responder' &&
      !this.#layer.isClosed &&
      this.#layer.usesNewestKeys &&
      equalBytes(generationField(offer), encodeGeneration(this.#generation + 1))
    )
  }

  async #onAnswer(answer: Uint8Array, nowMs: number): Promise<RekeyResult> {
    if (answer.length !== ANSWER_BYTES) {
      return dropped('malformed')
    }

    const pendingOffer = this.#pendingOffer
    if (pendingOffer === undefined || !this.#layer.usesNewestKeys) {
      return dropped('unexpected')
    }

    if (!equalBytes(generationField(answer), generationField(pendingOffer.body))) {
      return dropped('unexpected')
    }

    const sharedSecret = await pendingOffer.key.pair.decapsulate(answer.subarray(GENERATION_BYTES))
    if (sharedSecret === undefined) {
      return dropped('not-a-key')
    }

    const secrets = await this.#mix(sharedSecret, pendingOffer.body, answer)

    // In the meantime, the link may have closed, or another call may have handled this answer.
    if (this.#pendingOffer !== pendingOffer || this.#layer.isClosed) {
      return discardSecrets(secrets)
    }

    wipe(pendingOffer.key.seed)
    this.#pendingOffer = undefined
    this.#install(secrets, nowMs, { peerHasKeys: true })
    return { kind: 'send', type: 'rekeyDone', body: new Uint8Array() }
  }

  /** Mixes the new shared secret into the root secret, and then erases the shared secret. */
  async #mix(sharedSecret: Uint8Array, offer: Uint8Array, answer: Uint8Array): Promise<NewSecrets> {
    const { hash } = this.#suite
    const mixedSecret = await hash.extract(this.#rootSecret, sharedSecret)
    const transcript = await hash.sha256(REKEY_LABEL, offer, answer)
    const secrets = {
      initiator: await expand(hash, mixedSecret, INITIATOR_TRAFFIC_LABEL, transcript),
      responder: await expand(hash, mixedSecret, RESPONDER_TRAFFIC_LABEL, transcript),
      root: await expand(hash, mixedSecret, ROOT_LABEL, transcript),
    }

    wipe(mixedSecret, sharedSecret)
    return secrets
  }

  /** Begins the next generation. We send with its keys at once only if the peer has them too. */
  #install(secrets: NewSecrets, nowMs: number, { peerHasKeys }: { peerHasKeys: boolean }): void {
    wipe(this.#rootSecret)
    this.#rootSecret = secrets.root
    this.#generation++
    this.#sinceMs = nowMs

    const traffic = { send: secrets[this.#role], receive: secrets[otherRole(this.#role)] }
    this.#layer.renew(traffic, peerHasKeys)
  }
}

/**
 * Erases the keys of an update that was overtaken by another call, or whose link closed while they
 * were being derived.
 */
function discardSecrets({ initiator, responder, root }: NewSecrets): Dropped {
  wipe(initiator, responder, root)
  return dropped('unexpected')
}

/** Offers and answers both begin with the number of the generation that they create. */
function generationField(body: Uint8Array): Uint8Array {
  return body.subarray(0, GENERATION_BYTES)
}

function encodeGeneration(value: number): Uint8Array {
  return Uint8Array.of(value >>> 24, value >>> 16, value >>> 8, value)
}
