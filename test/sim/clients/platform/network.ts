// The network between pages and the edge: `WebSocket` and `fetch` over connections that behave like
// TCP. A connection delivers in order, and a stall delays its data without losing any. Data is lost
// only when the connection ends, which one side or both may fail to notice.

import { KEEP_ALIVE_PING } from '../../../../protocol/core/wire/frame-registry.ts'
import type { World } from '../../simulator.ts'
import { FakeRequest, type FakeResponse, type RequestOptions } from './http.ts'
import { currentRealm, Realm, type Stage } from './realm.ts'
import type { Edge, ServerSocket } from './workerd.ts'

export const ABNORMAL_CLOSE = 1006
const [CONNECTING, OPEN, CLOSING, CLOSED] = [0, 1, 2, 3]

/** One direction of a connection. */
export class Pipe {
  readonly #world: World
  readonly #blockedUntilMs: () => number
  #queue: { readonly atMs: number; readonly arrive: () => void }[] = []
  #isBroken = false

  constructor(world: World, blockedUntilMs: () => number) {
    this.#world = world
    this.#blockedUntilMs = blockedUntilMs
  }

  send(latencyMs: number, arrive: () => void): void {
    if (this.#isBroken) {
      return
    }

    const atMs = this.#world.nowMs + latencyMs
    if (this.#queue.push({ atMs, arrive }) === 1) {
      this.#world.at(atMs, this.#pump)
    }
  }

  /** Discards the data in flight, and everything sent later. */
  break(): void {
    this.#isBroken = true
    this.#queue = []
  }

  readonly #pump = (): void => {
    if (this.#isBroken) {
      return
    }

    const untilMs = this.#blockedUntilMs()
    if (untilMs > this.#world.nowMs) {
      this.#world.at(untilMs, this.#pump)
      return
    }

    const first = this.#queue.shift()
    if (this.#queue[0] !== undefined) {
      this.#world.at(this.#queue[0].atMs, this.#pump)
    }

    first?.arrive()
  }
}

/**
 * One direction of a page's network link. Its bandwidth applies to messages and bodies, and is
 * unlimited by default.
 */
export class Bandwidth {
  bytesPerSecond = Number.POSITIVE_INFINITY
  totalBytes = 0
  #freeAtMs = 0

  /** Queues data, and returns how long it takes until the data has been transmitted. */
  transmit(bytes: number, nowMs: number): number {
    this.totalBytes += bytes
    this.#freeAtMs = Math.max(this.#freeAtMs, nowMs) + (1_000 * bytes) / this.bytesPerSecond
    return Math.ceil(this.#freeAtMs - nowMs)
  }
}

const sizeOf = (data: string | ArrayBuffer) =>
  typeof data === 'string' ? data.length : data.byteLength

/** A client's realm, together with the state of its network connection. */
export class Page extends Realm {
  readonly edge: Edge
  readonly connections = new Set<Connection>()
  /** Until this time, new connections to the edge fail immediately. */
  refusedUntilMs = 0
  /**
   * The times until which upstream and downstream traffic between the page and the edge are
   * stalled.
   */
  upStalledUntilMs = 0
  downStalledUntilMs = 0
  /** For each other page, the time until which the direct path to it is cut. */
  readonly directCutUntilMs = new Map<Page, number>()
  extraLatencyMs = 0
  /** The IP address by which the edge limits rates. */
  address: string | undefined
  /**
   * Lets a test observe, drop or falsify this page's requests. It runs in the edge's realm.
   * `signal` aborts if the page gives the request up.
   */
  intercept:
    | ((
        request: FakeRequest,
        forward: () => Promise<FakeResponse>,
        signal?: AbortSignal,
      ) => Promise<FakeResponse>)
    | undefined
  readonly uplink = new Bandwidth()
  readonly downlink = new Bandwidth()
  /** The limits on what it sends over all direct connections together, and over each of them. */
  readonly directUplink = new Bandwidth()
  connectionBytesPerSecond = Number.POSITIVE_INFINITY
  /** When the page last received data from the edge or from a peer. */
  receivedAtMs = 0
  /** Messages sent and received on data channels. */
  directMessages = 0
  /** The latency of this page's network, without jitter or faults. */
  baseLatencyMs = 5 + this.random.below(60)

