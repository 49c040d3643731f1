// The limits that a put must meet: the size and lifetime of its envelope, its sender's rate limit,
// and its share of the mailbox's space. Contacts have higher limits than strangers. A contact with
// a source is a logged-in user, and is limited separately from all others.

import { PRIORITIES, type Priority } from '../../core/base/containers/priority-queue.ts'
import { FULL_BUCKET, type Rate, take } from '../../core/base/token-bucket.ts'
import { DAY_MS, HOUR_MS, KIB, MIB } from '../../core/base/units.ts'
import { ENVELOPE_ID_BYTES } from '../frames.ts'
import {
  MAIL_ENVELOPE_BYTES_MAX,
  MAIL_ENVELOPE_SIZES,
  MAIL_TTL_MAX_MS,
  MAIL_TTL_MIN_MS,
  MAIL_TTL_MS,
} from '../limits.ts'
import type { MailRefusal } from '../put-request.ts'
import type { Amount, EnvelopeEntry, Put, Refused, SenderKind } from './types.ts'

export interface MailboxConfig {
  readonly envelopesMax: number
  readonly bytesMax: number
  readonly rates: Readonly<Record<SenderKind, { readonly envelopes: Rate; readonly bytes: Rate }>>
}

export const MAILBOX_LIMITS = {
  MAILBOX_MESSAGES_MAX: 10_000,
  MAILBOX_BYTES_MAX: 64 * MIB,
  MAILBOX_CONTACTS_PER_SECOND: 100,
  MAILBOX_CONTACTS_BYTES_PER_SECOND: 2 * MIB,
  MAILBOX_STRANGERS_PER_SECOND: 1,
  MAILBOX_STRANGERS_BYTES_PER_SECOND: 64 * KIB,
}

export function mailboxConfig(limits = MAILBOX_LIMITS): MailboxConfig {
  const rate = (perSecond: number, burstSeconds: number): Rate => ({
    perSecond,
    burst: perSecond * burstSeconds,
  })

  return {
    envelopesMax: limits.MAILBOX_MESSAGES_MAX,
    bytesMax: limits.MAILBOX_BYTES_MAX,
    rates: {
      // The bursts allow for a busy conversation, or for an outbox that filled up during an outage.
      contact: {
        envelopes: rate(limits.MAILBOX_CONTACTS_PER_SECOND, 10),
        bytes: rate(limits.MAILBOX_CONTACTS_BYTES_PER_SECOND, 8),
      },
      // A stranger needs about a second to compute each proof of work, so this rate does not
      // slow down an honest sender.
      stranger: {
        envelopes: rate(limits.MAILBOX_STRANGERS_PER_SECOND, 50),
        bytes: rate(limits.MAILBOX_STRANGERS_BYTES_PER_SECOND, 32),
      },
    },
  }
}

// ---- sizes, lifetimes and rates -----------------------------------------------------------------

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

/** A user shares no rate limit with others, and so cannot slow them down. */
function listRateLimits({ sender, source }: Put): { bucketKey: BucketKey; share: number }[] {
  if (sender === 'contact' || source === undefined) {
    return [{ bucketKey: source ?? sender, share: 1 }]
  }

  return [
    { bucketKey: source, share: MAILBOX_SOURCE_RATE_SHARE },
    { bucketKey: sender, share: 1 },
  ]
}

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
  check(put: Put, nowMs: number): CheckResult {
    const { sender, envelope } = put
    const rates = this.#rates[sender]
    const charge: Charge = new Map()

    // We model a share of the rate by making each put cost more.
    for (const { bucketKey, share } of listRateLimits(put)) {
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

// ---- quotas -------------------------------------------------------------------------------------
//
// A mailbox's space is divided, so that neither unimportant mail nor strangers can fill all of it.
// Stored envelopes are never evicted to make room, because their senders have had a confirmation.
//
// A user must leave as much space free as their own envelopes take. So one user can fill half of
// the space, a second one half of the rest, and so on. With a fixed share for each, a few heavy
// senders would fill the mailbox, or else a single one could use very little of it.

/**
 * The share of a mailbox that messages of this priority or lower can fill. The rest is reserved for
 * more urgent messages.
 */
export const MAILBOX_SHARES = { critical: 1, high: 0.9, normal: 0.75, low: 0.5 } as const
/** The share of a mailbox that all strangers together can fill, at any priority. */
const MAILBOX_STRANGERS_SHARE = 0.25
/** The share of the strangers' space that messages from one network address can fill. */
const MAILBOX_SOURCE_SHARE = 0.25
/** Envelopes above this size count as large. A short first message is padded to this size. */
const MAILBOX_SMALL_BYTES_MAX = 16 * KIB
/** The share of the strangers' space that large envelopes can fill. */
const MAILBOX_LARGE_SHARE = 0.5

type QuotaFields = Pick<EnvelopeEntry, 'priority' | 'sender' | 'source' | 'bytes'>

const NOTHING: Amount = { envelopes: 0, bytes: 0 }

/**
 * A group of envelopes that share a quota. There are groups for each priority (including all lower
 * ones), for all envelopes from strangers, for large envelopes from strangers, and for each source.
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
    // A user's group has no share of its own, but `hasRoomFor` needs to know its size.
    return source === undefined ? quotas : [...quotas, { group: source, share: 1 }]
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
  hasRoomFor(entry: QuotaFields, { envelopesMax, bytesMax }: MailboxConfig): boolean {
    const user = entry.sender === 'contact' ? entry.source : undefined
    const keptFree = (user === undefined ? undefined : this.#groups.get(user)) ?? NOTHING
    const needed = { envelopes: keptFree.envelopes + 1, bytes: keptFree.bytes + entry.bytes }

    return listQuotas(entry).every(({ group, share }) => {
      const used = this.#groups.get(group)
      if (used === undefined) {
        return true
      }

      return (
        used.envelopes + needed.envelopes <= envelopesMax * share &&
        used.bytes + needed.bytes <= bytesMax * share
      )
    })
  }

  add(entry: QuotaFields): void {
    for (const { group } of listQuotas(entry)) {
      const { envelopes, bytes } = this.#groups.get(group) ?? NOTHING
      this.#groups.set(group, { envelopes: envelopes + 1, bytes: bytes + entry.bytes })
    }
  }

  remove(entry: QuotaFields): void {
    for (const { group } of listQuotas(entry)) {
      const { envelopes, bytes } = this.#groups.get(group) ?? NOTHING
      if (envelopes === 1) {
        this.#groups.delete(group)
      } else {
        this.#groups.set(group, { envelopes: envelopes - 1, bytes: bytes - entry.bytes })
      }
    }
  }
}
