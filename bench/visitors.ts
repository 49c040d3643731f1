// Makes requests from this Node process look as if they came from separate visitors on the
// internet.
//
// The edge exempts loopback addresses from its rate limits and allowances, so plain local requests
// would skip work that every deployed edge does. Cloudflare passes the visitor's address in the
// CF-Connecting-IP header, so this module adds that header to the requests of `fetch` and
// `WebSocket`. The client itself runs unchanged.

import { AsyncLocalStorage } from 'node:async_hooks'
import { subscribe } from 'node:diagnostics_channel'
import type { ReadyWaypost } from '../client/index.ts'
import { connectByRelay, type NodeOptions } from '../test/support/clients/relay-client.ts'

/**
 * The parts of undici's request that are used here:
 * https://github.com/nodejs/undici/blob/main/docs/docs/api/DiagnosticsChannel.md
 */
export interface OutgoingRequest {
  readonly path: string
  readonly contentLength: number | null
  addHeader(name: string, value: string): void
}

// Node warns about each post-quantum algorithm on its first use, which would clutter the results.
process.removeAllListeners('warning').on('warning', (warning) => {
  if (warning.name !== 'ExperimentalWarning') {
    console.error(warning.stack)
  }
})

const current = new AsyncLocalStorage<Visitor>()

subscribe('undici:request:create', (event) => {
  const { request } = event as { request: OutgoingRequest }
  const visitor = current.getStore()
  if (visitor === undefined) {
    return
  }

  request.addHeader('CF-Connecting-IP', visitor.address)
  visitor.requests.push(request)
})

export class Visitor {
  /** A random /64 network from the prefix that RFC 9637 reserves for documentation. */
  readonly address =
    `3fff:0:${[...crypto.getRandomValues(new Uint16Array(2))].map((part) => part.toString(16)).join(':')}::1`
  readonly requests: OutgoingRequest[] = []

  /**
   * Attributes all requests that `work` causes to this visitor, including those that it causes
   * later.
   */
  does<Result>(work: () => Promise<Result>): Promise<Result> {
    return current.run(this, async () => await work())
  }

  /** Connects a real client. Node has no WebRTC, so it uses the relay. */
  connect(port: number, options?: NodeOptions): Promise<ReadyWaypost> {
    return this.does(() => connectByRelay(`http://127.0.0.1:${port}/edge`, options))
  }

  /** Opens a socket to a room on the bare server. */
  joinBare(port: number, room: string): Promise<WebSocket> {
    return this.does(
      () =>
        new Promise((resolve, reject) => {
          const socket = new WebSocket(`ws://127.0.0.1:${port}/${room}?slot=0`)
          socket.onopen = () => resolve(socket)
          socket.onerror = () => reject(new Error('the bare room refused a socket'))
        }),
    )
  }
}
