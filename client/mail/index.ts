// Switches mail on, and has the calls for Web Push. Most of their code is loaded on demand.

import { type BaseWaypost, enableFeature, loadCode, whenReady } from '../host/index.ts'
import type { MailStatus } from './mail.ts'
import { open, preload } from './router.ts'

export type { MailStatus }

declare module '../host/index.ts' {
  interface FeatureStatus {
    /** Undefined unless the identity is persistent. */
    readonly mail?: MailStatus
  }
}

/** What `openMail()` returns. Its channels are the client's, and last as long as that. */
export type Mail = Pick<BaseWaypost, 'channel'>

/**
 * Opens this device's mailbox. The client's channels then reach peers that are offline, and receive
 * what was sent while this client was. That needs a persistent identity, from `auth` or `identity`.
 * You can call this as often as you like.
 *
 * @example
 * const direct = openMail(waypost).channel('direct')
 * await direct.send('Lunch?', { to: { userId: 'bob' } })
 */
export function openMail(waypost: BaseWaypost): Mail {
  enableFeature(waypost, 'mail', open)
  void preload(waypost)

  return { channel: waypost.channel }
}

async function loadPush(waypost: BaseWaypost, caller: string) {
  openMail(waypost)
  const [push] = await Promise.all([
    loadCode(() => import('./push.ts')),
    whenReady(waypost, caller),
  ])
  return push
}

/**
 * Subscribes this device to Web Push. Your service worker then receives a `push` event without data
 * when mail arrives while no page is open.
 *
 * Call it on every start, once the user has allowed notifications. The client needs a persistent
 * `identity`.
 *
 * @throws {WaypostError} `not-allowed` if permission is missing or the edge has push disabled, or
 * `unsupported` if the browser cannot subscribe.
 * @example
 * const registration = await navigator.serviceWorker.register('/sw.js')
 * if ((await Notification.requestPermission()) === 'granted')
 *   await enablePush(waypost, registration)
 */
export async function enablePush(
  waypost: BaseWaypost,
  registration: ServiceWorkerRegistration,
): Promise<void> {
  const push = await loadPush(waypost, 'enablePush')
  return push.enablePush(waypost, registration)
}

/**
 * Stops pushes to this device for this identity.
 *
 * @example
 * await disablePush(waypost)
 */
export async function disablePush(waypost: BaseWaypost): Promise<void> {
  const push = await loadPush(waypost, 'disablePush')
  return push.disablePush(waypost)
}
