// The server that `waypost serve` puts in front of workerd. It exists to bound the memory that
// WebSocket messages and request bodies can take (memory-pool.ts), which workerd does not.
//
// Strangers reach this server before any of the edge's limits, so this file limits their
// connections and requests. forward-request.ts and forward-upgrade.ts then pass on those that
// remain.

import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { CoalescingRequest } from './coalescing-request.ts'
import { CommandError } from './command-error.ts'
import { forwardRequest } from './forward-request.ts'
import { forwardUpgrade } from './forward-upgrade.ts'
import {
  DEFAULT_LIMITS,
  dropOnThrow,
  type FrontContext,
  type FrontServerLimits,
  HEADER_BYTES_MAX,
  logUnlessDisconnect,
} from './front-context.ts'
import { HttpConnections } from './http-connections.ts'
import { MemoryPool } from './memory-pool.ts'
import { ThrottledLog } from './throttled-log.ts'
import { hasBody } from './workerd-requests.ts'

const SERVER_OPTIONS = {
  IncomingMessage: CoalescingRequest,
  headersTimeout: 15_000,
  // A slow body needs no deadline, because it is evicted when others need its memory or its
  // connection. The edge's own routes have one all the same.
  requestTimeout: 0,
  // This outlasts Caddy's two minutes, so that it never reuses a connection that we are closing.
  keepAliveTimeout: 125_000,
  maxHeaderSize: HEADER_BYTES_MAX,
  shouldUpgradeCallback: ({ headers }: IncomingMessage) =>
    headers.upgrade?.toLowerCase() === 'websocket',
}

export class FrontServer {
  readonly #server = createServer(SERVER_OPTIONS)
  readonly #log = new ThrottledLog()
  readonly #context: FrontContext
  readonly #connections = new Set<Duplex>()
  /** The connections that have not become WebSockets. */
  readonly #httpConnections: HttpConnections

  /** `trustedProxies` lists IP addresses and ranges, separated by commas. It may be empty. */
  constructor(workerdPort: number, trustedProxies: string, overrides?: Partial<FrontServerLimits>) {
    const limits = { ...DEFAULT_LIMITS, ...overrides }
    this.#context = {
      workerdPort,
      limits,
      pool: new MemoryPool(),
      log: this.#log,
      drop: (...args) => this.#drop(...args),
    }
    this.#httpConnections = new HttpConnections(trustedProxies)

    // Node must keep one header more than we allow, so that we notice a request with too many.
    this.#server.maxHeadersCount = limits.headersMax + 1
    this.#server.maxConnections = limits.connectionsMax
    this.#server.on('drop', () => this.#log.warn('refused a connection, because too many are open'))
    this.#server.on('connection', (client) => this.#accept(client))
    this.#server.on('request', (request, response) => this.#enqueue(request, response))
    this.#server.on('checkExpectation', (request, response) => this.#enqueue(request, response))
    this.#server.on('upgrade', (request, client, head) =>
      dropOnThrow(this.#context, client, () => this.#upgrade(request, client, head)),
    )
  }

  /** Listens on an address such as `127.0.0.1:8787`, `[::1]:0` or `*:80`. Resolves to the port. */
  async listen(address: string): Promise<number> {
    const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(address) ?? []

    try {
      const options = { host: host === '*' ? undefined : host, port: Number(port), backlog: 4_096 }
      await once(this.#server.listen(options), 'listening')
    } catch (error) {
      throw new CommandError(`The edge did not start: ${(error as Error).message}.`)
    }

    this.#server.on('error', (error) => this.#log.warn('could not accept a connection', error))
    return (this.#server.address() as AddressInfo).port
  }

  /** Stops accepting connections, and lets those that are in use continue. */
  stopListening(): void {
    this.#server.close()
  }

  close(): void {
    this.stopListening()
    for (const socket of this.#connections) {
      socket.destroy()
    }
  }

  // ---- connections

  #accept(client: Socket): void {
    // A connection that has been reset has no address, but its request can still be read, and would
    // escape the limits for each address. Node remembers an address that has been read once.
    if (client.remoteAddress === undefined) {
      client.destroy()
      return
    }

    client.on('error', (error) =>
      logUnlessDisconnect(this.#context, "a client's connection failed", error),
    )
    client.on('close', () => {
      this.#connections.delete(client)
      this.#httpConnections.delete(client)
    })
    this.#connections.add(client)
    this.#httpConnections.add(client)

    // If we refused the new connection instead, idle ones could lock everybody out.
    if (this.#httpConnections.size > this.#context.limits.httpConnectionsMax) {
      const displaced = this.#httpConnections.chooseOneToClose() ?? client
      this.#drop(displaced, 'closed an HTTP connection, because too many are open')
    }
  }

  #drop(client: Duplex, message: string, error?: unknown): void {
    this.#log.warn(message, error)
    this.#httpConnections.delete(client)
    client.destroy()
  }

  // ---- requests

  #enqueue(request: IncomingMessage, response: ServerResponse): void {
    const client = request.socket
    const unanswered = this.#httpConnections.countUnanswered(client)
    if (unanswered === undefined) {
      return // The client has been dropped.
    }

    if (unanswered >= this.#context.limits.pipelinedMax) {
      this.#drop(client, 'dropped a client that pipelined too many requests')
      return
    }

    const address = this.#httpConnections.beginRequest(request)
    response.on('finish', () => this.#onAnswered(request, client))

    // Node emits pipelined requests all at once, but gives their responses the socket in turn. We
    // wait for that, so that a client has only one connection to workerd at a time.
    const forward = () =>
      dropOnThrow(this.#context, client, () =>
        forwardRequest(this.#context, request, response, address),
      )
    if (response.socket === null) {
      response.once('socket', forward)
    } else {
      forward()
    }
  }

  /** Runs once we have answered a request, which can happen before its whole body has arrived. */
  #onAnswered(request: IncomingMessage, client: Duplex): void {
    this.#httpConnections.endRequest(client)

    const dropIfUnfinished = () => {
      if (!request.complete && !client.destroyed) {
        this.#drop(client, 'dropped a client that did not finish the body of an answered request')
      }
    }

    if (!request.complete) {
      setTimeout(dropIfUnfinished, this.#context.limits.lingerMs).unref()
    }
  }

  #upgrade(request: IncomingMessage, client: Duplex, clientHead: Buffer): void {
    // With a body, workerd and we would disagree about where the first frame begins.
    const isIdle = this.#httpConnections.countUnanswered(client) === 0
    if (hasBody(request) || !isIdle) {
      this.#drop(client, 'dropped a WebSocket upgrade that was pipelined or had a body')
      return
    }

    const address = this.#httpConnections.beginRequest(request)
    forwardUpgrade(this.#context, {
      clientRequest: request,
      client,
      clientHead,
      address,
      onAccepted: () => this.#httpConnections.delete(client),
    })
  }
}
