// The server that `waypost serve` puts in front of workerd. It exists to bound the memory that
// unfinished WebSocket messages can take (unfinished-messages.ts), and passes everything else on.
//
// workerd sees only loopback connections, so this server also tells it who has connected.
// workers/self-hosted.ts decides whether that is the client or a trusted proxy.
//
// Strangers reach this code before any of the edge's limits. A client's connection therefore gets
// one connection to workerd at a time, and an exception costs only the connection that caused it.

import { once } from 'node:events'
import {
  type ClientRequest,
  createServer,
  type IncomingMessage,
  type OutgoingHttpHeaders,
  request,
  type ServerResponse,
} from 'node:http'
import { type AddressInfo, Socket } from 'node:net'
import { type Duplex, pipeline, type Writable } from 'node:stream'
import { CoalescingRequest } from './coalescing-request.ts'
import { CommandError } from './command-error.ts'
import { HttpConnections } from './http-connections.ts'
import { ThrottledLog } from './throttled-log.ts'
import { MessagePool } from './unfinished-messages.ts'

const SERVER_OPTIONS = {
  IncomingMessage: CoalescingRequest,
  headersTimeout: 15_000,
  // The edge has its own deadlines for bodies, and an application may accept long uploads.
  requestTimeout: 0,
  // This outlasts Caddy's two minutes, so that it never reuses a connection that we are closing.
  keepAliveTimeout: 125_000,
  // A join needs up to 16 KiB for its pass, its token and its first frame. The rest is for cookies.
  maxHeaderSize: 32 * 1_024,
  shouldUpgradeCallback: ({ headers }: IncomingMessage) =>
    headers.upgrade?.toLowerCase() === 'websocket',
}

const LIMITS = {
  connectionsMax: 65_536,
  /** Connections that are not WebSockets. The edge cannot limit these, as it does not see them. */
  httpConnectionsMax: 4_096,
  /** A request with this many headers is refused. */
  headersTooMany: 200,
  /** Unanswered requests on one connection. Browsers and proxies send only one at a time. */
  pipelinedMax: 8,
  /** How long a client may take to read its last bytes, or to finish a body that was refused. */
  lingerMs: 5_000,
  /** How long an answer may wait for the client to read more of it. */
  unreadMs: 60_000,
}

export type FrontServerLimits = Readonly<typeof LIMITS>

/** These headers describe one connection, and do not apply to the next. */
const HOP_BY_HOP = /^(connection|expect|keep-alive|proxy-.*|te|trailer|transfer-encoding)$/i
/** These errors only mean that the other side has left. */
const DISCONNECT_CODES = ['ECONNRESET', 'EPIPE', 'ERR_STREAM_PREMATURE_CLOSE']

/**
 * workerd closes the connection as soon as it has refused a large body. A failed write would
 * destroy the socket before we have read that refusal, so we leave it to the reading side to report
 * the end of the connection.
 */
class WorkerdSocket extends Socket {
  override _write(chunk: Buffer, encoding: BufferEncoding, done: () => void): void {
    super._write(chunk, encoding, () => done())
  }

  override _writev(chunks: { chunk: Buffer; encoding: BufferEncoding }[], done: () => void): void {
    super._writev?.(chunks, () => done())
  }
}

