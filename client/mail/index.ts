// The mail feature, which delivers messages to peers that are offline.

import { hostOf, type Waypost } from '../core/index.ts'
import { usersOf } from '../users/index.ts'
import { routerOf } from './channel-router.ts'
import type { MailStatus } from './mail.ts'
import { recipientCheck } from './removed-devices.ts'

export type { MailStatus }

declare module '../core/index.ts' {
  interface FeatureStatus {
    /** Undefined unless the identity is persistent. */
    readonly mail?: MailStatus
  }
}

/**
 * Starts mail if the identity is persistent, since peers could not reply to a temporary identity.
 * The mailbox is opened right away, because messages may be waiting in it.
 */
export async function openMail(waypost: Waypost): Promise<void> {
  const host = hostOf(waypost, 'mail')
  host.extend({ checkRecipient: recipientCheck(host) })
  if (!host.isPersistent) return
  const router = routerOf(host)
  try {
    const users = usersOf(waypost)
    // A device that the edge refuses to enrol must not open a mailbox.
    const [{ Mail, describeUnsentMail }] = await Promise.all([import('./mail.ts'), users.ready])
    const mail = new Mail(host, users)
    host.extend({
      describeUnsent: (storageOf) => describeUnsentMail(storageOf('mail')),
      flushReceipts: () => mail.flushReceipts(),
    })
    host.showStatus(() => mail.status)
    host.onClose(() => mail.close())
  } catch (error) {
    router.problem = error
    throw error
  }
}