  constructor(name: string, stage: Stage, edge: Edge) {
    super(name, stage)
    this.edge = edge
  }

  latencyMs(): number {
    return this.baseLatencyMs + this.extraLatencyMs + this.random.below(8)
  }

  /** Called when one of this page's requests arrives at the edge. */
  askEdge(request: FakeRequest, signal?: AbortSignal): Promise<FakeResponse> {
    if (this.address !== undefined) {
      request.headers.set('CF-Connecting-IP', this.address)
    }

    const forward = () => this.edge.answer(request)
    return this.intercept?.(request, forward, signal) ?? forward()
  }

  /** Breaks all connections to the edge. `noticedBy` selects which sides are notified. */
  breakConnections(noticedBy: { readonly page: boolean; readonly edge: boolean }): void {
    for (const connection of [...this.connections]) {
      connection.break(noticedBy)
    }
  }
}

/** One TCP connection from a page to the edge. */
export class Connection {
  readonly page: Page
  /** Called in the edge's realm when it notices that the connection broke. */
  brokeAtEdge = () => {}
  readonly #brokeAtPage: () => void
  readonly #edge: Realm
  readonly #up: Pipe
  readonly #down: Pipe

  constructor(broke: () => void) {
    const page = currentRealm() as Page
    const { world } = page.stage
    const edge = page.edge.realm

    // When a page wakes up, either its timers or its socket events may run first.
    const wakeDelayMs = page.random.below(5)
    this.page = page
    this.#edge = edge
    this.#brokeAtPage = broke
    this.#up = new Pipe(world, () => Math.max(page.upStalledUntilMs, edge.wakesAtMs))
    this.#down = new Pipe(world, () =>
      Math.max(page.downStalledUntilMs, page.wakesAtMs + wakeDelayMs),
    )
    page.connections.add(this)
    page.edge.connections.add(this)

    if (world.nowMs < Math.max(page.refusedUntilMs, page.edge.downUntilMs)) {
      this.break({ page: true, edge: false })
    }
  }

  toEdge(arrive: () => void, bytes = 0): void {
    const queuedMs = this.page.uplink.transmit(bytes, this.page.stage.world.nowMs)
    this.#up.send(queuedMs + this.page.latencyMs(), () => this.#edge.run(arrive))
  }

  toPage(arrive: () => void, bytes = 0): void {
    this.page.stage.count('bytes downloaded', bytes)
    const queuedMs = this.page.downlink.transmit(bytes, this.page.stage.world.nowMs)
    this.#down.send(queuedMs + this.page.latencyMs(), () => {
      this.page.receivedAtMs = this.page.stage.world.nowMs
      this.page.run(arrive)
    })
  }

  break(noticedBy: { readonly page: boolean; readonly edge: boolean }): void {
    this.end()
    this.#up.break()
    this.#down.break()

    if (noticedBy.page) {
      this.page.after(this.page.latencyMs(), this.#brokeAtPage)
    }

    if (noticedBy.edge) {
      this.#edge.after(this.page.latencyMs(), () => this.brokeAtEdge())
    }
  }

  end(): void {
    this.page.connections.delete(this)
    this.page.edge.connections.delete(this)
  }
}

export function fakeFetch(
  target: URL | FakeRequest,
  { signal, ...options }: RequestOptions & { readonly signal?: AbortSignal } = {},
): Promise<FakeResponse> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted()
    const connection = new Connection(() => reject(new TypeError('fetch failed')))
    const abort = () => {
      connection.break({ page: false, edge: false })
      reject(signal?.reason)
    }
    signal?.addEventListener('abort', abort)

    const request = target instanceof FakeRequest ? target : new FakeRequest(target, options)
    if (request.body !== null) {
      request.headers.set('Content-Length', `${request.bodyBytes}`)
    }

    connection.toEdge(async () => {
      const { page } = connection
      const response = await page.askEdge(request, signal)
      page.stage.log?.(
        page.name,
        `  ${request.method} ${new URL(request.url).pathname}: ${response.status}`,
      )
      connection.toPage(() => {
        connection.end()
        signal?.removeEventListener('abort', abort)
        resolve(response)
      }, response.bodyBytes)
    }, request.bodyBytes)
  })
}

