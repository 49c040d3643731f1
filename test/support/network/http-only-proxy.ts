// A proxy in front of the edge that passes HTTP and blocks WebSockets, as in some offices.

import { createServer, request, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Duplex } from 'node:stream'

export class HttpOnlyProxy {
  /**
   * `refuses` responds to each upgrade with 403, `ignores` never responds, and `allows` forwards
   * upgrades.
   */
  upgrades: 'refuses' | 'ignores' | 'allows' = 'refuses'
  readonly #server: Server
  readonly #sockets = new Set<Duplex>()

  private constructor(port: number) {
    this.#server = createServer(({ url: path, method, headers }, response) => {
      const forwarded = request({ host: '127.0.0.1', port, path, method, headers }, (answer) => {
        response.writeHead(answer.statusCode ?? 502, answer.headers)
        answer.on('error', () => response.destroy()).pipe(response)
      })
      response.req.pipe(forwarded).on('error', () => response.destroy())
      response.on('close', () => {
        if (!response.writableFinished) {
          forwarded.destroy()
        }
      })
    })

    this.#server.on('connection', (socket) => {
      this.#sockets.add(socket)
      socket.on('error', () => {})
      socket.on('close', () => this.#sockets.delete(socket))
    })

    this.#server.on('upgrade', ({ url: path, headers }, near: Duplex) => {
      if (this.upgrades === 'refuses') {
        near.end('HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n')
      }

      if (this.upgrades !== 'allows') {
        return
      }

      const forwarded = request({ host: '127.0.0.1', port, path, headers })
      forwarded.on('error', () => near.destroy())
      forwarded.end().on('upgrade', (answer, far, head) => {
        const lines = Object.entries(answer.headers).map(([name, value]) => `${name}: ${value}\r\n`)
        near.write(`HTTP/1.1 101 Switching Protocols\r\n${lines.join('')}\r\n`)
        near.write(head)

        far.on('error', () => near.destroy())
        far.pipe(near).pipe(far)
        near.on('close', () => far.destroy())
      })
    })
  }

  static async before(port: number): Promise<HttpOnlyProxy> {
    const proxy = new HttpOnlyProxy(port)
    await new Promise<void>((resolve) => proxy.#server.listen(0, '127.0.0.1', resolve))
    return proxy
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  /** Breaks all existing connections. New connections are still accepted. */
  cut(): void {
    for (const socket of this.#sockets) {
      socket.destroy()
    }
  }

  close(): void {
    this.#server.close()
    this.cut()
  }
}
