// The server that `waypost serve` puts in front of workerd. It exists to bound the memory that
// unfinished WebSocket messages can take (unfinished-messages.ts), and passes everything else on.
//
// workerd sees only loopback connections, so this server also tells it who has connected.
// workers/self-hosted.ts decides whether that is the client or a trusted proxy.

import { once } from 'node:events'
import {
  type ClientRequest,
  createServer,
  type IncomingMessage,
  request,
  type ServerResponse,
} from 'node:http'
import { type AddressInfo, Socket } from 'node:net'
import { type Duplex, pipeline } from 'node:stream'
import { CommandError } from './command-error.ts'
import { MessagePool } from './unfinished-messages.ts'

const SERVER_OPTIONS = {
  headersTimeout: 15_000,
  // The edge has its own deadlines for bodies, and an application may accept long uploads.
  requestTimeout: 0,
  // This outlasts Caddy's two minutes, so that it never reuses a connection that we are closing.
  keepAliveTimeout: 125_000,
  // A join carries its pass, its token and its first frame in a header.
  maxHeaderSize: 128 * 1_024,
  shouldUpgradeCallback: ({ headers }: IncomingMessage) =>
    headers.upgrade?.toLowerCase() === 'websocket',
}

/** These headers describe one connection, and do not apply to the next. */
const HOP_BY_HOP = /^(connection|keep-alive|transfer-encoding)$/i
/** How long a client may take to read the last bytes after workerd has closed its socket. */
const LINGER_MS = 5_000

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
  readonly #pool = new MessagePool()
  readonly #connections = new Set<Socket>()

  constructor(workerdPort: number) {
    this.#workerdPort = workerdPort
    this.#server.on('request', (incoming, response) => this.#forward(incoming, response))
    this.#server.on('upgrade', (incoming, client, head) => this.#upgrade(incoming, client, head))
    this.#server.on('connection', (socket) => {
      this.#connections.add(socket)
      socket.on('close', () => this.#connections.delete(socket))
    })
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

  #requestFor(incoming: IncomingMessage): ClientRequest {
    const forwarded = request({
      host: '127.0.0.1',
      port: this.#workerdPort,
      // workerd may close a connection after it has refused a body, so we never reuse one.
      createConnection: () => new WorkerdSocket().connect(this.#workerdPort, '127.0.0.1'),
      maxHeaderSize: SERVER_OPTIONS.maxHeaderSize,
      method: incoming.method,
      path: incoming.url,
      headers: { ...incoming.headers, 'cf-connecting-ip': incoming.socket.remoteAddress ?? '' },
    })

    forwarded.setNoDelay()
    return forwarded
  }

  #forward(incoming: IncomingMessage, response: ServerResponse): void {
    let forwarded: ClientRequest
    try {
      forwarded = this.#requestFor(incoming)
    } catch {
      // Node's client is stricter about paths and headers than its server.
      response.writeHead(400).end()
      return
    }

    forwarded.on('response', (answer) => {
      response.writeHead(answer.statusCode ?? 502, endToEndHeaders(answer)).flushHeaders()
      pipeline(answer, response, () => forwarded.destroy())
    })
    forwarded.on('error', () => {
      if (!response.headersSent) {
        response.writeHead(502).end()
      }
    })
    // If workerd has answered early, the rest of the body is discarded.
    forwarded.on('close', () => incoming.unpipe(forwarded).resume())
    forwarded.on('upgrade', (_, server) => {
      server.destroy()
      response.destroy()
    })
    response.on('close', () => forwarded.destroy())

    incoming.pipe(forwarded)
    if (hasBody(incoming)) {
      // The edge's deadline for the body must run even if no byte of it arrives.
      forwarded.flushHeaders()
    }
  }

  #upgrade(incoming: IncomingMessage, client: Duplex, head: Buffer): void {
    client.on('error', () => client.destroy())

    // With a body, workerd and we would disagree about where the first frame begins.
    if (hasBody(incoming)) {
      client.destroy()
      return
    }

    let forwarded: ClientRequest
    try {
      forwarded = this.#requestFor(incoming)
    } catch {
      client.destroy()
      return
    }

    const abandon = () => forwarded.destroy()
    client.on('close', abandon)
    forwarded.on('error', () => client.destroy())

    // Nothing more is read from a refused client, which could otherwise forge a second request.
    forwarded.on('response', (answer) => {
      client.write(responseHead(answer, [...endToEndHeaders(answer), 'Connection', 'close']))
      pipeline(answer, client, () => client.destroy())
    })

    forwarded.on('upgrade', (answer, server, serverHead) => {
      client.off('close', abandon)
      client.write(Buffer.concat([responseHead(answer, answer.rawHeaders), serverHead]))
      client.unshift(head)
      this.#connect(client, server)
    })
    forwarded.end()
  }

  #connect(client: Duplex, server: Duplex): void {
    this.#pool.forward(client, server)
    client.on('end', () => client.end(() => client.destroy()))
    // Without a reader, we would not notice when workerd closes its side.
    client.on('close', () => server.unpipe(client).resume())

    server.pipe(client)
    server.on('error', () => client.destroy())
    server.on('close', () => setTimeout(() => client.destroy(), LINGER_MS).unref())
  }
}

function hasBody({ headers }: IncomingMessage): boolean {
  return Number(headers['content-length'] ?? 0) > 0 || 'transfer-encoding' in headers
}

/** Returns names and values in turn, like `rawHeaders`. */
function endToEndHeaders({ rawHeaders }: IncomingMessage): string[] {
  return rawHeaders.filter((_, at) => !HOP_BY_HOP.test(rawHeaders[at - (at % 2)] ?? ''))
}

function responseHead(answer: IncomingMessage, rawHeaders: readonly string[]): Buffer {
  const status = `HTTP/1.1 ${answer.statusCode} ${answer.statusMessage}`
  const fields = rawHeaders.map((text, at) => (at % 2 === 0 ? `${text}: ` : `${text}\r\n`))
  return Buffer.from(`${status}\r\n${fields.join('')}\r\n`, 'latin1')
}
