// `waypost/push`: asks the edge to wake this device by Web Push when mail arrives while its pages are closed.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type EdgeAccess, type EdgeRequest, hostOf, type Waypost } from '../../core/index.ts'
import { deviceOf } from '../index.ts'

/** A new mailbox may need some seconds until it is open. */
const OPENING_TRIES = 30
const OPENING_WAIT_MS = 500

/**
 * Subscribes this device. Your service worker then gets a `push` event without data when mail arrives while no page is open.
 * Call it on each start, once the user has allowed notifications. The client needs an `identity`.
 */
export async function enablePush(waypost: Waypost, registration: ServiceWorkerRegistration): Promise<void> {
  const { edges, path } = await mailboxOf(waypost, 'enablePush')
  const manager = registration?.pushManager
  if (manager === undefined)
    throw new WaypostError('unsupported', 'enablePush: there is no `pushManager`', {
      hint: 'Pass the registration of a service worker. On iOS, the app must be on the home screen.',
    })
  const keys = await Promise.all(
    edges.map(async (edge) => String((await (await ask(edge, 'v1/push')).json()).key)),
  )
  const [key = '', other] = new Set(keys)
  if (other !== undefined)
    throw new WaypostError('not-allowed', 'enablePush: the edges have different keys', {
      hint: 'Give them the same PUSH_SECRET.',
    })
  await activated(registration)
  const old = await manager.getSubscription()
  // A browser refuses a new key while it has a subscription with another.
  if (old && toBase64url(new Uint8Array(old.options.applicationServerKey ?? new ArrayBuffer(0))) !== key)
    await old.unsubscribe()
  const { endpoint } = await manager
    .subscribe({ userVisibleOnly: true, applicationServerKey: key })
    .catch((cause: Error) => {
      const isDenied = cause.name === 'NotAllowedError'
      const hint = isDenied
        ? 'Ask with `Notification.requestPermission()` first.'
        : 'Its push service may be switched off, or out of reach.'
      throw new WaypostError(
        isDenied ? 'not-allowed' : 'unsupported',
        'enablePush: the browser did not subscribe',
        { cause, hint },
      )
    })
  await Promise.all(
    edges.map((edge) => ask(edge, path, { method: 'PUT', body: JSON.stringify({ endpoint }) })),
  )
}

/** The edges send no more pushes for this identity to this device. */
export async function disablePush(waypost: Waypost): Promise<void> {
  const { edges, path } = await mailboxOf(waypost, 'disablePush')
  await Promise.all(edges.map((edge) => ask(edge, path, { method: 'DELETE' })))
}

/** A browser subscribes only with an active worker. A new worker is still installing. */
async function activated({ active, installing, waiting }: ServiceWorkerRegistration): Promise<void> {
  const worker = active ? undefined : (installing ?? waiting)
  while (worker && !['activating', 'activated', 'redundant'].includes(worker.state))
    await new Promise((resolve) => worker.addEventListener('statechange', resolve, { once: true }))
}

async function mailboxOf(waypost: Waypost, caller: string) {
  const host = hostOf(waypost, 'push')
  if (!host.isPersistent) throw new TypeError(`${caller}: only a client with an \`identity\` gets mail`)
  return {
    edges: host.edges.named,
    path: `v1/mailboxes/${host.self.id}/push?device=${await deviceOf(waypost)}`,
  }
}

async function ask(edge: EdgeAccess, path: string, init?: EdgeRequest): Promise<Response> {
  for (let tries = 1; ; tries++) {
    const response = await edge.fetch(path, init).catch((cause) => {
      throw new WaypostError('edge-unreachable', `${edge.url.origin} does not answer`, { cause })
    })
    if (response.ok) return response
    // A proxy may answer with a page instead of JSON. Then the error names the status.
    const { code, message = `status ${response.status}` } =
      (await response.json().catch(() => undefined))?.error ?? {}
    if (code === 'quota') throw new WaypostError(code, message)
    if (code !== 'no-such-mailbox' || tries === OPENING_TRIES) {
      const isFinal = (response.status < 500 && response.status !== 429) || code === 'push-off'
      throw new WaypostError(isFinal ? 'not-allowed' : 'edge-unreachable', `${edge.url.origin}: ${message}`)
    }
    await new Promise((resolve) => setTimeout(resolve, OPENING_WAIT_MS))
  }
}
