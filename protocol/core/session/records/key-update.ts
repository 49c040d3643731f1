// Updates the keys of a link. The initiator sends a new X-Wing public key in a record, the
// responder encapsulates a secret to that key, and both sides mix the new secret into the old one.
// After the update, previously stolen keys are useless to a passive attacker.
//
// The responder accepts records under the new keys as soon as it has answered, but encrypts with
// them only after the initiator has used them. The initiator switches both directions when it gets
// the answer. This order ensures that a record never arrives before its keys. Both sides then send
// `rekeyDone` with the new keys, in case they have nothing else to send.

import { concat, equalBytes } from '../../base/bytes.ts'
import { SIZES, type Suite } from '../../crypto/suite.ts'
import { type SecretKey, secretKey } from '../handshake/hello.ts'
import {
  expand,
  REKEY,
  ROOT,
  TRAFFIC_INITIATOR,
  TRAFFIC_RESPONDER,
  takeSecret,
  wipe,
} from '../handshake/key-schedule.ts'
import { type Dropped, dropped, other, type Session } from '../handshake/session.ts'
import { REKEY_BYTES, REKEY_MS } from '../key-exchange/limits.ts'
import type { RecordType } from './layout.ts'
import type { RecordLayer } from './record-layer.ts'

const GENERATION_BYTES = 4
export const OFFER_BYTES = GENERATION_BYTES + SIZES.kemPublicKey
export const ANSWER_BYTES = GENERATION_BYTES + SIZES.kemCiphertext

export type RekeyAnswer =
  /** A record for the host to encrypt and send. The keys for it are already in place. */
  | { readonly kind: 'send'; readonly type: RecordType; readonly body: Uint8Array }
  | { readonly kind: 'nothing' }
  | Dropped

interface Offered {
  readonly secret: SecretKey
  readonly body: Uint8Array
}

interface Fresh {
  readonly initiator: Uint8Array
  readonly responder: Uint8Array
  readonly root: Uint8Array
}

