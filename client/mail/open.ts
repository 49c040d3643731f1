// Opens the feature `mail`. `connect()` waits for this module, but not for the much larger mail.ts.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { getFeatureHost, loadCode, type Waypost } from '../core/index.ts'
import { extendCore, getEdges } from '../core/internals.ts'
import { getUsers } from '../users/index.ts'
import { ChannelRouter } from './channel-router.ts'

const loadMail = () => loadCode(() => import('./mail.ts'))

/**
 * Starts mail if the identity is persistent, since peers could not reply to a temporary identity.
 * The mailbox is opened right away, because messages may be waiting in it.
 */
export function open(waypost: Waypost): void {
  const host = getFeatureHost(waypost, 'mail')
  if (!host.self.isPersistent) {
    return
  }

  const router = new ChannelRouter(host, async (port, onSent) => {
    const users = getUsers(waypost)

    // A device that the edge refuses to enrol must not open a mailbox.
    const [{ Mail }] = await Promise.all([loadMail(), users.ready])
    const device = (await users.deviceId()) as PeerId

    if (host.signal.aborted) {
      return undefined
    }

    const mail = new Mail({ host, port, users, device, onSent })
    host.report.status(() => mail.status)
    host.onClose(() => mail.close())

    return mail
  })

  extendCore(host, {
    mailRouter: router,
    async flushReceipts() {
      const mail = await router.tryToOpen()
      await mail?.flush()
    },
    // `signOut()` calls this to learn whether it would erase unsent mail. It reads storage
    // directly, so that it also works if mail has failed to open.
    async describeUnsentMail(getStorage) {
      const { describeUnsentMail } = await loadMail()
      return describeUnsentMail(getStorage('mail'))
    },
  })

  getEdges(host).on('online', (isOnline) => {
    if (isOnline) {
      void router.tryToOpen()
    }
  })

  void router.tryToOpen()
}
