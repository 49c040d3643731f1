// Asks the edge to wake this device by Web Push when mail arrives while none of the application's
// pages is open. index.ts documents the two calls.

import { deviceHeaders } from '../../protocol/core/access/device-key.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import {
  type EdgeAccess,
  type EdgeRequest,
  getFeatureHost,
  refusalError,
  responseError,
  type Waypost,
} from '../core/index.ts'
import { getEdges, hasFeature, missingFeatureError, readEdgeError } from '../core/internals.ts'
import { getUsers } from '../users/index.ts'
import { rememberSubscription } from './push-subscription.ts'

/** A new mailbox can take a few seconds to open, so requests to it are retried. */
const OPENING_ATTEMPTS_MAX = 30
const OPENING_WAIT_MS = 500

export async function enablePush(
  waypost: Waypost,
  registration: ServiceWorkerRegistration,
): Promise<void> {
  const { edges, path, headers } = await locateMailbox(waypost, 'enablePush')
  const manager = registration?.pushManager
  if (manager === undefined) {
    const problem = 'enablePush: the service worker registration has no `pushManager`'
    throw new WaypostError('unsupported', problem, {
      hint: 'Pass the registration of a service worker. On iOS, the app must be on the home screen.',
    })
  }

  const keys = await Promise.all(edges.map(fetchPushKey))

  // A browser has only one subscription, so all edges must sign with the same key.
  const [key = '', otherKey] = new Set(keys)
  if (otherKey !== undefined) {
    throw new WaypostError('not-allowed', 'enablePush: the edges have different push keys', {
      hint: 'Set the same PUSH_SECRET on all of them.',
    })
  }

  await waitUntilActive(registration)

  // Browsers refuse to subscribe with a new key while a subscription with another key exists.
  const existing = await manager.getSubscription()
  if (existing && !usesKey(existing, key)) {
    await existing.unsubscribe()
  }

  const { endpoint } = await manager
    .subscribe({ userVisibleOnly: true, applicationServerKey: key })
    .catch((cause: Error) => {
      throw subscriptionError(cause)
    })

  const body = JSON.stringify({ endpoint })
  await Promise.all(edges.map((edge) => request(edge, path, { method: 'PUT', headers, body })))

  await rememberSubscription(getFeatureHost(waypost, 'mail'), endpoint)
}

export async function disablePush(waypost: Waypost): Promise<void> {
  const { edges, path, headers } = await locateMailbox(waypost, 'disablePush')
  await rememberSubscription(getFeatureHost(waypost, 'mail'), undefined)
  await Promise.all(edges.map((edge) => request(edge, path, { method: 'DELETE', headers })))
}

async function fetchPushKey(edge: EdgeAccess): Promise<string> {
  const response = await request(edge, 'v1/push')
  const { key } = await response.json()

  return String(key)
}

function usesKey({ options }: PushSubscription, key: string): boolean {
  const bytes = new Uint8Array(options.applicationServerKey ?? new ArrayBuffer(0))
  return toBase64url(bytes) === key
}

function subscriptionError(cause: Error): WaypostError {
  const problem = 'enablePush: the browser did not subscribe'

  if (cause.name === 'NotAllowedError') {
    const hint = 'Call `Notification.requestPermission()` first.'
    return new WaypostError('not-allowed', problem, { cause, hint })
  }

  const hint = "The browser's push service may be disabled or unreachable."
  return new WaypostError('unsupported', problem, { cause, hint })
}

/**
 * Waits for a newly registered service worker to activate, because a push subscription requires an
 * active service worker.
 */
async function waitUntilActive(registration: ServiceWorkerRegistration): Promise<void> {
  const { active, installing, waiting } = registration
  const worker = active ? undefined : (installing ?? waiting)
  while (worker && !['activating', 'activated', 'redundant'].includes(worker.state)) {
    await new Promise((resolve) => worker.addEventListener('statechange', resolve, { once: true }))
  }
}

async function locateMailbox(waypost: Waypost, caller: string) {
  const host = getFeatureHost(waypost, 'push')
  if (!host.self.isPersistent) {
    throw new TypeError(`${caller}: only a client with an \`identity\` can receive mail`)
  }

  if (!hasFeature(host, 'mail')) {
    throw missingFeatureError(caller, 'mail')
  }

  const device = await getUsers(waypost).deviceCredentials()
  return {
    edges: getEdges(host).configured,
    path: `v1/mailboxes/${host.self.id}/push?device=${device.id}`,
    headers: deviceHeaders(device),
  }
}

async function request(edge: EdgeAccess, path: string, init?: EdgeRequest): Promise<Response> {
  for (let attempt = 1; ; attempt++) {
    const response = await edge.fetch(path, init)
    if (response.ok) {
      return response
    }

    const { code, message = '' } = await readEdgeError(response)
    if (code === 'push-off') {
      throw refusalError('not-allowed', message)
    }

    if (code !== 'no-such-mailbox' || attempt === OPENING_ATTEMPTS_MAX) {
      throw responseError(edge.url, response.status, await response.text())
    }

    await sleep(OPENING_WAIT_MS)
  }
}