export class KeyUpdater {
  readonly #suite: Suite
  readonly #layer: RecordLayer
  readonly #role: Session['role']
  #root: Uint8Array
  #generation = 0
  #sinceMs: number
  #offered: Offered | undefined
  #answered: { readonly offer: Uint8Array; readonly answer: Uint8Array } | undefined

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
    this.#root = takeSecret(session.root)
    this.#sinceMs = nowMs
  }

  /**
   * Returns true if a key update is due. Only the initiator makes offers, so two offers never
   * cross. An idle link keeps its keys.
   */
  due(nowMs: number): boolean {
    if (this.#role !== 'initiator' || !this.#layer.settled || this.#layer.bytes === 0) {
      return false
    }

    return nowMs - this.#sinceMs >= REKEY_MS || this.#layer.bytes >= REKEY_BYTES
  }

  /**
   * Returns the same offer until the peer has answered, so that the offer can be resent. Returns
   * undefined if there is nothing to offer.
   */
  async offer(): Promise<Uint8Array | undefined> {
    if (this.#offered !== undefined) {
      return this.#offered.body
    }

    if (this.#role !== 'initiator' || this.#layer.closed || !this.#layer.settled) {
      return undefined
    }

    const secret = await secretKey(this.#suite)

    // In the meantime, the link may have closed, or another call may have made the offer.
    if (this.#layer.closed || this.#offered !== undefined) {
      wipe(secret.seed)
    } else {
      this.#offered = { secret, body: concat([u32(this.#generation + 1), secret.pair.publicKey]) }
    }

    return this.#offered?.body
  }

  async offerIfDue(nowMs: number): Promise<RekeyAnswer> {
    const body = this.due(nowMs) ? await this.offer() : undefined
    return body === undefined ? { kind: 'nothing' } : { kind: 'send', type: 'rekeyOffer', body }
  }

  /** Handles a key update record. Invalid input results in a drop, never in a rejection. */
  async receive(type: RecordType, bytes: Uint8Array, nowMs: number): Promise<RekeyAnswer> {
    const body = bytes.slice()
    if (type === 'rekeyOffer') {
      return this.#answer(body, nowMs)
    }

    if (type === 'rekeyAnswer') {
      return this.#finish(body, nowMs)
    }

    if (type !== 'rekeyDone' || body.length > 0) {
      return dropped('malformed')
    }

    if (this.#role === 'initiator') {
      return { kind: 'nothing' }
    }

    return { kind: 'send', type: 'rekeyDone', body }
  }

  close(): void {
    wipe(this.#root, this.#offered?.secret.seed)
    this.#root = new Uint8Array()
    this.#offered = undefined
  }

  async #answer(offer: Uint8Array, nowMs: number): Promise<RekeyAnswer> {
    if (offer.length !== OFFER_BYTES) {
      return dropped('malformed')
    }

    const before = this.#answered
    if (before !== undefined && equalBytes(before.offer, offer)) {
      return { kind: 'send', type: 'rekeyAnswer', body: before.answer }
    }

    const generation = this.#generation + 1
    const awaited = () =>
      this.#role === 'responder' &&
      !this.#layer.closed &&
      this.#layer.settled &&
      generation === this.#generation + 1 &&
      equalBytes(offer.subarray(0, GENERATION_BYTES), u32(generation))

    if (!awaited()) {
      return dropped('unexpected')
    }

    const made = await this.#suite.kem.encapsulate(offer.subarray(GENERATION_BYTES))
    if (made === undefined) {
      return dropped('not-a-key')
    }

    const answer = concat([u32(generation), made.ciphertext])
    const fresh = await this.#mix(made.sharedSecret, offer, answer)

    if (!awaited()) {
      return abandon(fresh)
    }

    this.#answered = { offer, answer }
    this.#take(fresh, nowMs, false)
    return { kind: 'send', type: 'rekeyAnswer', body: answer }
  }

  async #finish(answer: Uint8Array, nowMs: number): Promise<RekeyAnswer> {
    if (answer.length !== ANSWER_BYTES) {
      return dropped('malformed')
    }

    const offered = this.#offered
    if (offered === undefined || !this.#layer.settled) {
      return dropped('unexpected')
    }

    const head = (bytes: Uint8Array) => bytes.subarray(0, GENERATION_BYTES)
    if (!equalBytes(head(answer), head(offered.body))) {
      return dropped('unexpected')
    }

    const sharedSecret = await offered.secret.pair.decapsulate(answer.subarray(GENERATION_BYTES))
    if (sharedSecret === undefined) {
      return dropped('not-a-key')
    }

    const fresh = await this.#mix(sharedSecret, offered.body, answer)
    if (this.#offered !== offered || this.#layer.closed) {
      return abandon(fresh)
    }

    wipe(offered.secret.seed)
    this.#offered = undefined
    this.#take(fresh, nowMs, true)

    return { kind: 'send', type: 'rekeyDone', body: new Uint8Array() }
  }

  async #mix(sharedSecret: Uint8Array, offer: Uint8Array, answer: Uint8Array): Promise<Fresh> {
    const { hash } = this.#suite
    const prk = await hash.extract(this.#root, sharedSecret)
    const transcript = await hash.sha256(REKEY, offer, answer)
    const fresh = {
      initiator: await expand(hash, prk, TRAFFIC_INITIATOR, transcript),
      responder: await expand(hash, prk, TRAFFIC_RESPONDER, transcript),
      root: await expand(hash, prk, ROOT, transcript),
    }

    wipe(prk, sharedSecret)
    return fresh
  }

  #take(fresh: Fresh, nowMs: number, peerHasIt: boolean): void {
    wipe(this.#root)
    this.#root = fresh.root
    this.#generation++
    this.#sinceMs = nowMs
    this.#layer.renew({ send: fresh[this.#role], receive: fresh[other(this.#role)] }, peerHasIt)
  }
}

/**
 * Erases the keys of an update that was overtaken by another call, or whose link closed while they
 * were being derived.
 */
function abandon({ initiator, responder, root }: Fresh): Dropped {
  wipe(initiator, responder, root)
  return dropped('unexpected')
}

function u32(value: number): Uint8Array {
  return Uint8Array.of(value >>> 24, value >>> 16, value >>> 8, value)
}
