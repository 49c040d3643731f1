// Passes the requests and WebSockets of the clients of `waypost serve` on to workerd, and streams
// its responses back. Each request has its own connection to workerd, which ends with the client's
// response.
//
// A function that reads a body makes workerd buffer all of it. We cannot see when that memory is
// freed, so a body stays charged to the memory pool until its response has ended.

import {
  type ClientRequest,
  type IncomingMessage,
  type OutgoingHttpHeaders,
  request,
  type ServerResponse,
} from 'node:http'
import { Socket } from 'node:net'
import { type Duplex, pipeline, type Writable } from 'node:stream'
import { MessageScanner } from '../websocket-frames.ts'
import {
  type AddressGroup,
  dropOnThrow,
  type FrontContext,
  HEADER_BYTES_MAX,
  type Holder,
  logUnlessDisconnect,
} from './front-context.ts'

/**
 * A larger body is refused. This is half of the pool, and more than the edge's largest request,
 * which is a page of a backup.
 */
const BODY_BYTES_MAX = 32 * 2 ** 20

interface Refusal {
  readonly status: number
  readonly reason: string
}

const TOO_LARGE: Refusal = { status: 413, reason: 'its body is larger than 32 MiB' }
const POOL_FULL: Refusal = { status: 503, reason: 'uploads have filled their memory' }

/** Throws if Node refuses to send the request's headers. */
export function forwardRequest(
  context: FrontContext,
  clientRequest: IncomingMessage,
  clientResponse: ServerResponse,
  address: AddressGroup,
): void {
  if (Number(clientRequest.headers['content-length']) > BODY_BYTES_MAX) {
    refuse(context, clientResponse, TOO_LARGE)
    return
  }

  const client = clientRequest.socket
  const isChunked = 'transfer-encoding' in clientRequest.headers
  const workerdRequest = createWorkerdRequest(context, clientRequest, {
    connection: 'keep-alive',
    ...(isChunked && { 'transfer-encoding': 'chunked' }),
  })

  const closeWorkerdConnection = () => workerdRequest.destroy()
  clientResponse.on('close', closeWorkerdConnection)

  workerdRequest.on('response', (workerdResponse) =>
    dropOnThrow(context, client, () => {
      const status = workerdResponse.statusCode ?? 502
      clientResponse.writeHead(status, endToEndHeaders(workerdResponse)).flushHeaders()
      streamBodyToClient(context, workerdResponse, clientResponse, closeWorkerdConnection)
    }),
  )

  workerdRequest.on('error', (error) => {
    if (!clientResponse.headersSent && !client.destroyed) {
      context.log.warn('workerd did not answer a request', error)
      clientResponse.writeHead(502).end()
    }
  })

  // If workerd has responded early, the rest of the client's body is discarded.
  workerdRequest.on('close', () => clientRequest.unpipe(workerdRequest).resume())

  workerdRequest.on('upgrade', (_, workerdSocket) => {
    workerdSocket.destroy()
    context.drop(client, 'workerd upgraded a request that did not ask for it')
  })

  if (hasBody(clientRequest)) {
    // Sending the headers now makes invalid ones throw to our caller, and not later from the pipe.
    // It also starts the edge's deadline for the body, even if no byte of that ever arrives.
    workerdRequest.flushHeaders()
    forwardBody(context, clientResponse, workerdRequest, address)
  } else {
    workerdRequest.end()
  }
}

/** Streams the body of the request to workerd, for as long as there is memory for it. */
function forwardBody(
  context: FrontContext,
  clientResponse: ServerResponse,
  workerdRequest: ClientRequest,
  address: AddressGroup,
): void {
  const clientRequest = clientResponse.req
  const holder: Holder = { address, evict: () => cancel(POOL_FULL) }
  let bodyBytes = 0

  function charge(chunk: Buffer): void {
    bodyBytes += chunk.length

    if (bodyBytes > BODY_BYTES_MAX) {
      cancel(TOO_LARGE)
    } else {
      context.pool.charge(holder, chunk.length)
    }
  }

  function release(): void {
    clientRequest.off('data', charge)
    context.pool.release(holder)
  }

  // workerd discards a request whose connection has closed.
  function cancel(refusal: Refusal): void {
    release()
    workerdRequest.destroy()
    refuse(context, clientResponse, refusal)
  }

  clientResponse.on('close', release)
  clientRequest.on('data', charge).pipe(workerdRequest)
}

