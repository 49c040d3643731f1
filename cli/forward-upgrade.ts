// Passes a client's WebSocket upgrade to workerd, for `waypost serve`. workerd either refuses it
// with an ordinary response, or accepts it, and we then join the two connections.

import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { dropOnThrow, type FrontContext, logUnlessDisconnect } from './front-context.ts'
import type { AddressGroup } from './http-connections.ts'
import { forwardWholeMessages } from './unfinished-messages.ts'
import { createWorkerdRequest, endToEndHeaders, streamBodyToClient } from './workerd-requests.ts'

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
