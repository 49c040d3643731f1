// Opens the feature `mail`. The much larger mail.ts loads afterwards.

import { encodeProbe, tryDecodeProbe } from '../../protocol/mail/probe.ts'
import { type FeatureHost, getFeatureHost, loadCode, type Waypost } from '../core/index.ts'
import { extendCore, getEdges, type RouterPort } from '../core/internals.ts'
import { getUsers } from '../users/index.ts'
import { ChannelRouter } from './channel-router.ts'
import type { Mail } from './mail.ts'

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

  const router = new ChannelRouter(host, (channels, onSent) => startMail(host, channels, onSent))

  answerProbes(host)

  extendCore(host, {
    messageRouter: router,
    async flushReceipts() {
      const mail = await router.tryToStartMail()
      await mail?.flushAcks()
    },
    // `signOut()` calls this to learn whether it would erase unsent mail. It reads storage
    // directly, so that it also works if mail has failed to start.
    async describeUnsentMail(getStorage) {
      const { describeUnsentMail } = await loadMail()
      return describeUnsentMail(getStorage('mail'))
    },
  })

  // The router reports a failure to start. We then try again when the client comes online.
  getEdges(host).on('online', (isOnline) => {
    if (isOnline) {
      void router.tryToStartMail()
    }
  })

  void router.tryToStartMail()
}

/**
 * Tells the peers who ask that this tab runs mail (peer-probes.ts). This must begin before the rest
 * of mail has loaded, or the client would meanwhile answer that it does not.
 */
function answerProbes({ peers, report }: FeatureHost): void {
  peers.requireRight('mail')

  // A peer asks only once, so it needs the true answer in case we unblock it.
  peers.revealToBlockedPeers()

  peers.onMessage((from, bytes) => {
    const probe = tryDecodeProbe(bytes)
    if (probe === undefined) {
      report.dropped('malformed')
    } else if (probe === 'question') {
      // A peer that gets no answer uses our mailbox anyway, so a failure loses nothing.
      const options = { priority: 'critical', waitsForKeys: true } as const
      peers.send(from, encodeProbe('answer'), options).catch(() => {})
    }
  })
}

/**
 * Loads the rest of mail, and connects it to the client's channels. `onSent` gets the id of each
 * message that has left this device. Resolves to undefined if the client has closed meanwhile.
 */
async function startMail(
  host: FeatureHost,
  channels: RouterPort,
  onSent: (id: string) => void,
): Promise<Mail | undefined> {
  const users = getUsers(host.waypost)

  // `users.ready` rejects if the edge refuses this device, which must then not open a mailbox.
  const [code] = await Promise.all([loadMail(), users.ready])
  const device = await users.deviceId()

  if (host.signal.aborted) {
    return undefined
  }

  const mail = new code.Mail({ host, channels, users, device, onSent })
  const readStatus = () => mail.status
  host.report.status(readStatus) // This registers the function for `waypost.status()`.
  host.onClose(() => mail.close())

  return mail
}
