// Divides a mailbox's space, so that neither unimportant mail nor strangers can fill all of it.
// Stored envelopes are never evicted to make room, because their senders have had a confirmation.

import { PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'
import { KIB } from '../../core/base/units.ts'
import type { MailboxConfig } from './config.ts'
import type { Amount, EnvelopeEntry } from './types.ts'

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
export const MAILBOX_SMALL_BYTES_MAX = 16 * KIB
/** The share of the strangers' space that large envelopes can fill. */
const MAILBOX_LARGE_SHARE = 0.5

type QuotaFields = Pick<EnvelopeEntry, 'priority' | 'sender' | 'source' | 'bytes'>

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
  hasRoomFor(entry: QuotaFields, { envelopesMax, bytesMax }: MailboxConfig): boolean {
    return listQuotas(entry).every(({ group, share }) => {
      const used = this.#groups.get(group)
      if (used === undefined) {
        return true
      }

      return (
        used.envelopes + 1 <= envelopesMax * share && used.bytes + entry.bytes <= bytesMax * share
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
