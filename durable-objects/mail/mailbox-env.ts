// The bindings and settings of a mailbox object.

import type { PassSecrets } from '../../protocol/core/crypto/admission/keys.ts'
import { connectionsMax, type ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { memoized } from '../../protocol/core/settings/settings-cache.ts'
import { MAILBOX_SETTINGS, type MailboxSettings, mailboxConfig } from '../../protocol/mail/mailbox/config.ts'
import type { TraceSettings } from '../core/edge-object.ts'
import type { LeaseSettings } from '../core/leases.ts'
import type { MailboxNamespace } from './put-forwarder.ts'
import type { RegistryNamespace } from './registry-notifier.ts'

export interface MailboxEnv
  extends MailboxSettings,
    PassSecrets,
    ProtectionSettings,
    TraceSettings,
    LeaseSettings {
  readonly MAILBOXES: MailboxNamespace
  /** Absent in deployments without network statistics. */
  readonly REGISTRIES?: RegistryNamespace
}

const RULES = [...Object.keys(MAILBOX_SETTINGS), 'RATE_CONNECTIONS'] as (keyof MailboxEnv)[]
export const mailboxRules = memoized(RULES, (env: MailboxEnv) => ({
  config: mailboxConfig(env),
  connectionsMax: connectionsMax(env),
}))
