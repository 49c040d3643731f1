// What all parts of one mailbox share: its name, its storage, its one alarm, and the payments for
// its writes, which stay in order because they go through one `Payments`.

import type { PassSecrets } from '../../protocol/core/admission/pass-secret.ts'
import { parseMailboxName } from '../../protocol/mail/mailbox/object-name.ts'
import { Alarm } from '../core/alarm.ts'
import type { MetricsEnv } from '../core/metrics-reporter.ts'
import { createPayments } from '../core/payments.ts'
import type { SocketSettings } from '../core/sockets/sockets.ts'
import type { PushSettings } from './push.ts'
import { mailboxTables, SqliteOwnerStore } from './tables.ts'

export interface MailboxEnv extends PushSettings, MetricsEnv, PassSecrets, SocketSettings {
  readonly MAILBOXES: { getByName(name: string): { acceptsMail(): Promise<boolean> } }
}

export type MailboxContext = Readonly<ReturnType<typeof createMailboxContext>>

export function createMailboxContext(ctx: DurableObjectState, env: MailboxEnv) {
  const tables = mailboxTables(ctx.storage)

  return {
    ctx,
    env,
    /** Undefined for the object that the health check uses, which is nobody's mailbox. */
    name: parseMailboxName(ctx.id.name),
    tables,
    /** Holds the owner's prekeys, and its rules for who may write to the mailbox. */
    ownerStore: new SqliteOwnerStore(tables, ctx.storage.kv),
    // The tables are created by the first write. Only after that can an alarm be pending.
    alarm: new Alarm(ctx, { mayBePending: tables.read() !== undefined }),
    payments: createPayments(env),
  }
}
