// The limits that decide whether a mailbox accepts a put: valid sizes, lifetimes, rate limits and
// storage space. Stored envelopes are never evicted to make room, because their senders have
// received a confirmation.
//
// A *put* is a request to store one envelope. A *stranger* is a sender without the owner's access
// key, and its *source* is a number that stands for its network address.

import { PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'
import { FULL, take } from '../../core/base/token-bucket.ts'
import { DAY_MS, HOUR_MS, KIB } from '../../core/base/units.ts'
import { ENVELOPE_ID_BYTES, type MailRefusal } from '../frames.ts'
import {
  MAIL_ENVELOPE_BYTES_MAX,
  MAIL_ENVELOPE_CLASSES,
  MAIL_TTL_MAX_MS,
  MAIL_TTL_MIN_MS,
  MAIL_TTL_MS,
} from '../limits.ts'
import type { MailboxConfig } from './config.ts'
import type { Amount, EnvelopeHead, Put, Refused, SenderKind } from './types.ts'

/**
 * The share of a mailbox that messages of this priority or lower can fill. The rest is reserved for
 * more urgent messages, because stored envelopes are never evicted.
 */
export const MAILBOX_SHARES = { critical: 1, high: 0.9, normal: 0.75, low: 0.5 } as const
/** The share of a mailbox that all strangers together can fill, at any priority. */
const MAILBOX_STRANGERS_SHARE = 0.25
/** The share of the strangers' space that messages from one network address can fill. */
const MAILBOX_SOURCE_SHARE = 0.25
/** The share of the strangers' rate limits that one network address can use. */
const MAILBOX_SOURCE_RATE_SHARE = 0.5
/** Envelopes above this size count as large. A short first message is padded to this size. */
const MAILBOX_SMALL_BYTES_MAX = 16 * KIB
/** The share of the strangers' space that large envelopes can fill. */
const MAILBOX_LARGE_SHARE = 0.5
/** A stranger's large envelope is stored for at most the default TTL. */
const MAILBOX_LARGE_TTL_MS = MAIL_TTL_MS

export function refused(reason: MailRefusal, retryAfterMs = 0): Refused {
  return { ok: false, reason, retryAfterMs }
}

/** Returns a refusal if the envelope has an invalid size, or if its id is malformed. */
export function checkSizes({ id, envelope }: Pick<Put, 'id' | 'envelope'>): Refused | undefined {
  if (envelope.length > MAIL_ENVELOPE_BYTES_MAX) {
    return refused('too-large')
  }

  // Envelopes are padded to one of a few sizes, to hide the length of the message.
  const sizes: readonly number[] = MAIL_ENVELOPE_CLASSES
  const isWellFormed = id.length === ENVELOPE_ID_BYTES && sizes.includes(envelope.length)

  return isWellFormed ? undefined : refused('malformed')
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

/**
 * Returns the TTL to use for a put. The requested TTL is capped if the envelope is large and comes
 * from a stranger.
 */
export function allowedTtlMs({ sender, envelope, ttlMs }: Put): number {
  const isLimited = sender === 'stranger' && envelope.length > MAILBOX_SMALL_BYTES_MAX
  return isLimited ? Math.min(ttlMs, MAILBOX_LARGE_TTL_MS) : ttlMs
}

/**
 * The token buckets of one kind of sender or of one source address. Each is stored as the time at
 * which it will be full again (token-bucket.ts).
 */
interface Buckets {
  readonly envelopes: number
  readonly bytes: number
}

/** The state that the token buckets would have after a put, by kind of sender and by source. */
type Charge = Map<SenderKind | number, Buckets>

/**
 * Enforces the senders' rate limits. A put is only charged once its envelope has been stored, so
 * failed puts cost nothing.
 */
export class RateLimits {
  readonly #rates: MailboxConfig['rates']
  readonly #buckets: Charge = new Map()

  constructor(rates: MailboxConfig['rates']) {
    this.#rates = rates
  }

  /** Returns the charge to pass to `commit`, or a refusal if the put exceeds a limit. */
  check({ sender, source, envelope }: Put, nowMs: number): Charge | Refused {
    const rates = this.#rates[sender]
    const charge: Charge = new Map()

    // The put must fit the limit for its kind of sender, and that of its address. An address has
    // only a share of the rate, which we model by making each of its puts cost more.
    const bucketKeys = source === undefined ? [sender] : [source, sender]
    for (const bucketKey of bucketKeys) {
      const buckets = this.#buckets.get(bucketKey) ?? { envelopes: FULL, bytes: FULL }
      const share = bucketKey === sender ? 1 : MAILBOX_SOURCE_RATE_SHARE
      const byCount = take(buckets.envelopes, rates.envelopes, 1 / share, nowMs)
      const byBytes = take(buckets.bytes, rates.bytes, envelope.length / share, nowMs)
      if (!byCount.ok || !byBytes.ok) {
        const waits = [byCount, byBytes].map((result) => (result.ok ? 0 : result.retryAfterMs))
        return refused('rate-limited', Math.max(...waits))
      }

      charge.set(bucketKey, { envelopes: byCount.paidUntilMs, bytes: byBytes.paidUntilMs })
    }

    return charge
  }

  /** Applies a charge, and drops the buckets that have filled up again. */
  commit(charge: Charge, nowMs: number): void {
    for (const [bucketKey, buckets] of charge) {
      this.#buckets.set(bucketKey, buckets)
    }

    for (const [bucketKey, { envelopes, bytes }] of this.#buckets) {
      if (Math.max(envelopes, bytes) <= nowMs) {
        this.#buckets.delete(bucketKey)
      }
    }
  }
}

type QuotaFields = Pick<EnvelopeHead, 'priority' | 'sender' | 'source' | 'bytes'>

const NOTHING: Amount = { envelopes: 0, bytes: 0 }

/**
 * A group of envelopes that share a quota. There are groups for each priority (including all lower
 * ones), for all envelopes from strangers, for large envelopes from strangers, and for each network
 * address.
 */
type Group = Priority | 'strangers' | 'large' | number

interface Quota {
  readonly group: Group
  /** The fraction of the mailbox that the group can fill. */
  readonly share: number
}

/**
 * Returns the quotas that apply to an envelope. It counts towards its own priority and every more
 * urgent one. A stranger's envelope always counts as `low`, so that a flood cannot fill the space
 * reserved for urgent messages.
 */
function listQuotas({ priority, sender, source, bytes }: QuotaFields): Quota[] {
  // `PRIORITIES` begins with the most urgent one.
  const countsAs = sender === 'stranger' ? 'low' : priority
  const priorities = PRIORITIES.slice(0, PRIORITIES.indexOf(countsAs) + 1)
  const quotas = priorities.map((group): Quota => ({ group, share: MAILBOX_SHARES[group] }))

  if (sender !== 'stranger') {
    return quotas
  }

  quotas.push({ group: 'strangers', share: MAILBOX_STRANGERS_SHARE })

  if (source !== undefined) {
    quotas.push({ group: source, share: MAILBOX_STRANGERS_SHARE * MAILBOX_SOURCE_SHARE })
  }

  if (bytes > MAILBOX_SMALL_BYTES_MAX) {
    quotas.push({ group: 'large', share: MAILBOX_STRANGERS_SHARE * MAILBOX_LARGE_SHARE })
  }

  return quotas
}

/** Tracks how much of the mailbox each group of envelopes fills. */
export class Usage {
  readonly #groups = new Map<Group, Amount>()

  /** Every envelope counts towards the most urgent priority, so that group holds the total. */
  get total(): Amount {
    return this.#groups.get('critical') ?? NOTHING
  }

  /**
   * Returns true if the envelope fits all its quotas. A group's first envelope always fits, even in
   * the smallest mailbox.
   */
  hasRoomFor(head: QuotaFields, { envelopesMax, bytesMax }: MailboxConfig): boolean {
    return listQuotas(head).every(({ group, share }) => {
      const used = this.#groups.get(group)
      if (used === undefined) {
        return true
      }

      return (
        used.envelopes + 1 <= envelopesMax * share && used.bytes + head.bytes <= bytesMax * share
      )
    })
  }

  /** Adds the envelope if `sign` is 1, and removes it if `sign` is -1. */
  change(head: QuotaFields, sign: 1 | -1): void {
    for (const { group } of listQuotas(head)) {
      const { envelopes, bytes } = this.#groups.get(group) ?? NOTHING
      if (envelopes + sign === 0) {
        this.#groups.delete(group)
      } else {
        this.#groups.set(group, { envelopes: envelopes + sign, bytes: bytes + sign * head.bytes })
      }
    }
  }
}
