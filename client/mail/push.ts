// Asks the edge to wake this device by Web Push when mail arrives while none of the application's
// pages is open. index.ts documents the two calls.

import { deviceHeaders } from '../../protocol/core/access/device-key.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import {
  parseEdgeError,
  parseJsonBody,
  responseError,
} from '../../protocol/core/edge/error-response.ts'
import { refusalError } from '../../protocol/core/edge/refusal-error.ts'
import { getUsers } from '../features/users/index.ts'
import {
  type BaseWaypost,
  type EdgeAccess,
  type EdgeRequest,
  getEdges,
  getFeatureHost,
} from '../host/index.ts'
import {
  forgetSubscription,
  rememberSubscription,
  subscribeRequest,
  subscriptionPath,
} from './push-subscription.ts'

/** A new device's mailbox exists only once mail has connected to it, so we wait up to 15 s. */
const ATTEMPTS_MAX = 30
const RETRY_MS = 500

export async function enablePush(
  waypost: BaseWaypost,
  registration: ServiceWorkerRegistration,
): Promise<void> {
  const { host, edges, path, device } = await locateMailbox(waypost, 'enablePush')

  // A caller without types may have passed no registration at all.
  const manager = registration?.pushManager
  if (manager === undefined) {
    const problem = 'enablePush: the service worker registration has no `pushManager`'
    throw new WaypostError('unsupported', problem, {
      hint: 'Pass the registration of a service worker. On iOS, the app must be on the home screen.',
    })
  }

  const key = await fetchCommonPushKey(edges)
  await waitWhileInstalling(registration)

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

  const init = subscribeRequest(device, endpoint)
  await Promise.all(edges.map((edge) => requestOrThrow(edge, path, init)))

  // Mail subscribes again with this if the edge loses the subscription.
  await rememberSubscription(host, endpoint)
}

/** Leaves the browser's subscription in place, since other identities on this page may use it. */
export async function disablePush(waypost: BaseWaypost): Promise<void> {
  const { host, edges, path, device } = await locateMailbox(waypost, 'disablePush')
  await forgetSubscription(host)

  const init = { method: 'DELETE', headers: deviceHeaders(device) }
  await Promise.all(edges.map((edge) => requestOrThrow(edge, path, init)))
}

/** A browser has only one subscription, so all edges must sign their pushes with the same key. */
async function fetchCommonPushKey(edges: readonly EdgeAccess[]): Promise<string> {
  const keys = await Promise.all(edges.map(fetchPushKey))
  if (new Set(keys).size > 1) {
    throw new WaypostError('not-allowed', 'enablePush: the edges have different push keys', {
      hint: 'Set the same PUSH_SECRET on all of them.',
    })
  }

  return keys[0] as string // A client has at least one edge.
}

async function fetchPushKey(edge: EdgeAccess): Promise<string> {
  const response = await requestOrThrow(edge, 'v1/push')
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
 * active service worker. If the worker fails (`redundant`), we go on, and subscribing reports that.
 */
async function waitWhileInstalling(registration: ServiceWorkerRegistration): Promise<void> {
  const { active, installing, waiting } = registration
  const worker = active ? undefined : (installing ?? waiting)
  while (worker && !['activating', 'activated', 'redundant'].includes(worker.state)) {
    await new Promise((resolve) => worker.addEventListener('statechange', resolve, { once: true }))
  }
}

async function locateMailbox(waypost: BaseWaypost, caller: string) {
  const host = getFeatureHost(waypost, 'mail')
  if (!host.self.isPersistent) {
    throw new TypeError(`${caller}: only a client with an \`identity\` can receive mail`)
  }

  const device = await getUsers(waypost).deviceCredentials()
  return { host, edges: getEdges(host).configured, path: subscriptionPath(host, device), device }
}

/** Rejects if the edge refuses the request. Only `no-such-mailbox` is retried for a while. */
async function requestOrThrow(
  edge: EdgeAccess,
  path: string,
  init?: EdgeRequest,
): Promise<Response> {
  for (let attempt = 1; ; attempt++) {
    const response = await edge.fetch(path, init)
    if (response.ok) {
      return response
    }

    const text = await response.text()
    const { code, message = '' } = parseEdgeError(parseJsonBody(text))
    if (code === 'push-off') {
      throw refusalError('not-allowed', message)
    }

    if (code !== 'no-such-mailbox' || attempt === ATTEMPTS_MAX) {
      throw responseError(edge.url, response.status, text)
    }

    await sleep(RETRY_MS)
  }
}
