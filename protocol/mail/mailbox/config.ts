// Settings of mailboxes, and their defaults.

import type { Rate } from '../../core/base/token-bucket.ts'
import { KIB, MIB } from '../../core/base/units.ts'
import { type Given, integer, readSettings } from '../../core/edge/settings/setting-types.ts'
import * as limits from './limits.ts'
import type { SenderKind } from './types.ts'

export interface MailboxRates {
  readonly envelopes: Rate
  readonly bytes: Rate
}

export interface MailboxConfig {
  readonly envelopesMax: number
  readonly bytesMax: number
  readonly rates: Readonly<Record<SenderKind, MailboxRates>>
}

export const MAILBOX_SETTINGS = {
  // Strangers can fill a quarter of a mailbox. With the lowest values, this is one envelope of the largest size.
  MAILBOX_LETTERS_MAX: integer('messages in one mailbox. Above: `over-quota`', {
    default: limits.MAILBOX_LETTERS_MAX,
    min: 4,
    max: 100_000,
  }),
  MAILBOX_BYTES_MAX: integer('bytes in one mailbox. Above: `over-quota`', {
    default: limits.MAILBOX_BYTES_MAX,
    min: MIB,
    max: 2 ** 30,
  }),
  MAILBOX_CONTACTS_PER_SECOND: integer(
    'messages per second from contacts to one mailbox, with a burst of ten seconds',
    { default: limits.MAILBOX_CONTACTS_PER_SECOND, min: 1, max: 1_000_000 },
  ),
  MAILBOX_CONTACTS_BYTES_PER_SECOND: integer('the same in bytes, with a burst of eight seconds', {
    default: limits.MAILBOX_CONTACTS_BYTES_PER_SECOND,
    min: KIB,
    max: 2 ** 30,
  }),
  MAILBOX_STRANGERS_PER_SECOND: integer(
    'messages per second from strangers to one mailbox, with a burst of fifty seconds',
    {
      default: limits.MAILBOX_STRANGERS_PER_SECOND,
      min: 1,
      max: 1_000_000,
    },
  ),
  MAILBOX_STRANGERS_BYTES_PER_SECOND: integer('the same in bytes, with a burst of 32 seconds', {
    default: limits.MAILBOX_STRANGERS_BYTES_PER_SECOND,
    min: KIB,
    max: 2 ** 30,
  }),
}

export type MailboxSettings = Given<typeof MAILBOX_SETTINGS>

/** Throws RangeError naming the setting that is invalid. */
export function mailboxConfig(given: MailboxSettings): MailboxConfig {
  const settings = readSettings(MAILBOX_SETTINGS, given)
  /** The burst grows with the rate. */
  const rate = (perSecond: number, burst: number, otherwise: number): Rate => ({
    perSecond,
    burst: perSecond * (burst / otherwise),
  })
  return {
    envelopesMax: settings.MAILBOX_LETTERS_MAX,
    bytesMax: settings.MAILBOX_BYTES_MAX,
    rates: {
      contact: {
        envelopes: rate(
          settings.MAILBOX_CONTACTS_PER_SECOND,
          limits.MAILBOX_CONTACTS_BURST,
          limits.MAILBOX_CONTACTS_PER_SECOND,
        ),
        bytes: rate(
          settings.MAILBOX_CONTACTS_BYTES_PER_SECOND,
          limits.MAILBOX_CONTACTS_BYTES_BURST,
          limits.MAILBOX_CONTACTS_BYTES_PER_SECOND,
        ),
      },
      stranger: {
        envelopes: rate(
          settings.MAILBOX_STRANGERS_PER_SECOND,
          limits.MAILBOX_STRANGERS_BURST,
          limits.MAILBOX_STRANGERS_PER_SECOND,
        ),
        bytes: rate(
          settings.MAILBOX_STRANGERS_BYTES_PER_SECOND,
          limits.MAILBOX_STRANGERS_BYTES_BURST,
          limits.MAILBOX_STRANGERS_BYTES_PER_SECOND,
        ),
      },
    },
  }
}

export const DEFAULT_MAILBOX_CONFIG: MailboxConfig = mailboxConfig({})
