// How much a mailbox stores, and how fast senders may fill it. Contacts, who know the owner's
// access key, have higher rate limits than strangers, who pay with a proof of work. quotas.ts and
// put-limits.ts enforce these values.

import type { Rate } from '../../core/base/token-bucket.ts'
import { KIB, MIB } from '../../core/base/units.ts'
import type { SenderKind } from './types.ts'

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
