// Brings the tour to the browser. This server streams the tour's state at /tour, and forwards
// everything else to the edge. The dashboard may connect only to its own origin, and the captions
// cannot come from the edge, because one step kills it.

import { once } from 'node:events'
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http'
import { connect } from 'node:net'
import { type Duplex, pipeline } from 'node:stream'
import type { TourState } from '../../dashboard/tour/state.ts'

const HOST = '127.0.0.1'
const UPDATE_EVERY_MS = 200

interface TourServerOptions {
  readonly port: number
  readonly edgePort: number
  state(): TourState
}

export async function startTourServer({ port, edgePort, state }: TourServerOptions) {
  const server = createServer((incoming, response) => {
    if (incoming.url === '/tour') {
      streamState(state, response)
    } else {
      forwardRequest(edgePort, incoming, response)
    }
  })

  server.on('upgrade', (incoming, socket) => forwardWebSocket(edgePort, incoming, socket))

  await once(server.listen(port, HOST), 'listening')

  return {
    /** The address of the dashboard with the tour's captions. */
    url: `http://localhost:${port}/?tour#network`,
    close: () => server.close().closeAllConnections(),
  }
}

/** Sends the whole state whenever it has changed, so a tab that opens late misses nothing. */
function streamState(state: () => TourState, response: ServerResponse): void {
  response.writeHead(200, { 'Content-Type': 'text/event-stream', 'Cache-Control': 'no-store' })

  let sent = ''
  const timer = setInterval(() => {
    const json = JSON.stringify(state())
    if (json !== sent) {
      sent = json
      response.write(`data: ${json}\n\n`)
    }
  }, UPDATE_EVERY_MS)

  response.on('close', () => clearInterval(timer))
}

/** While the edge is down, this drops the connection, so the browser sees the outage as it is. */
function forwardRequest(port: number, incoming: IncomingMessage, response: ServerResponse): void {
  const { method, url: path, headers } = incoming

  const outgoing = request({ host: HOST, port, method, path, headers, agent: false }, (answer) => {
    response.writeHead(answer.statusCode ?? 502, answer.headers)
    answer.on('error', () => response.destroy()).pipe(response)
  })

  outgoing.on('error', () => response.destroy())
  response.on('close', () => outgoing.destroy())
  incoming.pipe(outgoing)
}

function forwardWebSocket(port: number, { url, headers }: IncomingMessage, socket: Duplex): void {
  const edge = connect({ host: HOST, port, noDelay: true })
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`)
  edge.write(`GET ${url} HTTP/1.1\r\n${lines.join('')}\r\n`)

  pipeline(socket, edge, socket, () => socket.destroy())
}