export class FakeWebSocket {
  static readonly CONNECTING = CONNECTING
  static readonly OPEN = OPEN
  static readonly CLOSING = CLOSING
  static readonly CLOSED = CLOSED
  readyState = CONNECTING
  readonly bufferedAmount = 0
  onopen: (() => void) | undefined
  onmessage: ((event: { readonly data: string | ArrayBuffer }) => void) | undefined
  onclose: ((event: { readonly code: number; readonly reason: string }) => void) | undefined
  readonly #connection: Connection
  readonly #path: string
  #server: ServerSocket | undefined

  constructor(url: URL, subprotocols?: readonly string[]) {
    const connection = new Connection(() => this.#closed(ABNORMAL_CLOSE, ''))
    const { page } = connection
    this.#connection = connection
    this.#path = url.pathname.slice(0, 40)

    if (subprotocols === undefined) {
      // A socket without subprotocols is the client's probe for blocked WebSockets. It always
      // succeeds, since tunnels are not simulated.
      connection.break({ page: false, edge: false })
      page.after(0, () => this.onmessage?.({ data: '' }))
      return
    }

    this.#log('opens')
    const headers = { Upgrade: 'websocket', 'Sec-WebSocket-Protocol': subprotocols.join(', ') }
    let isBroken = false
    connection.brokeAtEdge = () => {
      isBroken = true
      this.#server?.broke()
    }
    connection.toEdge(async () => {
      const { webSocket } = await page.askEdge(
        new FakeRequest(url.href.replace('ws', 'http'), { headers }),
      )
      if (webSocket === undefined) {
        return connection.break({ page: true, edge: false })
      }

      this.#accepted(webSocket as ServerSocket)

      if (isBroken) {
        this.#server?.broke()
      }
    })
  }

  send(data: string | Uint8Array): void {
    if (this.readyState === CONNECTING) {
      throw new DOMException('Still in CONNECTING state', 'InvalidStateError')
    }

    if (this.readyState !== OPEN) {
      return
    }

    const message = typeof data === 'string' ? data : data.slice().buffer
    if (message === KEEP_ALIVE_PING) {
      return this.#connection.toEdge(() => this.#server?.pinged())
    }

    this.#connection.page.stage.count('messages to the edge')
    this.#connection.toEdge(() => this.#server?.received(message), sizeOf(message))
  }

  close(code = 1005, reason = ''): void {
    if (this.readyState >= CLOSING) {
      return
    }

    const connection = this.#connection
    const wasOpen = this.readyState === OPEN
    this.#log(`is closed by the page with ${code}`)
    this.readyState = CLOSING
    connection.page.connections.delete(connection)

    if (wasOpen) {
      return connection.toEdge(() => this.#server?.closedByClient(code, reason))
    }

    // The upgrade request may already be in flight. In that case the edge accepts it, and then
    // finds that the connection was reset.
    connection.toEdge(() => connection.break({ page: false, edge: true }))
    connection.page.after(0, () => this.#closed(ABNORMAL_CLOSE, ''))
  }

  #accepted(server: ServerSocket): void {
    const connection = this.#connection
    this.#server = server
    connection.toPage(() => {
      if (this.readyState !== CONNECTING) {
        return
      }

      this.readyState = OPEN
      this.#log('is open')
      this.onopen?.()
    })

    server.attach({
      message: (data) =>
        connection.toPage(
          () => this.readyState === OPEN && this.onmessage?.({ data }),
          sizeOf(data),
        ),
      close: (code, reason) =>
        connection.toPage(() => {
          if (this.readyState === OPEN) {
            connection.toEdge(() => server.closedByClient(code, reason))
          }

          connection.end()
          this.#closed(code, reason)
        }),
    })
  }

  #closed(code: number, reason: string): void {
    if (this.readyState === CLOSED) {
      return
    }

    if (this.readyState !== CLOSING) {
      this.#log(`closed with ${code} ${reason.slice(0, 30)}`)
    }

    this.readyState = CLOSED
    this.onclose?.({ code, reason })
  }

  #log(what: string): void {
    const { page } = this.#connection
    page.stage.log?.(page.name, `  socket ${this.#path} ${what}`)
  }
}
