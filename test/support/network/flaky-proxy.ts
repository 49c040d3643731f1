// A TCP proxy in front of the edge that simulates a bad network. It can cut or refuse connections,
// slow them down, or go silent like a phone in a tunnel.

import { connect, createServer, type Server, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

export interface Slowness {
  /** Delay added to each chunk, in each direction. */
  readonly delayMs?: number
  /** Bandwidth limit per connection and direction. */
  readonly bytesPerSecond?: number
}

export class FlakyProxy {
  readonly #server: Server
  readonly #sockets = new Set<Socket>()
  /**
   * Callbacks that close the other end of each connection that was closed while the proxy was
   * silent.
   */
  readonly #pendingCloses: (() => void)[] = []
  /** Connections that will never forward anything again, not even a close. */
  readonly #lost = new WeakSet<Socket>()
  #isSilent = false
  #isRefusing = false
  #slowness: Slowness | undefined
  /** If true, the proxy forwards half of the next chunk and then cuts the connection. */
  #cutsNext = false

  private constructor(server: Server) {
    this.#server = server
  }

  static async before(port: number): Promise<FlakyProxy> {
    const server = createServer()
    const proxy = new FlakyProxy(server)
    server.on('connection', (near) => {
      if (proxy.#isRefusing) {
        near.resetAndDestroy()
      } else {
        const far = connect(port, '127.0.0.1')
        proxy.#forward(near, far)
        proxy.#forward(far, near)
      }
    })

    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
    return proxy
  }

  get url(): string {
    const address = this.#server.address()
    if (typeof address !== 'object' || address === null) {
      throw new Error('the proxy is closed')
    }

    return `http://127.0.0.1:${address.port}`
  }

  /**
   * Stops forwarding on all current and new connections, but keeps them open. `speak` later
   * delivers the buffered data and any pending close events, as TCP retransmission would.
   */
  goSilent(): void {
    this.#isSilent = true
    for (const socket of this.#sockets) {
      socket.pause()
    }
  }

  speak(): void {
    this.#isSilent = false

    for (const socket of this.#sockets) {
      socket.resume()
    }

    for (const close of this.#pendingCloses.splice(0)) {
      close()
    }
  }

  /** Breaks all existing connections. New connections are still accepted. */
  cut(): void {
    for (const socket of this.#sockets) {
      socket.destroy()
    }
  }

  /** Breaks all connections, and resets new ones until `recover`. */
  refuse(): void {
    this.#isRefusing = true
    this.cut()
  }

  /** Delays all data until `recover`. */
  slowDown(slowness: Slowness): void {
    this.#slowness = slowness
  }

  /**
   * Drops the open connections without notifying either end, as when a phone changes networks. New
   * connections still work.
   */
  loseConnections(): void {
    for (const socket of this.#sockets) {
      this.#lost.add(socket)
    }

    this.#pendingCloses.length = 0
  }

  /** Restores normal operation after `goSilent`, `refuse` or `slowDown`. */
  recover(): void {
    this.#isRefusing = false
    this.#slowness = undefined
    this.speak()
  }

  /**
   * Like `cut`, but breaks the connections after forwarding only the first half of the next chunk.
   */
  cutMidway(): void {
    this.#cutsNext = true
  }

  async close(): Promise<void> {
    this.#isSilent = false
    this.cut()
    await new Promise((resolve) => this.#server.close(resolve))
  }

  /** Forwards one direction of a connection. */
  #forward(from: Socket, to: Socket): void {
    this.#sockets.add(from)

    if (this.#isSilent) {
      from.pause()
    }

    // More data can arrive while the first half of the cut chunk is being written. Drop that
    // data, because a TCP stream can end early but never has gaps.
    let isBroken = false
    const enqueue = this.#createDelayQueue()
    from.on('data', (chunk: Buffer) => {
      if (isBroken || this.#lost.has(from)) {
        return
      }

      isBroken = this.#cutsNext && chunk.length >= 2

      if (!isBroken) {
        return enqueue(chunk.length, () => to.write(chunk))
      }

      this.#cutsNext = false
      to.write(chunk.subarray(0, chunk.length >> 1), () => this.cut())
    })

    from.on('error', () => {})
    from.on('close', () => {
      this.#sockets.delete(from)

      if (this.#lost.has(from)) {
        return
      }

      // A silent network does not forward the close either.
      if (this.#isSilent) {
        this.#pendingCloses.push(() => to.destroy())
      } else {
        enqueue(0, () => to.destroy())
      }
    })
  }

  /**
   * Returns a function that runs actions in order, each when its bytes would have crossed the
   * network.
   */
  #createDelayQueue(): (bytes: number, action: () => void) => void {
    let waiting = 0
    let previous = Promise.resolve()
    let busyUntilMs = 0

    return (bytes, action) => {
      if (this.#slowness === undefined && waiting === 0) {
        return action()
      }

      const { delayMs = 0, bytesPerSecond = Number.POSITIVE_INFINITY } = this.#slowness ?? {}
      busyUntilMs = Math.max(busyUntilMs, performance.now()) + (bytes / bytesPerSecond) * 1_000

      const dueMs = busyUntilMs + delayMs
      waiting++
      previous = previous.then(async () => {
        if (this.#slowness !== undefined) {
          await sleep(Math.max(0, dueMs - performance.now()))
        }

        waiting--
        action()
      })
    }
  }
}
