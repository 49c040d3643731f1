// The bindings and settings of a mailbox object.

import type { BookkeeperEnv } from '../../protocol/core/bookkeeper.ts'
import type { PassSecrets } from '../../protocol/core/crypto/admission/keys.ts'
import { memoized } from '../../protocol/core/settings/settings-cache.ts'
import { MAILBOX_SETTINGS, type MailboxSettings, mailboxConfig } from '../../protocol/mail/mailbox/config.ts'
import type { MetricsEnv } from '../core/metrics-reporter.ts'
import type { SocketSettings } from '../core/sockets.ts'
import type { MailboxNamespace } from './mailbox-expiry.ts'

export interface MailboxEnv extends MailboxSettings, MetricsEnv, PassSecrets, SocketSettings, BookkeeperEnv {
  readonly MAILBOXES: MailboxNamespace
}

export const configOf = memoized(Object.keys(MAILBOX_SETTINGS) as (keyof MailboxSettings)[], mailboxConfig)
