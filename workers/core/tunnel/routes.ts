// Tunnels carry any socket of the edge over HTTP, for clients behind a proxy that blocks
// WebSockets. The Worker opens the socket through the same route that a WebSocket client would use.
// The same checks and limits therefore apply, and Durable Objects are unaware of tunnels. See
// docs/decisions/0027-http-tunnels.md.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { equalMacs } from '../../../protocol/core/crypto/equal-macs.ts'
import { TUNNEL_POST_LENGTH_MAX } from '../../../protocol/core/edge/tunnel/events.ts'
import type { EdgeContext, Routes } from '../feature.ts'
import { keyedHash } from '../middleware/client-address.ts'
import { refuse, wasRefused } from '../refusal.ts'
import * as s from '../schema.ts'
import { Tunnel } from './tunnel.ts'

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

const TunnelledSocket = s.object({
  path: s.described(
    'The path and query of the socket, such as `v1/rooms/lobby?network=default`',
    s.text(),
  ),
  subprotocols: s.list(s.text({ pattern: '^[!-~]+$' })),
})
const query = { network: s.networkName }

export const tunnelRoutes: Routes = {
  'POST /v1/tunnels': {
    summary: 'Open a socket over HTTP, where WebSockets are blocked',
    access: 'public',
    description: 'See protocol/core/edge/tunnel/events.ts for the events.',
    priority: 'high',
    query,
    body: s.json('The socket to open', TunnelledSocket),
    bytesMax: OPEN_BYTES_MAX,
    responses: {
      200: s.bytes(
        'A stream of the events of the socket, including the reason if it is refused',
        EVENT_STREAM,
      ),
    },
    handler: openTunnel,
  },
  'POST /v1/tunnels/events': {
    summary: 'Send events into a tunnel',
    access: 'public',
    query,
    headers: {
      Authorization: s.described('`Bearer`, followed by the key from the first event', s.text()),
    },
    authenticate: checkKey,
    body: s.bytes('One event per line. A line may continue in the next request', 'text/plain'),
    bytesMax: TUNNEL_POST_LENGTH_MAX,
    responses: { 204: { description: 'The events were passed to the tunnel' } },
    errors: { 410: ['tunnel-closed'] },
    handler: postEvents,
  },
}

async function openTunnel(c: EdgeContext): Promise<Response> {
  const upgrade = upgradeOf(c)
  const response = upgrade && (await c.get('fetchSelf')(upgrade))
  if (!response?.webSocket) {
    await response?.body?.cancel()
    return refuse(c, 400, 'malformed', 'expected { path, subprotocols } of a socket below v1/')
  }
  const inbox = wasRefused(response) ? undefined : await openInbox(c)
  return c.body(new Tunnel(response.webSocket, inbox).events, 200, STREAM_HEADERS)
}

/**
 * Returns the request that the client's WebSocket would have made, or undefined if the path is not
 * below /v1/.
 */
function upgradeOf(c: EdgeContext): Request | undefined {
  const { raw } = c.req
  const { path, subprotocols } = c.get('body') as s.TypeOf<typeof TunnelledSocket>
  const url = new URL(`${new URL(raw.url).origin}/${path}`)
  if (!url.pathname.startsWith('/v1/')) return undefined
  const headers = new Headers(raw.headers)
  headers.delete('Content-Length')
  headers.set('Upgrade', 'websocket')
  headers.set('Sec-WebSocket-Protocol', subprotocols.join(', '))
  return new Request(url, { headers, ...(raw.cf && { cf: raw.cf }) })
}

async function openInbox(c: EdgeContext): Promise<{ socket: WebSocket; key: string }> {
  const id = crypto.randomUUID()
  const upgrade = new Request(c.req.url, { headers: { Upgrade: 'websocket' } })
  const { webSocket } = await c.env.TUNNEL_INBOXES.getByName(id).fetch(upgrade)
  return { socket: webSocket as WebSocket, key: await keyOf(c, id) }
}

function presentedKey(c: EdgeContext): { key: string; id: string } {
  const [, key = '', id = ''] =
    /^Bearer (([\w-]{36})\.[\w-]+)$/.exec(c.req.header('Authorization') ?? '') ?? []
  return { key, id }
}

const refuseClosed = (c: EdgeContext) =>
  refuse(c, 410, 'tunnel-closed', 'no open tunnel has this key; open a new one')

async function checkKey(c: EdgeContext): Promise<Response | undefined> {
  const { key, id } = presentedKey(c)
  return equalMacs(utf8(key), utf8(await keyOf(c, id))) ? undefined : refuseClosed(c)
}

async function postEvents(c: EdgeContext): Promise<Response> {
  const inbox = c.env.TUNNEL_INBOXES.getByName(presentedKey(c).id)
  const isOpen = await inbox.forward(new TextDecoder().decode(c.get('bytes')))
  return isOpen ? c.body(null, 204) : refuseClosed(c)
}

/** The key is signed, so that a request with a forged key cannot create an object. */
async function keyOf(c: EdgeContext, id: string): Promise<string> {
  return `${id}.${toBase64url(await keyedHash(c.env, `tunnel ${id}`))}`
}