function refuse(
  context: FrontContext,
  response: ServerResponse,
  { status, reason }: Refusal,
): void {
  if (response.headersSent) {
    context.drop(response.req.socket, `dropped a request, because ${reason}`)
    return
  }

  context.log.warn(`refused a request, because ${reason}`)
  response.writeHead(status, { 'Content-Type': 'text/plain' })
  response.end(`The server refused this request, because ${reason}.`)
}

// ---- WebSocket upgrades -------------------------------------------------------------------------

// workerd either refuses an upgrade with an ordinary response, or accepts it, and we then join the
// two connections.

interface Upgrade {
  readonly clientRequest: IncomingMessage
  readonly client: Duplex
  /** The bytes that the client has sent after its request, and that Node has already read. */
  readonly clientHead: Buffer
  readonly address: AddressGroup
  onAccepted(): void
}

/** Throws if Node refuses to send the request's headers. */
export function forwardUpgrade(context: FrontContext, upgrade: Upgrade): void {
  const { clientRequest, client, clientHead, address, onAccepted } = upgrade
  const workerdRequest = createWorkerdRequest(context, clientRequest, { connection: 'Upgrade' })

  // Node leaves such a socket half open when the client ends its side. We never want that, before
  // or after the upgrade, so we flush what we have written and then close it.
  const closeAfterFlush = () => client.end(() => client.destroy())
  client.on('end', closeAfterFlush)

  const cancelUpgrade = () => workerdRequest.destroy()
  client.on('close', cancelUpgrade)

  workerdRequest.on('error', (error) => {
    if (!client.destroyed) {
      context.drop(client, 'workerd did not answer a request', error)
    }
  })

  // Nothing more is read from a refused client, which could otherwise forge a second request.
  workerdRequest.on('response', (refusal) =>
    dropOnThrow(context, client, () => {
      client.write(encodeHead(refusal, [...endToEndHeaders(refusal), 'Connection', 'close']))
      streamBodyToClient(context, refusal, client, () => client.destroy())
    }),
  )

  workerdRequest.on('upgrade', (acceptance, workerdSocket, workerdHead) =>
    dropOnThrow(context, client, () => {
      client.off('close', cancelUpgrade)
      client.write(Buffer.concat([encodeHead(acceptance, acceptance.rawHeaders), workerdHead]))
      client.unshift(clientHead)
      onAccepted()

      // This also closes workerd's side when the client leaves.
      forwardWholeMessages(context, client, workerdSocket, address)
      pipeToClient(context, workerdSocket, client)
    }),
  )

  workerdRequest.end()
}

/** Passes on what workerd sends, and closes the client's side when workerd has closed its own. */
function pipeToClient(context: FrontContext, workerdSocket: Duplex, client: Duplex): void {
  // Without a reader, we would not notice when workerd closes its side.
  client.on('close', () => workerdSocket.unpipe(client).resume())

  workerdSocket.pipe(client)
  workerdSocket.on('error', (error) => {
    logUnlessDisconnect(context, "a WebSocket's connection to workerd failed", error)
    client.destroy()
  })

  // The client gets some time to read the last bytes.
  workerdSocket.on('close', () =>
    setTimeout(() => client.destroy(), context.limits.lingerMs).unref(),
  )
}

/** Returns a response's status line and headers. `rawHeaders` has names and values in turn. */
function encodeHead(response: IncomingMessage, rawHeaders: readonly string[]): Buffer {
  const status = `HTTP/1.1 ${response.statusCode} ${response.statusMessage}`
  const fields = rawHeaders.map((text, index) => (index % 2 === 0 ? `${text}: ` : `${text}\r\n`))
  return Buffer.from(`${status}\r\n${fields.join('')}\r\n`, 'latin1')
}

// ---- WebSocket messages -------------------------------------------------------------------------

// workerd buffers up to 32 MiB of an unfinished message for every socket, and has no setting
// against that. So we let it see only whole messages, and charge the unfinished ones to the pool.

/** Enough for the largest message in fragments of 2 KiB. */
const FRAMES_MAX = 16_384

