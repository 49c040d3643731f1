// Repeats a client's request to workerd, and streams workerd's response back. The server in front
// of workerd (front-server.ts) does this both for plain requests and for WebSocket upgrades.

import {
  type ClientRequest,
  type IncomingMessage,
  type OutgoingHttpHeaders,
  request,
} from 'node:http'
import { Socket } from 'node:net'
import { pipeline, type Writable } from 'node:stream'
import { type FrontContext, HEADER_BYTES_MAX, logUnlessDisconnect } from './front-context.ts'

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
export function createWorkerdRequest(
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
export function streamBodyToClient(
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
export function endToEndHeaders({ rawHeaders }: IncomingMessage): string[] {
  const nameAt = (index: number) => rawHeaders[index - (index % 2)] ?? ''
  return rawHeaders.filter((_, index) => !HOP_BY_HOP.test(nameAt(index)))
}
