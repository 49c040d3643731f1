// Passes one plain HTTP request from a client of `waypost serve` to workerd, and streams the
// response back. Each request has its own connection to workerd, which ends with the client's
// response.

import type { IncomingMessage, ServerResponse } from 'node:http'
import { dropOnThrow, type FrontContext } from './front-context.ts'
import {
  createWorkerdRequest,
  endToEndHeaders,
  hasBody,
  streamBodyToClient,
} from './workerd-requests.ts'

/** Throws if Node refuses to send the request's headers. */
export function forwardRequest(
  context: FrontContext,
  clientRequest: IncomingMessage,
  clientResponse: ServerResponse,
): void {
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
    clientRequest.pipe(workerdRequest)
  } else {
    workerdRequest.end()
  }
}