export class FrontServer {
  readonly #workerdPort: number
  readonly #server = createServer(SERVER_OPTIONS)
  readonly #limits: FrontServerLimits
  readonly #log = new ThrottledLog()
  readonly #pool = new MessagePool((reason) =>
    this.#log.warn(`dropped a WebSocket, because ${reason}`),
  )
  readonly #connections = new Set<Duplex>()
  readonly #httpConnections: HttpConnections

  constructor(workerdPort: number, proxies: string, limits: Partial<FrontServerLimits> = {}) {
    this.#workerdPort = workerdPort
    this.#limits = { ...LIMITS, ...limits }
    this.#httpConnections = new HttpConnections(proxies)

    this.#server.maxHeadersCount = this.#limits.headersTooMany
    this.#server.maxConnections = this.#limits.connectionsMax
    this.#server.on('drop', () => this.#log.warn('refused a connection, because too many are open'))
    this.#server.on('connection', (client) => this.#accept(client))
    this.#server.on('request', (incoming, response) => this.#enqueue(incoming, response))
    this.#server.on('checkExpectation', (incoming, response) => this.#enqueue(incoming, response))
    this.#server.on('upgrade', (incoming, client, head) =>
      this.#dropOnThrow(client, () => this.#upgrade(incoming, client, head)),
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

    client.on('error', (error) => this.#logUnlessDisconnect("a client's connection failed", error))
    client.on('close', () => {
      this.#connections.delete(client)
      this.#httpConnections.delete(client)
    })
    this.#connections.add(client)
    this.#httpConnections.add(client)

    // If we refused the new connection instead, idle ones could lock everybody out.
    if (this.#httpConnections.size > this.#limits.httpConnectionsMax) {
      const oldest = this.#httpConnections.oldestOfLargestGroup() ?? client
      this.#drop(oldest, 'closed an HTTP connection, because too many are open')
    }
  }

  #drop(client: Duplex, message: string, error?: unknown): void {
    this.#log.warn(message, error)
    this.#httpConnections.delete(client)
    client.destroy()
  }

  #logUnlessDisconnect(message: string, error: NodeJS.ErrnoException | null | undefined): void {
    if (error && !DISCONNECT_CODES.includes(error.code ?? '')) {
      this.#log.warn(message, error)
    }
  }

  /** Node parses some invalid requests and answers, but throws if we then try to send them on. */
  #dropOnThrow(client: Duplex, forward: () => void): void {
    try {
      forward()
    } catch (error) {
      this.#drop(client, 'could not pass on a request or its answer', error)
    }
  }

  // ---- HTTP requests

  /** Node emits pipelined requests all at once, but gives their responses the socket in turn. */
  #enqueue(incoming: IncomingMessage, response: ServerResponse): void {
    const client = incoming.socket
    const unanswered = this.#httpConnections.countUnanswered(client)
    if (unanswered === undefined) {
      return // The client has been dropped.
    }

    if (unanswered >= this.#limits.pipelinedMax) {
      this.#drop(client, 'dropped a client that pipelined too many requests')
      return
    }

    this.#httpConnections.beginRequest(incoming)
    response.on('finish', () => this.#onAnswered(incoming, client))

    const forward = () => this.#dropOnThrow(client, () => this.#forward(incoming, response))
    if (response.socket === null) {
      response.once('socket', forward)
    } else {
      forward()
    }
  }

  /** Runs once a request has been answered, which can happen before its whole body has arrived. */
  #onAnswered(incoming: IncomingMessage, client: Duplex): void {
    this.#httpConnections.endRequest(client)

    const dropIfUnfinished = () => {
      if (!incoming.complete && !client.destroyed) {
        this.#drop(client, 'dropped a client that did not finish the body of an answered request')
      }
    }

    if (!incoming.complete) {
      setTimeout(dropIfUnfinished, this.#limits.lingerMs).unref()
    }
  }

  /** `hopHeaders` are the headers that describe our own connection to workerd. */
  #createWorkerdRequest(incoming: IncomingMessage, hopHeaders: OutgoingHttpHeaders): ClientRequest {
    // Some versions of Node silently omit further headers, such as a proxy's X-Forwarded-For.
    // Without a limit, tiny headers would take many times their size in memory.
    if (incoming.rawHeaders.length / 2 >= this.#limits.headersTooMany) {
      throw new RangeError('the request has too many headers')
    }

    const headers = Object.entries(incoming.headers).filter(([name]) => !HOP_BY_HOP.test(name))
    const workerdRequest = request({
      host: '127.0.0.1',
      port: this.#workerdPort,
      // workerd may close a connection after it has refused a body, so we never reuse one.
      createConnection: () => new WorkerdSocket().connect(this.#workerdPort, '127.0.0.1'),
      maxHeaderSize: SERVER_OPTIONS.maxHeaderSize,
      method: incoming.method,
      path: incoming.url,
      headers: {
        ...Object.fromEntries(headers),
        ...hopHeaders,
        'cf-connecting-ip': incoming.socket.remoteAddress ?? '',
      },
    })

    workerdRequest.setNoDelay()
    return workerdRequest
  }

  /** Passes one HTTP request to workerd, and streams its answer back. */
  #forward(incoming: IncomingMessage, response: ServerResponse): void {
    const client = incoming.socket
    const isChunked = 'transfer-encoding' in incoming.headers
    const workerdRequest = this.#createWorkerdRequest(incoming, {
      connection: 'keep-alive',
      ...(isChunked && { 'transfer-encoding': 'chunked' }),
    })

    workerdRequest.on('response', (answer) =>
      this.#dropOnThrow(client, () => {
        response.writeHead(answer.statusCode ?? 502, endToEndHeaders(answer)).flushHeaders()
        this.#sendBody(answer, response, () => workerdRequest.destroy())
      }),
    )

    workerdRequest.on('error', (error) => {
      if (!response.headersSent && !client.destroyed) {
        this.#log.warn('workerd did not answer a request', error)
        response.writeHead(502).end()
      }
    })

    // If workerd has answered early, the rest of the body is discarded.
    workerdRequest.on('close', () => incoming.unpipe(workerdRequest).resume())
    workerdRequest.on('upgrade', (_, workerdSocket) => {
      workerdSocket.destroy()
      this.#drop(client, 'workerd upgraded a request that did not ask for it')
    })
    response.on('close', () => workerdRequest.destroy())

    // Either call writes the headers now, while an exception is still caught. The edge's deadline
    // for a body must also run if no byte of it arrives.
    if (hasBody(incoming)) {
      workerdRequest.flushHeaders()
      incoming.pipe(workerdRequest)
    } else {
      workerdRequest.end()
    }
  }

  /** Streams an answer's body, and drops a client that stops reading it for too long. */
  #sendBody(answer: IncomingMessage, destination: Writable, onEnd: () => void): void {
    const dropUnread = () => {
      this.#log.warn('dropped a client that did not read its answer')
      destination.destroy()
    }

    let unreadTimer: NodeJS.Timeout | undefined
    destination.on('drain', () => clearTimeout(unreadTimer))
    answer.on('pause', () => {
      clearTimeout(unreadTimer)
      if (destination.writableNeedDrain) {
        unreadTimer = setTimeout(dropUnread, this.#limits.unreadMs)
      }
    })

    pipeline(answer, destination, (error) => {
      clearTimeout(unreadTimer)
      this.#logUnlessDisconnect('an answer was cut short', error)
      onEnd()
    })
  }

  // ---- WebSockets

  /** Passes a WebSocket upgrade to workerd, which either accepts it or answers with a refusal. */
  #upgrade(incoming: IncomingMessage, client: Duplex, head: Buffer): void {
    // With a body, workerd and we would disagree about where the first frame begins.
    const isIdle = this.#httpConnections.countUnanswered(client) === 0
    if (hasBody(incoming) || !isIdle) {
      this.#drop(client, 'dropped a WebSocket upgrade that was pipelined or had a body')
      return
    }

    this.#httpConnections.beginRequest(incoming)
    const workerdRequest = this.#createWorkerdRequest(incoming, { connection: 'Upgrade' })
    const abandon = () => workerdRequest.destroy()
    client.on('close', abandon)
    client.on('end', () => client.end(() => client.destroy()))
    workerdRequest.on('error', (error) => {
      if (!client.destroyed) {
        this.#drop(client, 'workerd did not answer a request', error)
      }
    })

    // Nothing more is read from a refused client, which could otherwise forge a second request.
    workerdRequest.on('response', (answer) =>
      this.#dropOnThrow(client, () => {
        client.write(responseHead(answer, [...endToEndHeaders(answer), 'Connection', 'close']))
        this.#sendBody(answer, client, () => client.destroy())
      }),
    )

    workerdRequest.on('upgrade', (answer, workerdSocket, serverHead) =>
      this.#dropOnThrow(client, () => {
        client.off('close', abandon)
        client.write(Buffer.concat([responseHead(answer, answer.rawHeaders), serverHead]))
        client.unshift(head)
        this.#bridgeWebSocket(client, workerdSocket)
      }),
    )

    workerdRequest.end()
  }

  /** Joins the two sides of an open WebSocket. Only whole messages reach workerd. */
  #bridgeWebSocket(client: Duplex, workerdSocket: Duplex): void {
    this.#httpConnections.delete(client)
    this.#pool.forward(client, workerdSocket)

    // Without a reader, we would not notice when workerd closes its side.
    client.on('close', () => workerdSocket.unpipe(client).resume())

    workerdSocket.pipe(client)
    workerdSocket.on('error', (error) => {
      this.#logUnlessDisconnect("a WebSocket's connection to workerd failed", error)
      client.destroy()
    })
    workerdSocket.on('close', () =>
      setTimeout(() => client.destroy(), this.#limits.lingerMs).unref(),
    )
  }
}

function hasBody({ headers }: IncomingMessage): boolean {
  return Number(headers['content-length'] ?? 0) > 0 || 'transfer-encoding' in headers
}

/** Returns names and values in turn, like `rawHeaders`. */
function endToEndHeaders({ rawHeaders }: IncomingMessage): string[] {
  const nameAt = (index: number) => rawHeaders[index - (index % 2)] ?? ''
  return rawHeaders.filter((_, index) => !HOP_BY_HOP.test(nameAt(index)))
}

function responseHead(answer: IncomingMessage, rawHeaders: readonly string[]): Buffer {
  const status = `HTTP/1.1 ${answer.statusCode} ${answer.statusMessage}`
  const fields = rawHeaders.map((text, index) => (index % 2 === 0 ? `${text}: ` : `${text}\r\n`))
  return Buffer.from(`${status}\r\n${fields.join('')}\r\n`, 'latin1')
}