/** Forwards the whole messages that a client sends to the server. */
export function forwardWholeMessages(
  { pool, drop }: Pick<FrontContext, 'pool' | 'drop'>,
  client: Duplex,
  server: Duplex,
  address: AddressGroup,
): void {
  const scanner = new MessageScanner()
  let unfinished: Buffer[] = []

  const holder: Holder = {
    address,
    evict: () => drop(client, 'dropped a WebSocket, because uploads have filled their memory'),
  }

  const charge = (bytes: number) => {
    if (!client.destroyed) {
      pool.charge(holder, bytes)
    }
  }

  const holdBack = (bytes: Buffer) => {
    unfinished.push(bytes)

    // A slice keeps its whole underlying buffer alive, so that is what it costs.
    charge(bytes.buffer.byteLength)
  }

  client.on('data', (chunk: Buffer) => {
    // The chunk's bytes up to the end of the last message that ends in it, or 0 if none does.
    const completeBytes = scanner.scan(chunk)
    if (scanner.frames > FRAMES_MAX) {
      drop(client, 'dropped a WebSocket, because its message has too many frames')
      return
    }

    if (completeBytes === 0) {
      holdBack(chunk)
      return
    }

    // The messages stay charged until the server has taken them, and the client waits for that.
    charge(chunk.length)
    client.pause()

    for (const part of unfinished) {
      server.write(part)
    }

    unfinished = []

    server.write(chunk.subarray(0, completeBytes), () => {
      pool.release(holder)

      if (completeBytes < chunk.length) {
        holdBack(chunk.subarray(completeBytes))
      }

      client.resume()
    })
  })

  client.on('close', () => {
    unfinished = []
    pool.release(holder)

    // Bytes that the server has not taken yet no longer count against the pool. Ending the socket
    // gracefully would keep them in memory, so we destroy it.
    if (server.writableLength > 0) {
      server.destroy()
    } else {
      server.end()
    }
  })
}

// ---- what requests and upgrades share -----------------------------------------------------------

/** These headers describe one connection, and do not apply to the next. */
const HOP_BY_HOP = /^(connection|expect|keep-alive|proxy-.*|te|trailer|transfer-encoding)$/i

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

/**
 * Opens the request to workerd, but sends nothing yet. `connectionHeaders` describe our own
 * connection to workerd, and replace those that described the client's.
 */
function createWorkerdRequest(
  { workerdPort, limits }: FrontContext,
  clientRequest: IncomingMessage,
  connectionHeaders: OutgoingHttpHeaders,
): ClientRequest {
  // Some versions of Node silently omit further headers, such as a proxy's X-Forwarded-For.
  const headerCount = clientRequest.rawHeaders.length / 2
  if (headerCount > limits.headersMax) {
    throw new RangeError('the request has too many headers')
  }

  const headers = Object.entries(clientRequest.headers).filter(([name]) => !HOP_BY_HOP.test(name))
  const workerdRequest = request({
    host: '127.0.0.1',
    port: workerdPort,
    // workerd may close a connection after it has refused a body, so we never reuse one.
    createConnection: () => new WorkerdSocket().connect(workerdPort, '127.0.0.1'),
    maxHeaderSize: HEADER_BYTES_MAX,
    method: clientRequest.method,
    path: clientRequest.url,
    headers: {
      ...Object.fromEntries(headers),
      ...connectionHeaders,
      // workerd sees only loopback connections, so we tell it who has connected to us.
      'cf-connecting-ip': clientRequest.socket.remoteAddress ?? '',
    },
  })

  workerdRequest.setNoDelay()
  return workerdRequest
}

/**
 * Streams the response's body, and drops a client that stops reading it for too long. `onEnd` is
 * called however that ends.
 */
function streamBodyToClient(
  context: FrontContext,
  workerdResponse: IncomingMessage,
  destination: Writable,
  onEnd: () => void,
): void {
  const dropUnread = () => {
    context.log.warn('dropped a client that did not read its answer')
    destination.destroy()
  }

  let unreadTimer: NodeJS.Timeout | undefined
  destination.on('drain', () => clearTimeout(unreadTimer))
  workerdResponse.on('pause', () => {
    clearTimeout(unreadTimer)
    if (destination.writableNeedDrain) {
      unreadTimer = setTimeout(dropUnread, context.limits.unreadMs)
    }
  })

  pipeline(workerdResponse, destination, (error) => {
    clearTimeout(unreadTimer)
    logUnlessDisconnect(context, 'an answer was cut short', error)
    onEnd()
  })
}

export function hasBody({ headers }: IncomingMessage): boolean {
  return Number(headers['content-length'] ?? 0) > 0 || 'transfer-encoding' in headers
}

/** Returns the headers to pass on, as names and values in turn, like `rawHeaders`. */
function endToEndHeaders({ rawHeaders }: IncomingMessage): string[] {
  const nameAt = (index: number) => rawHeaders[index - (index % 2)] ?? ''
  return rawHeaders.filter((_, index) => !HOP_BY_HOP.test(nameAt(index)))
}
