// A client's request to open a WebSocket, as a Durable Object receives it from the Worker.

import { LEASE_HEADER, type Lease, parseLease } from '../../../protocol/core/access/lease.ts'
import { getSocketCaller, type SocketCaller } from '../../../protocol/core/access/socket-caller.ts'
import { SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import type { Refusal } from '../feature.ts'
import { closeWith } from './websocket.ts'

export const BAD_REQUEST: Refusal = { code: 'bad-request', retryAfterMs: 0 }
export const BUSY: Refusal = { code: 'edge-busy', retryAfterMs: 0 }

/**
 * An upgrade request that the Worker has admitted, and that the object has yet to accept or refuse.
 */
export class Upgrade {
  readonly socket: WebSocket
  readonly headers: Headers
  readonly caller: SocketCaller
  /** What the client may do, and for how long. Undefined if the edge has no access control. */
  readonly lease: Lease | undefined
  readonly #client: WebSocket

  constructor({ headers, url }: Request) {
    const { 0: client, 1: server } = new WebSocketPair()
    this.#client = client
    this.socket = server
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
  response(): Response {
    const headers = this.isWaypost ? { 'Sec-WebSocket-Protocol': SUBPROTOCOL } : {}
    return new Response(null, { status: 101, webSocket: this.#client, headers })
  }

  /**
   * Accepts the socket only to close it, because browsers cannot read the body of a refused
   * upgrade.
   */
  refuse({ code, retryAfterMs, detail }: Refusal): void {
    this.socket.accept()
    closeWith(this.socket, code, retryAfterMs, detail)
  }
}
