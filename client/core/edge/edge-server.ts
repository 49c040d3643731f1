// What a client can do with an edge before it has been admitted: build its URLs, open a WebSocket,
// and request its *info*, the description of its version and settings. `Edge` (edge.ts) extends
// this class with the credentials.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import { type LoadOptions, loadCode } from '../base/lazy-code.ts'
import type { EdgeClient } from './edge-client.ts'
import type { EdgeInfo } from './edge-info.ts'
import type { TunnelSocket } from './tunnel-socket.ts'
import type { TunnelTransport } from './tunnel-transport.ts'

const INFO_TIMEOUT_MS = 10_000

/** Downloads the code for HTTP requests to an edge, which a first join does not need. */
export const loadRequestCode = (options?: LoadOptions) =>
  loadCode(() => import('./requests.ts'), options)

export class EdgeServer {
  /** The edge's base URL, which always ends in a slash. */
  readonly url: URL
  readonly client: EdgeClient
  info: EdgeInfo | undefined
  /**
   * Why the last request for `info` failed. This error also explains a failed WebSocket, which
   * reports no cause of its own.
   */
  infoError: WaypostError | undefined
  /** Why the last HTTP request of a feature failed. edge-fetch.ts sets and clears it. */
  httpError: WaypostError | undefined
  /** Opens sockets over HTTP. diagnosis.ts sets it while the network blocks WebSockets. */
  tunnel: TunnelTransport | undefined

  constructor(url: URL, client: EdgeClient) {
    this.url = url
    this.client = client
  }

  /**
   * Returns the URL of a path on this edge. The trace context goes into the URL, because browsers
   * cannot set headers on a WebSocket.
   */
  urlOf(path: string): URL {
    const { network, traceparent } = this.client
    const url = new URL(path, this.url)
    url.searchParams.set('network', network)

    const trace = traceparent?.()
    if (trace !== undefined) {
      url.searchParams.set('traceparent', trace)
    }

    return url
  }

  socketUrlOf(path: string): URL {
    const url = this.urlOf(path)
    url.protocol = url.protocol.replace('http', 'ws')
    return url
  }

  openWebSocket(url: URL, subprotocols?: string[]): WebSocket {
    return this.client.sockets?.openWebSocket(url, subprotocols) ?? new WebSocket(url, subprotocols)
  }

  closeSocket(socket: WebSocket | TunnelSocket, code?: number): void {
    const { sockets } = this.client
    if (sockets === undefined) {
      socket.close(code)
    } else {
      sockets.closeWebSocket(socket, code)
    }
  }

  /**
   * Requests the info once, and caches it. Direct connections and some features need it, but
   * sending the first message does not.
   */
  readonly fetchInfo = lazy(() => this.refreshInfo())

  /** Requests the info, bypassing the cache, and updates `info` and `infoError`. */
  async refreshInfo(timeout = AbortSignal.timeout(INFO_TIMEOUT_MS)): Promise<EdgeInfo> {
    const { identity, closed } = this.client
    const url = this.urlOf('v1/bootstrap')

    // The response includes a signed ticket, which the edge's statistics of direct connection
    // attempts use. It is valid only for the connection id that we name here.
    url.searchParams.set('tab', identity.connectionId)

    // We send the request before we load the code that reads the response, which saves the first
    // direct connection a round trip. That code reports a failed request.
    const send = this.client.fetch ?? fetch
    const response = send(url, { signal: closed ? AbortSignal.any([timeout, closed]) : timeout })
    response.catch(() => {})

    try {
      const { readEdgeInfo } = await loadRequestCode()
      this.info = await readEdgeInfo(this, response)
      this.infoError = undefined
      return this.info
    } catch (error) {
      this.infoError = error as WaypostError
      throw error
    }
  }
}
