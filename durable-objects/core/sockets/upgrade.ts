// A client's request to open a WebSocket, as a Durable Object receives it from the Worker.

import { LEASE_HEADER, type Lease, parseLease } from '../../../protocol/core/access/lease.ts'
import { getSocketCaller, type SocketCaller } from '../../../protocol/core/access/socket-caller.ts'
import { SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import type { Refusal } from '../feature.ts'
import { closeWith } from './websocket.ts'

export const BAD_REQUEST: Refusal = { code: 'bad-request', retryAfterMs: 0 }
export const BUSY: Refusal = { code: 'edge-busy', retryAfterMs: 0 }

/**
 * Objects believe what the Worker tells them about a client. But the application's Worker may also
 * call partyserver's router, which passes anyone's request to any binding, and adds this header.
 */
export function refuseOtherRouter({ headers }: Request): Response | undefined {
  return headers.has('x-partykit-namespace')
    ? new Response('This object belongs to Waypost, and is not a party.', { status: 404 })
    : undefined
}

/** What the Worker has told us about a client that it has admitted. */
export class SocketRequest {
  readonly headers: Headers
  readonly caller: SocketCaller
  /** What the client may do, and for how long. Undefined if the edge has no access control. */
  readonly lease: Lease | undefined

  constructor({ headers, url }: Request) {
    this.headers = headers
    this.caller = getSocketCaller(url)
    this.lease = parseLease(headers.get(LEASE_HEADER))
  }

  /** Returns false for a third-party client. */
  get isWaypost(): boolean {
    return this.headers.get('Sec-WebSocket-Protocol') === SUBPROTOCOL
  }

  /**
   * Returns the upgrade response. Compression cannot be declined in this response, so a flag in
   * wrangler.toml disables it.
   */
  respondWith(client: WebSocket): Response {
    const headers = this.isWaypost ? { 'Sec-WebSocket-Protocol': SUBPROTOCOL } : {}
    return new Response(null, { status: 101, webSocket: client, headers })
  }

  /**
   * Responds with a socket only to close it, because browsers cannot read the body of a refused
   * upgrade.
   */
  refuse({ code, retryAfterMs, detail }: Refusal): Response {
    const { 0: client, 1: server } = new WebSocketPair()
    server.accept()
    closeWith(server, code, retryAfterMs, detail)

    return this.respondWith(client)
  }
}

/** A request together with a new socket, which the object has yet to accept. */
export class Upgrade extends SocketRequest {
  readonly #pair = new WebSocketPair()
  readonly socket = this.#pair[1]

  response(): Response {
    return this.respondWith(this.#pair[0])
  }
}
