// A proxy between test clients and their edge, which takes the role of Cloudflare's network. Each
// client has its own URL, in which the path starts with the client's number. That lets the gateway
// assign the client an IP address and a location, disconnect it, and count its pings.
// Cloudflare answers pings without waking the edge, so only we can see them.

import { once } from 'node:events'
import {
  createServer,
  type IncomingMessage,
  request,
  type Server,
  type ServerResponse,
} from 'node:http'
import { type AddressInfo, connect, type Socket } from 'node:net'
import { SOCKET_HEADER } from '../../protocol/core/testing/controls.ts'
import { createShortTextReader } from '../websocket-frames.ts'

/** The default for `request.cf`. */
const LOCATION = {
  colo: 'FRA',
  continent: 'EU',
  country: 'DE',
  latitude: '50.1',
  longitude: '8.7',
  asn: 64_496,
}

interface Client {
  /** Added to each request. They tell Miniflare the client's IP address and location. */
  readonly headers: Readonly<Record<string, string>>
  readonly sockets: Set<Socket>
  isOnline: boolean
}

interface GatewayOptions {
  readonly edgePort: number
  /** Gives each client an IP address of its own. Otherwise they all come from the loopback one. */
  readonly assignsAddresses: boolean
  onPing(socketId: string, text: string): void
}

export class Gateway {
  readonly #options: GatewayOptions
  readonly #server: Server
  /** Requests without a client number in their path belong to the first client. */
  readonly #clients: Client[] = []

  constructor(options: GatewayOptions) {
    this.#options = options
    this.#server = createServer((incoming, response) => this.#forward(incoming, response))
    this.#server.on('upgrade', (incoming, socket: Socket, head) =>
      this.#upgrade(incoming, socket, head),
    )
    this.#addClient()
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port
  }

  async listen(port: number): Promise<void> {
    await once(this.#server.listen(port, '127.0.0.1'), 'listening')
  }

  /** Adds a client, and returns its URL. */
  newUrl(address?: string, cf?: object): string {
    return `http://127.0.0.1:${this.port}/${this.#addClient(address, cf)}`
  }

  setOnline(url: string, isOnline: boolean): void {
    const { client } = this.#splitPath(new URL(url).pathname)
    client.isOnline = isOnline

    if (!isOnline) {
      for (const socket of client.sockets) {
        socket.destroy()
      }
    }
  }

  close(): void {
    this.#server.close()
    this.#server.closeAllConnections()

    for (const { sockets } of this.#clients) {
      for (const socket of sockets) {
        socket.destroy()
      }
    }
  }

  /** Returns the new client's number. `cf` replaces fields of its `request.cf`. */
  #addClient(chosenAddress?: string, cf?: object): number {
    const clientNumber = this.#clients.length
    const defaultAddress = this.#options.assignsAddresses ? testAddress(clientNumber) : undefined
    const address = chosenAddress ?? defaultAddress

    const headers: Record<string, string> = {}
    if (address) {
      headers['cf-connecting-ip'] = address
    }

    if (address || cf) {
      headers['mf-cf-blob'] = JSON.stringify({ ...LOCATION, ...cf })
    }

    this.#clients.push({ headers, sockets: new Set(), isOnline: true })
    return clientNumber
  }

  /** Splits a path such as `/3/v1/bootstrap` into the client and the path that the edge sees. */
  #splitPath(url: string): { readonly client: Client; readonly path: string } {
    const defaultClient = this.#clients[0] as Client

    const match = /^\/(\d+)\/?/.exec(url)
    if (match === null) {
      return { client: defaultClient, path: url }
    }

    const [prefix, clientNumber] = match
    const client = this.#clients[Number(clientNumber)] ?? defaultClient
    return { client, path: `/${url.slice(prefix.length)}` }
  }

  #forward(incoming: IncomingMessage, response: ServerResponse): void {
    const { client, path } = this.#splitPath(incoming.url ?? '/')
    if (!client.isOnline) {
      incoming.socket.destroy()
      return
    }

    const headers = { ...incoming.headers, ...client.headers }
    const options = {
      port: this.#options.edgePort,
      host: '127.0.0.1',
      path,
      method: incoming.method,
      headers,
    }

    const forwarded = request(options, (answer) => {
      response.writeHead(answer.statusCode ?? 502, answer.headers).flushHeaders()
      answer.on('error', () => response.destroy()).pipe(response)
    })
    forwarded.on('error', () => response.destroy())
    response.on('close', () => {
      if (!response.writableFinished) {
        forwarded.destroy()
      }
    })

    incoming.pipe(forwarded)
  }

  /** Repeats a WebSocket upgrade to the edge, and then copies the bytes in both directions. */
  #upgrade(incoming: IncomingMessage, clientSocket: Socket, head: Buffer): void {
    const { client, path } = this.#splitPath(incoming.url ?? '/')
    if (!client.isOnline) {
      clientSocket.destroy()
      return
    }

    // The edge declines compression, but Miniflare's router for assets would accept it. We could
    // then not recognize a browser's pings.
    const { 'sec-websocket-extensions': _, ...ownHeaders } = incoming.headers

    const edgeSocket = connect({ port: this.#options.edgePort, host: '127.0.0.1', noDelay: true })
    const headers = Object.entries({ ...ownHeaders, ...client.headers }).map(
      ([name, value]) => `${name}: ${value}\r\n`,
    )
    edgeSocket.write(`${incoming.method} ${path} HTTP/1.1\r\n${headers.join('')}\r\n`)
    edgeSocket.write(head)

    client.sockets.add(clientSocket)
    edgeSocket.once('data', (response: Buffer) => this.#countPings(clientSocket, response))

    const pipe = (from: Socket, to: Socket) => {
      from.pipe(to)
      from.on('error', () => to.destroy())
      from.on('close', () => {
        client.sockets.delete(clientSocket)
        to.destroySoon()
      })
    }
    pipe(clientSocket, edgeSocket)
    pipe(edgeSocket, clientSocket)
  }

  /** The edge names the socket in a header of its response to the upgrade. */
  #countPings(clientSocket: Socket, response: Buffer): void {
    const header = new RegExp(`${SOCKET_HEADER}: (\\w+)`, 'i')
    const [, socketId] = header.exec(response.toString('latin1')) ?? []
    if (socketId === undefined) {
      return
    }

    const read = createShortTextReader((text) => this.#options.onPing(socketId, text))
    clientSocket.on('data', read)
  }
}

/**
 * Returns an address in 198.18.0.0/15, which is reserved for tests. That range has 512 subnets of
 * size /24, and we use each of them before we put a second client into any.
 */
function testAddress(clientNumber: number): string {
  const subnet = clientNumber % 512
  const host = 1 + Math.floor(clientNumber / 512)

  return `198.${18 + Math.floor(subnet / 256)}.${subnet % 256}.${host}`
}
