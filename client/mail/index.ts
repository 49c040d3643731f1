// The feature `mail`, and the calls for Web Push. Their code is loaded on demand.

import { type Feature, loadCode, type Waypost } from '../core/index.ts'
import type { MailStatus } from './mail-status.ts'

export type { MailStatus }

declare module '../core/index.ts' {
  interface FeatureStatus {
    /** Undefined unless the identity is persistent. */
    readonly mail?: MailStatus
  }
}

/**
 * Delivers the messages of `waypost.channel()` to peers that are offline, and receives those that
 * were sent while this client was. It needs a persistent identity, from `auth` or `identity`.
 *
 * @example
 * const waypost = await connect('/edge', { auth: '/api/waypost', features: [mail] })
 * await waypost.channel('notes').send('See you tomorrow', { to: { userId: 'bob' } })
 */
export const mail: Feature = { name: 'mail', load: () => import('./open.ts') }

const loadPush = () => loadCode(() => import('./push.ts'))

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
  waypost: Waypost,
  registration: ServiceWorkerRegistration,
): Promise<void> {
  const push = await loadPush()
  return push.enablePush(waypost, registration)
}

/**
 * Stops pushes to this device for this identity.
 *
 * @example
 * await disablePush(waypost)
 */
export async function disablePush(waypost: Waypost): Promise<void> {
  const push = await loadPush()
  return push.disablePush(waypost)
}
