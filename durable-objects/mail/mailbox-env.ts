// The bindings and settings of a mailbox object.

import type { PassSecrets } from '../../protocol/core/admission/keys.ts'
import type { BookkeeperEnv } from '../../protocol/core/edge/bookkeeper.ts'
import { memoized } from '../../protocol/core/edge/settings/setting-types.ts'
import { MAILBOX_SETTINGS, type MailboxSettings, mailboxConfig } from '../../protocol/mail/mailbox/config.ts'
import type { MetricsEnv } from '../core/metrics-reporter.ts'
import type { SocketSettings } from '../core/sockets.ts'
import type { MailboxNamespace } from './mailbox-expiry.ts'

export interface MailboxEnv extends MailboxSettings, MetricsEnv, PassSecrets, SocketSettings, BookkeeperEnv {
  readonly MAILBOXES: MailboxNamespace
}

export const configOf = memoized(Object.keys(MAILBOX_SETTINGS) as (keyof MailboxSettings)[], mailboxConfig)
