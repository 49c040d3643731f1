// Passes one plain HTTP request from a client of `waypost serve` to workerd, and streams the
// response back. Each request has its own connection to workerd, which ends with the client's
// response.
//
// A function that reads a body makes workerd buffer all of it. We cannot see when that memory is
// freed, so a body stays charged to the pool (memory-pool.ts) until its response has ended.

import type { ClientRequest, IncomingMessage, ServerResponse } from 'node:http'
import { dropOnThrow, type FrontContext } from './front-context.ts'
import type { AddressGroup } from './http-connections.ts'
import type { Holder } from './memory-pool.ts'
import {
  createWorkerdRequest,
  endToEndHeaders,
  hasBody,
  streamBodyToClient,
} from './workerd-requests.ts'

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
