// Settings of mailboxes, and their defaults.

import type { Rate } from '../../core/base/token-bucket.ts'
import { KIB, MIB } from '../../core/base/units.ts'
import { integer, type RawValuesOf, readSettings } from '../../core/edge/settings/setting-types.ts'
import type { SenderKind } from './types.ts'

export interface MailboxConfig {
  readonly envelopesMax: number
  readonly bytesMax: number
  readonly rates: Readonly<Record<SenderKind, { readonly envelopes: Rate; readonly bytes: Rate }>>
}

export const MAILBOX_SETTINGS = {
  // Strangers can fill a quarter of a mailbox, so even the smallest allowed mailbox has room for
  // one maximum-size envelope from a stranger.
  MAILBOX_MESSAGES_MAX: integer(
    'Maximum number of messages in one mailbox. Further messages are refused as `over-quota`',
    {
      default: 10_000,
      min: 4,
      max: 100_000,
    },
  ),
  MAILBOX_BYTES_MAX: integer(
    'Maximum size of one mailbox in bytes. Further messages are refused as `over-quota`',
    {
      default: 64 * MIB,
      min: MIB,
      max: 2 ** 30,
    },
  ),
  MAILBOX_CONTACTS_PER_SECOND: integer(
    'Messages per second that one mailbox accepts from contacts, with a burst of 10 seconds',
    { default: 100, min: 1, max: 1_000_000 },
  ),
  MAILBOX_CONTACTS_BYTES_PER_SECOND: integer(
    'Bytes per second that one mailbox accepts from contacts, with a burst of 8 seconds',
    {
      default: 2 * MIB,
      min: KIB,
      max: 2 ** 30,
    },
  ),
  MAILBOX_STRANGERS_PER_SECOND: integer(
    'Messages per second that one mailbox accepts from strangers, with a burst of 50 seconds',
    {
      default: 1,
      min: 1,
      max: 1_000_000,
    },
  ),
  MAILBOX_STRANGERS_BYTES_PER_SECOND: integer(
    'Bytes per second that one mailbox accepts from strangers, with a burst of 32 seconds',
    {
      default: 64 * KIB,
      min: KIB,
      max: 2 ** 30,
    },
  ),
}

export type MailboxSettings = RawValuesOf<typeof MAILBOX_SETTINGS>

/** Throws RangeError naming the setting that is invalid. */
export function mailboxConfig(env: MailboxSettings): MailboxConfig {
  const settings = readSettings(MAILBOX_SETTINGS, env)
  const rate = (perSecond: number, burstSeconds: number): Rate => ({
    perSecond,
    burst: perSecond * burstSeconds,
  })

  return {
    envelopesMax: settings.MAILBOX_MESSAGES_MAX,
    bytesMax: settings.MAILBOX_BYTES_MAX,
    rates: {
      // The bursts allow for a busy conversation, or for an outbox that filled up during an outage.
      contact: {
        envelopes: rate(settings.MAILBOX_CONTACTS_PER_SECOND, 10),
        bytes: rate(settings.MAILBOX_CONTACTS_BYTES_PER_SECOND, 8),
      },
      // A stranger needs about a second to compute each proof of work, so the default rate does not
      // slow down an honest sender.
      stranger: {
        envelopes: rate(settings.MAILBOX_STRANGERS_PER_SECOND, 50),
        bytes: rate(settings.MAILBOX_STRANGERS_BYTES_PER_SECOND, 32),
      },
    },
  }
}
