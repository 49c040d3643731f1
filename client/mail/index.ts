// The mail feature, which delivers messages to peers that are offline.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { type FeatureHost, hostOf, type Waypost } from '../core/index.ts'
import { usersOf } from '../users/index.ts'
import { installRouter } from './channel-router.ts'
import type { MailStatus } from './mail.ts'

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
  if (!host.isPersistent) {
    declineMail(host)
    return
  }

  // Signing out must not erase unsent mail just because the mailbox has failed to open.
  host.extend({
    async describeUnsent(storageOf) {
      const { describeUnsentMail } = await import('./mail.ts')
      return describeUnsentMail(storageOf('mail'))
    },
  })

  const router = installRouter(host)
  try {
    const users = usersOf(waypost)
    // A device that the edge refuses to enrol must not open a mailbox.
    const [{ Mail }] = await Promise.all([import('./mail.ts'), users.ready])
    const device = (await users.deviceId()) as PeerId
    if (host.signal.aborted) {
      return
    }

    const mail = new Mail(host, router.port, users, device)
    router.mail = mail
    host.extend({ flushReceipts: () => mail.flush() })
    host.showStatus(() => mail.status)
    host.onClose(() => mail.close())
  } catch (error) {
    router.problem = error
    throw error
  }
}

/** Answers a peer's greeting without naming a device, so that it sends its messages directly. */
function declineMail(host: FeatureHost): void {
  // This is a `hello` frame that wants no reply. Writing it out saves loading mail's codecs.
  const hello = Uint8Array.of(0, 0)

  host.onMessage((from, [kind, wantsReply]) => {
    if (kind === hello[0] && wantsReply) {
      host.send(from, hello).catch(host.reportFailure('answering a greeting'))
    }
  })
}
