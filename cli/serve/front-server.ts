// The server that `waypost serve` puts in front of workerd. It exists to bound the memory that
// WebSocket messages and request bodies can take, which workerd does not.
//
// Strangers reach this server before any of the edge's limits, so this file limits their
// connections and requests. forward.ts then passes on those that remain.

import { once } from 'node:events'
import { createServer, IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import {
  type AddressList,
  isAddressAllowed,
  parseAddressList,
  parseIpAddress,
} from '../../protocol/core/edge/settings/filter-lists.ts'
import { CommandError } from '../terminal.ts'
import { forwardRequest, forwardUpgrade, hasBody } from './forward.ts'
import {
  type AddressGroup,
  DEFAULT_LIMITS,
  dropOnThrow,
  type FrontContext,
  type FrontServerLimits,
  HEADER_BYTES_MAX,
  logUnlessDisconnect,
  MemoryPool,
  ThrottledLog,
} from './front-context.ts'

// `CoalescingRequest` merges the small chunks of a request's body.
//
// Node's streams limit the bytes that they queue, but not the chunks, and each queued chunk takes
// hundreds of bytes of memory. A body of one-byte chunks would take a hundred times its size.

/** Chunks wait until they have this many bytes together, or until the event loop's turn ends. */
const BATCH_BYTES = 256

class CoalescingRequest extends IncomingMessage {
  #batch: Buffer[] = []
  #batchBytes = 0
  #isFlushScheduled = false

  /** Node's parser calls this for each chunk, and with null at the end of the body. */
  override push(chunk: Buffer | null): boolean {
    if (chunk === null) {
      this.#flush()
      return super.push(null)
    }

    this.#batch.push(chunk)
    this.#batchBytes += chunk.length

    if (this.#batchBytes >= BATCH_BYTES) {
      this.#flush()
    } else if (!this.#isFlushScheduled) {
      this.#isFlushScheduled = true
      setImmediate(() => {
        this.#isFlushScheduled = false
        this.#flush()
      })
    }

    // As with any stream, false tells the parser to pause.
    return this.readableLength < this.readableHighWaterMark
  }

  #flush(): void {
    const batch = this.#batch
    this.#batch = []
    this.#batchBytes = 0

    if (batch.length > 0) {
      super.push(batch.length === 1 ? batch[0] : Buffer.concat(batch))
    }
  }
}

// ---- the server ---------------------------------------------------------------------------------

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
  readonly #socketsByAddress = new Map<AddressGroup, Set<Duplex>>()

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
    const sockets = this.#socketsByAddress.get(address) ?? new Set()
    if (sockets.size >= this.#context.limits.socketsPerAddressMax) {
      this.#drop(
        client,
        'refused a WebSocket of an address with too many (SOCKETS_PER_ADDRESS_MAX)',
      )
      return
    }

    this.#socketsByAddress.set(address, sockets.add(client))
    client.on('close', () => {
      sockets.delete(client)

      if (sockets.size === 0) {
        this.#socketsByAddress.delete(address)
      }
    })

    forwardUpgrade(this.#context, {
      clientRequest: request,
      client,
      clientHead,
      address,
      onAccepted: () => this.#httpConnections.delete(client),
    })
  }
}

// ---- choosing a connection to close -------------------------------------------------------------

// Tracks the front server's HTTP connections, to choose one to close when there are too many.
//
// Idle connections form one group, and the busy ones of each address form another. The largest
// group loses its least recently used connection, so that a flood of either kind displaces only
// itself.

/** One subscriber may have a whole /48 of IPv6 addresses, so we ignore the remaining bits. */
const IPV6_IGNORED_BITS = 80n
const NO_PROXIES: AddressList = { kind: 'only', ranges: [] }

type Group = AddressGroup | 'idle'

class HttpConnections {
  readonly #trustedProxies: AddressList
  readonly #states = new Map<Duplex, { readonly group: Group; readonly unanswered: number }>()
  /** Each set is in the order in which its connections last began or ended a request. */
  readonly #groups = new Map<Group, Set<Duplex>>()

  /** `trustedProxies` lists IP addresses and ranges, separated by commas. It may be empty. */
  constructor(trustedProxies: string) {
    const list = trustedProxies === '' ? NO_PROXIES : parseAddressList(trustedProxies)

    // The other kinds of list allow everyone, or everyone but a few, which would be unsafe here.
    if (list?.kind !== 'only') {
      throw new RangeError(`"${trustedProxies}" is not a list of IP addresses`)
    }

    this.#trustedProxies = list
  }

  get size(): number {
    return this.#states.size
  }

  /** Returns how many requests await their answer, or undefined for a deleted connection. */
  countUnanswered(socket: Duplex): number | undefined {
    return this.#states.get(socket)?.unanswered
  }

  add(socket: Duplex): void {
    this.#moveTo(socket, 'idle', 0)
  }

  /** Returns where the request comes from. */
  beginRequest(incoming: IncomingMessage): AddressGroup {
    const socket = incoming.socket
    const address = this.#findGroup(incoming)
    this.#moveTo(socket, address, (this.countUnanswered(socket) ?? 0) + 1)

    return address
  }

  endRequest(socket: Duplex): void {
    const state = this.#states.get(socket)
    if (state === undefined) {
      return
    }

    const unanswered = state.unanswered - 1
    this.#moveTo(socket, unanswered > 0 ? state.group : 'idle', unanswered)
  }

  delete(socket: Duplex): void {
    const state = this.#states.get(socket)
    if (state === undefined) {
      return
    }

    const members = this.#groups.get(state.group)
    this.#states.delete(socket)
    members?.delete(socket)

    if (members?.size === 0) {
      this.#groups.delete(state.group)
    }
  }

  chooseOneToClose(): Duplex | undefined {
    let largest = new Set<Duplex>()
    for (const members of this.#groups.values()) {
      if (members.size > largest.size) {
        largest = members
      }
    }

    const [leastRecentlyUsed] = largest
    return leastRecentlyUsed
  }

  #moveTo(socket: Duplex, group: Group, unanswered: number): void {
    this.delete(socket)
    this.#states.set(socket, { group, unanswered })

    const members = this.#groups.get(group) ?? new Set()
    members.add(socket)
    this.#groups.set(group, members)
  }

  #findGroup({ headers, socket }: IncomingMessage): AddressGroup {
    // Each proxy appends its sender to X-Forwarded-For, but a client can forge the earlier entries.
    // So we walk from the right, and only for as long as the sender is a trusted proxy.
    const forwarded = headers['x-forwarded-for']?.toString().split(',') ?? []
    let addressText = socket.remoteAddress
    while (forwarded.length > 0 && isAddressAllowed(this.#trustedProxies, addressText)) {
      addressText = forwarded.pop()?.trim()
    }

    const address = parseIpAddress(addressText ?? '')
    if (address === undefined) {
      return 'unknown'
    }

    // IPv4 addresses are parsed into ::ffff:0:0/96, where all the bits that we keep are zero.
    const range = address >> IPV6_IGNORED_BITS
    const isIpv4 = range === 0n
    return isIpv4 ? address : range
  }
}
