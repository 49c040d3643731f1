// Tunnels carry any socket of the edge over HTTP, for clients behind a proxy that blocks
// WebSockets. The Worker opens the socket through the same route that a WebSocket client would use.
// The same checks and limits therefore apply, and Durable Objects are unaware of tunnels. See
// docs/decisions/0008-transports.md.
//
// The response that opens a tunnel streams events to the client. The client's later requests may
// reach any isolate, so they pass through the tunnel's inbox, a Durable Object that forwards them
// to the request that holds the stream. They carry the tunnel's key.

import * as v from 'valibot'
import { utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { equalMacs } from '../../protocol/core/crypto/equal-macs.ts'
import { GOODBYE, TUNNEL_POST_LENGTH_MAX } from '../../protocol/core/edge/tunnel/events.ts'
import { getSettingsHash } from '../core/access/authorization.ts'
import { keyedHash } from '../core/edge-keys.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { refuse, wasRefused } from '../core/refusal.ts'
import { type RouteContext, route } from '../core/route.ts'
import * as s from '../core/schema.ts'
import {
  type InboxMessage,
  streamRefusal,
  Tunnel,
  type TunnelHost,
  type Upgrade,
} from './tunnel.ts'

/**
 * Maximum size of a request to open a tunnel. It matches Cloudflare's 128 KB limit on headers,
 * because a real WebSocket sends the same data in its headers.
 */
const OPEN_BYTES_MAX = 128_000
const EVENT_STREAM = 'text/event-stream'
/** These headers ask proxies not to buffer the stream. */
const STREAM_HEADERS = {
  'Content-Type': EVENT_STREAM,
  'Cache-Control': 'no-store, no-transform',
  'X-Accel-Buffering': 'no',
}

const TunnelledSocket = s.strictObject({
  path: s.described(
    'The path and query of the socket, such as `v1/rooms/lobby?network=default`',
    v.string(),
  ),
  subprotocols: v.array(v.pipe(v.string(), v.regex(/^[!-~]+$/))),
})
type TunnelledSocket = v.InferOutput<typeof TunnelledSocket>

const query = { network: s.network }
const keyHeader = {
  Authorization: s.described(
    '`Bearer`, followed by the key from the first event, a dot and the number of the socket, or `goodbye` to close them all',
    v.optional(v.string()),
  ),
}
type KeyContext = RouteContext<{ headers: typeof keyHeader }>

export const tunnelRoutes: Routes = {
  'POST /v1/tunnels': route({
    summary: 'Open a tunnel and its first socket, where WebSockets are blocked',
    access: 'public',
    description: 'See protocol/core/edge/tunnel/events.ts for the events.',
    priority: 'high',
    query,
    body: s.json('The socket to open', TunnelledSocket),
    bytesMax: OPEN_BYTES_MAX,
    responses: {
      200: s.bytes(
        'A stream of the events of all its sockets, including the reason if one is refused',
        EVENT_STREAM,
      ),
    },
    async handler(c) {
      const upgrade = buildUpgrade(c, c.req.valid('json'))
      if (upgrade === undefined) {
        return refuseMalformed(c)
      }

      // A socket route always answers with a WebSocket, even to refuse it. So a response without
      // one means that the path is not that of a socket.
      const response = await fetchUpgrade(c, upgrade)
      if (!response.webSocket) {
        return refuseMalformed(c)
      }

      if (wasRefused(response)) {
        return c.body(streamRefusal(response.webSocket), 200, STREAM_HEADERS)
      }

      const tunnel = new Tunnel(response.webSocket, await createHost(c))
      return c.body(tunnel.events, 200, STREAM_HEADERS)
    },
  }),
  'POST /v1/tunnels/sockets': route({
    summary: 'Open another socket in a tunnel',
    access: 'public',
    priority: 'high',
    query,
    headers: keyHeader,
    authenticate: checkKey,
    body: s.json('The socket to open', TunnelledSocket),
    bytesMax: OPEN_BYTES_MAX,
    responses: { 204: { description: 'The stream of the tunnel will report the outcome' } },
    errors: { 410: ['tunnel-closed'] },
    /**
     * Asks an open tunnel to open another socket. We pass along this request's headers for the
     * access check, because the cookies of the request that opened the tunnel may be outdated by
     * now.
     */
    async handler(c) {
      const upgrade = buildUpgrade(c, c.req.valid('json'))
      if (upgrade === undefined) {
        return refuseMalformed(c)
      }

      const { inboxId, target } = parseAuthorization(c)
      if (target === GOODBYE) {
        return refuse(c, 400, 'malformed', 'the Authorization header must end with a socket number')
      }

      // This header holds the tunnel's key, which the socket's route must not take for a
      // credential.
      const headers = upgrade.headers.filter(([name]) => name !== 'authorization')
      return forward(c, inboxId, { kind: 'open', socket: target, upgrade: { ...upgrade, headers } })
    },
  }),
  'POST /v1/tunnels/events': route({
    summary: 'Send events into a tunnel',
    access: 'public',
    query,
    headers: keyHeader,
    authenticate: checkKey,
    body: s.bytes('One event per line. A line may continue in the next request', 'text/plain'),
    bytesMax: TUNNEL_POST_LENGTH_MAX,
    responses: { 204: { description: 'The events were passed to the tunnel' } },
    errors: { 410: ['tunnel-closed'] },
    handler(c) {
      const { inboxId, target } = parseAuthorization(c)
      if (target === GOODBYE) {
        return forward(c, inboxId, { kind: 'goodbye' })
      }

      const text = new TextDecoder().decode(c.get('bodyBytes'))
      return forward(c, inboxId, { kind: 'events', socket: target, text })
    },
  }),
}

const refuseMalformed = (c: EdgeContext) =>
  refuse(c, 400, 'malformed', 'expected { path, subprotocols } of a socket below v1/')

async function fetchUpgrade(c: EdgeContext, { url, headers }: Upgrade): Promise<Response> {
  const { cf } = c.req.raw
  const fetchSelf = c.get('fetchSelf')

  const response = await fetchSelf(new Request(url, { headers, ...(cf && { cf }) }))
  if (!response.webSocket) {
    await response.body?.cancel()
  }

  return response
}

/**
 * Returns the request that the client's WebSocket would have made, or undefined if the path is not
 * below /v1/.
 */
function buildUpgrade(
  c: EdgeContext,
  { path, subprotocols }: TunnelledSocket,
): Upgrade | undefined {
  const { raw } = c.req
  const url = new URL(`${new URL(raw.url).origin}/${path}`)
  if (!url.pathname.startsWith('/v1/')) {
    return undefined
  }

  const headers = new Headers(raw.headers)
  headers.delete('Content-Length')
  headers.set('Upgrade', 'websocket')
  headers.set('Sec-WebSocket-Protocol', subprotocols.join(', '))

  return { url: url.href, headers: [...headers] }
}

/** Opens a new inbox, and returns everything that a tunnel needs from this request. */
async function createHost(c: EdgeContext): Promise<TunnelHost> {
  const id = crypto.randomUUID()
  const upgrade = new Request(c.req.url, { headers: { Upgrade: 'websocket' } })
  const { webSocket } = await c.env.TUNNEL_INBOXES.getByName(id).fetch(upgrade)

  return {
    inbox: webSocket as WebSocket,
    key: await signTunnelKey(c, id),
    async connect(request) {
      const response = await fetchUpgrade(c, request)
      return response.webSocket
    },
    waitUntil: (promise) => c.executionCtx.waitUntil(promise),
  }
}

const refuseClosed = (c: EdgeContext) =>
  refuse(c, 410, 'tunnel-closed', 'no open tunnel has this key; open a new one')

async function checkKey(c: KeyContext): Promise<Response | undefined> {
  return (await hasGenuineKey(c)) ? undefined : refuseClosed(c)
}

async function forward(c: EdgeContext, inboxId: string, message: InboxMessage): Promise<Response> {
  const inbox = c.env.TUNNEL_INBOXES.getByName(inboxId)
  const isOpen = await inbox.forward(JSON.stringify(message))
  return isOpen ? c.body(null, 204) : refuseClosed(c)
}

// ---- the tunnel's key ---------------------------------------------------------------------------

// It consists of the id of the tunnel's inbox, and a MAC of that id.

/** Matches `Bearer <inbox id>.<mac>.<target>`. The key is the first two of those parts. */
const AUTHORIZATION = new RegExp(String.raw`^Bearer (([\w-]{36})\.[\w-]+)\.(\d{1,3}|${GOODBYE})$`)

interface Authorization {
  readonly key: string
  readonly inboxId: string
  /** The number of the socket that the request is for, or the word that closes them all. */
  readonly target: number | typeof GOODBYE
}

/** A malformed header yields an empty key, which is never genuine. */
function parseAuthorization(c: KeyContext): Authorization {
  const header = c.req.valid('header').Authorization ?? ''
  const [, key = '', inboxId = '', target] = AUTHORIZATION.exec(header) ?? []

  return { key, inboxId, target: target === GOODBYE ? GOODBYE : Number(target) }
}

async function hasGenuineKey(c: KeyContext): Promise<boolean> {
  const { key, inboxId } = parseAuthorization(c)
  const expected = await signTunnelKey(c, inboxId)

  return equalMacs(utf8(key), utf8(expected))
}

/**
 * Returns the key of the tunnel whose inbox has this id. The key is signed, so that a request with
 * a forged key cannot create an inbox object.
 *
 * The signature also covers the settings that decide who is admitted. A deploy that changes them
 * thus invalidates the key, because the tunnel would still open sockets under the old rules.
 */
async function signTunnelKey(c: EdgeContext, id: string): Promise<string> {
  const mac = await keyedHash(c.env, `tunnel ${id} ${getSettingsHash(c)}`)
  return `${id}.${toBase64url(mac)}`
}
