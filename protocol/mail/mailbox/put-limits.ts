// Checks the size and the lifetime of a put's envelope, and enforces the senders' rate limits.

import { FULL_BUCKET, take } from '../../core/base/token-bucket.ts'
import { DAY_MS, HOUR_MS } from '../../core/base/units.ts'
import { ENVELOPE_ID_BYTES } from '../frames.ts'
import {
  MAIL_ENVELOPE_BYTES_MAX,
  MAIL_ENVELOPE_SIZES,
  MAIL_TTL_MAX_MS,
  MAIL_TTL_MIN_MS,
  MAIL_TTL_MS,
} from '../limits.ts'
import type { MailRefusal } from '../put-request.ts'
import type { MailboxConfig } from './config.ts'
import { MAILBOX_SMALL_BYTES_MAX } from './quotas.ts'
import type { Put, Refused, SenderKind } from './types.ts'

/** The share of the strangers' rate limits that one network address can use. */
const MAILBOX_SOURCE_RATE_SHARE = 0.5
/** A stranger's large envelope is stored for at most the default TTL. */
const STRANGER_LARGE_TTL_MAX_MS = MAIL_TTL_MS

export function refused(reason: MailRefusal, retryAfterMs = 0): Refused {
  return { ok: false, reason, retryAfterMs }
}

/** Returns a refusal if the envelope has an invalid size, or if its id is malformed. */
export function checkSizes({ id, envelope }: Pick<Put, 'id' | 'envelope'>): Refused | undefined {
  if (envelope.length > MAIL_ENVELOPE_BYTES_MAX) {
    return refused('too-large')
  }

  // Envelopes are padded to one of a few sizes, to hide the length of the message.
  const sizes: readonly number[] = MAIL_ENVELOPE_SIZES
  const isWellFormed = id.length === ENVELOPE_ID_BYTES && sizes.includes(envelope.length)

  return isWellFormed ? undefined : refused('malformed')
}

/**
 * Returns the TTL to use for a put. The requested TTL is capped if the envelope is large and comes
 * from a stranger.
 */
export function allowedTtlMs({ sender, envelope, ttlMs }: Put): number {
  const isLimited = sender === 'stranger' && envelope.length > MAILBOX_SMALL_BYTES_MAX
  return isLimited ? Math.min(ttlMs, STRANGER_LARGE_TTL_MAX_MS) : ttlMs
}

/**
 * Returns the expiry time of an envelope that arrives now. Lifetimes of a day or more are rounded
 * up to the hour, so that one alarm deletes many envelopes.
 */
export function computeExpiry(ttlMs: number, nowMs: number): number {
  const clampedTtlMs = Math.min(Math.max(ttlMs, MAIL_TTL_MIN_MS), MAIL_TTL_MAX_MS)
  const endMs = nowMs + clampedTtlMs
  return clampedTtlMs < DAY_MS ? endMs : Math.ceil(endMs / HOUR_MS) * HOUR_MS
}

/** Each kind of sender has its own limit, and so does each source, which is a number. */
type BucketKey = SenderKind | number

/** Two token buckets, for envelopes and for bytes. Each is stored as the time when it is full. */
interface Buckets {
  readonly envelopesFullAtMs: number
  readonly bytesFullAtMs: number
}

const FULL_BUCKETS: Buckets = { envelopesFullAtMs: FULL_BUCKET, bytesFullAtMs: FULL_BUCKET }

/** The state that the token buckets would have after a put, by kind of sender and by source. */
type Charge = Map<BucketKey, Buckets>

type CheckResult = { readonly ok: true; readonly charge: Charge } | Refused

/**
 * Enforces the senders' rate limits. A put is only charged once its envelope has been stored, so
 * failed puts cost nothing.
 */
export class PutRateLimits {
  readonly #rates: MailboxConfig['rates']
  readonly #buckets = new Map<BucketKey, Buckets>()

  constructor(rates: MailboxConfig['rates']) {
    this.#rates = rates
  }

  /** Returns the charge to pass to `commit`, or a refusal if the put exceeds a limit. */
  check({ sender, source, envelope }: Put, nowMs: number): CheckResult {
    const rates = this.#rates[sender]
    const charge: Charge = new Map()

    // The put must fit the limit for its kind of sender, and that of its address. An address has
    // only a share of the rate, which we model by making each of its puts cost more.
    const senderLimit = { bucketKey: sender, share: 1 }
    const limits: { bucketKey: BucketKey; share: number }[] =
      source === undefined
        ? [senderLimit]
        : [{ bucketKey: source, share: MAILBOX_SOURCE_RATE_SHARE }, senderLimit]

    for (const { bucketKey, share } of limits) {
      const buckets = this.#buckets.get(bucketKey) ?? FULL_BUCKETS
      const byCount = take(buckets.envelopesFullAtMs, rates.envelopes, 1 / share, nowMs)
      const byBytes = take(buckets.bytesFullAtMs, rates.bytes, envelope.length / share, nowMs)
      if (!byCount.ok || !byBytes.ok) {
        const waits = [byCount, byBytes].map((result) => (result.ok ? 0 : result.retryAfterMs))
        return refused('rate-limited', Math.max(...waits))
      }

      charge.set(bucketKey, {
        envelopesFullAtMs: byCount.paidUntilMs,
        bytesFullAtMs: byBytes.paidUntilMs,
      })
    }

    return { ok: true, charge }
  }

  /** Applies a charge, and drops the buckets that have filled up again. */
  commit(charge: Charge, nowMs: number): void {
    for (const [bucketKey, buckets] of charge) {
      this.#buckets.set(bucketKey, buckets)
    }

    for (const [bucketKey, { envelopesFullAtMs, bytesFullAtMs }] of this.#buckets) {
      if (Math.max(envelopesFullAtMs, bytesFullAtMs) <= nowMs) {
        this.#buckets.delete(bucketKey)
      }
    }
  }
}
