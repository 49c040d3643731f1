// Accepts or refuses puts. Puts that arrived together share the space and the rate limits. Accepted
// puts are charged only after the store has succeeded.

import { FULL, take } from '../../core/base/token-bucket.ts'
import type { MailRefusal } from '../frame-types.ts'
import { ENVELOPE_ID_BYTES } from '../frames.ts'
import {
  MAIL_ENVELOPE_BYTES_MAX,
  MAIL_ENVELOPE_CLASSES,
  MAIL_TTL_MAX_MS,
  MAIL_TTL_MIN_MS,
} from '../limits.ts'
import type { MailboxConfig } from './config.ts'
import {
  MAILBOX_FULL_RETRY_MS,
  MAILBOX_LARGE_TTL_MS,
  MAILBOX_SMALL_BYTES_MAX,
  MAILBOX_SOURCE_RATE_SHARE,
} from './limits.ts'
import type { Usage } from './quota.ts'
import type { Put, PutOutcome, SenderKind } from './types.ts'

export const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS

export type Refused = Extract<PutOutcome, { ok: false }>

export function refused(reason: MailRefusal, retryAfterMs = 0): Refused {
  return { ok: false, reason, retryAfterMs }
}

/** Returns a refusal if the envelope has an invalid size, or if its id is malformed. */
export function faultOf({ id, envelope }: Pick<Put<unknown>, 'id' | 'envelope'>): Refused | undefined {
  if (envelope.length > MAIL_ENVELOPE_BYTES_MAX) return refused('too-large')
  const sizes: readonly number[] = MAIL_ENVELOPE_CLASSES
  return id.length === ENVELOPE_ID_BYTES && sizes.includes(envelope.length) ? undefined : refused('malformed')
}

/**
 * Returns when an envelope that arrives now will expire. A lifetime of a day or more is rounded up to the hour. An exact time would reveal
 * when the envelope arrived.
 */
export function expiryOf(ttlMs: number, nowMs: number): number {
  const inBounds = Math.min(Math.max(ttlMs, MAIL_TTL_MIN_MS), MAIL_TTL_MAX_MS)
  const endMs = nowMs + inBounds
  return inBounds < DAY_MS ? endMs : Math.ceil(endMs / HOUR_MS) * HOUR_MS
}

/** Returns the TTL that a put gets. It is shorter for a large envelope of a stranger. */
export function allowedTtlMs({ sender, envelope, ttlMs }: Put<unknown>): number {
  const isLimited = sender === 'stranger' && envelope.length > MAILBOX_SMALL_BYTES_MAX
  return isLimited ? Math.min(ttlMs, MAILBOX_LARGE_TTL_MS) : ttlMs
}

type Payer = SenderKind | number

/** Token buckets of one kind of sender, or of one source (token-bucket.ts). */
interface Paid {
  readonly envelopes: number
  readonly bytes: number
}

export class PutValidator {
  readonly #config: MailboxConfig
  #paid = new Map<Payer, Paid>()

  constructor(config: MailboxConfig) {
    this.#config = config
  }

  /** Begins a decision on puts that arrived together. `usage` is the space that is used already. */
  begin(usage: Usage): PutTransaction {
    return new PutTransaction(this.#config, usage.copy(), new Map(this.#paid))
  }

  /** Charges the accepted puts. Call this after they were stored. */
  end(transaction: PutTransaction, nowMs: number): void {
    this.#paid = transaction.paid
    for (const [payer, { envelopes, bytes }] of this.#paid)
      if (Math.max(envelopes, bytes) <= nowMs) this.#paid.delete(payer)
  }
}

export class PutTransaction {
  readonly #config: MailboxConfig
  readonly #usage: Usage
  readonly paid: Map<Payer, Paid>

  constructor(config: MailboxConfig, usage: Usage, paid: Map<Payer, Paid>) {
    this.#config = config
    this.#usage = usage
    this.paid = paid
  }

  /** Returns undefined if the put is accepted. Space is checked first, so a full mailbox does not use up the rate limit. */
  admit({ sender, source, priority, envelope }: Put<unknown>, nowMs: number): Refused | undefined {
    const measured = { sender, source, priority, bytes: envelope.length }
    const most = { envelopes: this.#config.envelopesMax, bytes: this.#config.bytesMax }
    if (!this.#usage.hasRoomFor(measured, most)) return refused('over-quota', MAILBOX_FULL_RETRY_MS)
    const tooFast = this.#charge(sender, source, envelope.length, nowMs)
    if (tooFast === undefined) this.#usage.add(measured)
    return tooFast
  }

  #charge(sender: SenderKind, source: number | undefined, bytes: number, nowMs: number): Refused | undefined {
    const rates = this.#config.rates[sender]
    const charged = new Map<Payer, Paid>()
    for (const payer of source === undefined ? [sender] : [source, sender]) {
      const paid = this.paid.get(payer) ?? { envelopes: FULL, bytes: FULL }
      const share = payer === sender ? 1 : MAILBOX_SOURCE_RATE_SHARE
      const byCount = take(paid.envelopes, rates.envelopes, 1 / share, nowMs)
      const byBytes = take(paid.bytes, rates.bytes, bytes / share, nowMs)
      if (!byCount.ok || !byBytes.ok) {
        const waits = [byCount, byBytes].map((taken) => (taken.ok ? 0 : taken.retryAfterMs))
        return refused('rate-limited', Math.max(...waits))
      }
      charged.set(payer, { envelopes: byCount.paidUntilMs, bytes: byBytes.paidUntilMs })
    }
    for (const [payer, paid] of charged) this.paid.set(payer, paid)
    return undefined
  }
}
