// Puts that wait for their proofs, and for each other. Puts that are ready together are stored in one transaction, because its commit is
// most of the cost of a single put. A single put is stored at once. If puts come close together, a timer of 0 ms waits for others that the
// platform has already queued.

import type { Proven } from '../../protocol/mail/crypto/put-proof.ts'
import type { MailRefusal } from '../../protocol/mail/frame-types.ts'
import type { PutRequest } from '../../protocol/mail/frames.ts'
import { MAILBOX_SHARED_MAX, MAILBOX_VERIFYING_MAX } from '../../protocol/mail/mailbox/limits.ts'
import type { Put, PutOutcome } from '../../protocol/mail/mailbox/types.ts'

/** Answers the sender. The id is known when the envelope is hashed. */
export type Answer = (outcome: PutOutcome, id?: Uint8Array) => void

export interface PutOrigin {
  readonly audience: Uint8Array
  /** The keyed hash of the sender's network address. Undefined if addresses are not limited. */
  readonly address: string | undefined
}

export interface Incoming extends PutOrigin {
  readonly request: PutRequest
  readonly answer: Answer
}

export type Verdict = Proven | MailRefusal

export interface PutQueueHost {
  verify(incoming: Incoming): Promise<Verdict>
  /** Stores the puts and answers their senders. */
  decide(puts: readonly Put<Answer>[], refused: readonly Refused[]): void
}

export interface Refused {
  readonly reason: MailRefusal
  readonly answer: Answer
}

/** A sender tries again after this time if the queue is full. */
export const BUSY_RETRY_MS = 250

/**
 * Puts within this time of the last ones may be followed by others. Longer than the commit of a slow disk. A wait in vain costs only a
 * timer.
 */
const NEAR_MS = 100
/** After a wait in vain, twice as many near puts must come before the next one, up to this number. */
const BACKOFF_PUTS_MAX = 64

export class PutQueue {
  readonly #host: PutQueueHost
  #decidedAtMs = Number.NEGATIVE_INFINITY
  #timerSet = false
  #backoffPuts = 1
  #nearUntilWait = 1
  #verifying = 0
  #verified: Put<Answer>[] = []
  #refused: Refused[] = []

  constructor(host: PutQueueHost) {
    this.#host = host
  }

  get isFull(): boolean {
    return this.#verifying >= MAILBOX_VERIFYING_MAX
  }

  /** True while a sender waits for an answer. */
  get hasPending(): boolean {
    return this.#verifying + this.#verified.length + this.#refused.length > 0
  }

  add(incoming: Incoming): void {
    if (this.isFull)
      return incoming.answer({ ok: false, reason: 'rate-limited', retryAfterMs: BUSY_RETRY_MS })
    this.#verifying++
    this.#host.verify(incoming).then(
      (verdict) => this.#verdict(incoming, verdict),
      () => this.#verdict(incoming, 'internal'),
    )
  }

  #verdict({ request, answer }: Incoming, verdict: Verdict): void {
    this.#verifying--
    if (typeof verdict === 'string') this.#refused.push({ reason: verdict, answer })
    else {
      const { priority, ttlS, envelope } = request
      const origin: Answer = (outcome) => answer(outcome, verdict.id)
      this.#verified.push({ ...verdict, origin, priority, ttlMs: ttlS * 1_000, envelope })
    }
    const waiting = this.#verified.length + this.#refused.length
    if (waiting >= MAILBOX_SHARED_MAX) return this.#flush()
    if (this.#verifying > 0 || this.#timerSet) return
    if (!this.#expectsMore()) return this.#flush()
    this.#timerSet = true
    setTimeout(() => this.#gathered(), 0)
  }

  #expectsMore(): boolean {
    return Date.now() - this.#decidedAtMs <= NEAR_MS && --this.#nearUntilWait <= 0
  }

  #gathered(): void {
    this.#timerSet = false
    const gathered = this.#verified.length + this.#refused.length
    // None if enough puts came before the timer.
    this.#backoffPuts = gathered === 1 ? Math.min(this.#backoffPuts * 2, BACKOFF_PUTS_MAX) : 1
    this.#nearUntilWait = this.#backoffPuts
    this.#flush()
  }

  #flush(): void {
    this.#decidedAtMs = Date.now()
    if (this.#verified.length + this.#refused.length === 0) return
    const [verified, refused] = [this.#verified, this.#refused]
    this.#verified = []
    this.#refused = []
    this.#host.decide(verified, refused)
  }
}
