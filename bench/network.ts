// Delays TCP connections on the loopback interface with proxies. Chromium's own throttling cannot
// replace them, because it does not delay the messages on a WebSocket.

import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

export interface Conditions {
  readonly roundTripMs: number
  readonly downBytesPerSecond?: number
  readonly upBytesPerSecond?: number
  /** The share of packets that are lost in each direction. Only the NAT emulator can lose any. */
  readonly lossPercent?: number
  /** True if the peers use the loopback interface, and so have no NATs between them. */
  readonly isLoopback?: boolean
  /** True if the host is behind the guest's NAT, so that only the servers are distant. */
  readonly sharesNat?: boolean
}

/**
 * One direction of the network link. All connections share its bandwidth, and their data waits in
 * one queue.
 */
class Direction {
  readonly #delayMs: number
  readonly #bytesPerMs: number
  #freeAtMs = 0

  constructor(delayMs: number, bytesPerSecond = Number.POSITIVE_INFINITY) {
    this.#delayMs = delayMs
    this.#bytesPerMs = bytesPerSecond / 1_000
  }

  /** Returns the time at which data that is sent now reaches the other end. */
  arrivalOf(bytes: number): number {
    this.#freeAtMs = Math.max(this.#freeAtMs, performance.now()) + bytes / this.#bytesPerMs
    return this.#freeAtMs + this.#delayMs
  }
}

export class Network implements Disposable {
  readonly #roundTripMs: number
  readonly #up: Direction
  readonly #down: Direction
  readonly #resources = new DisposableStack()

  constructor({ roundTripMs, upBytesPerSecond, downBytesPerSecond }: Conditions) {
    this.#roundTripMs = roundTripMs
    this.#up = new Direction(roundTripMs / 2, upBytesPerSecond)
    this.#down = new Direction(roundTripMs / 2, downBytesPerSecond)
  }

  /**
   * Returns a port that reaches `port` through this network. A new connection costs a round trip
   * for the TCP handshake.
   */
  async route(port: number): Promise<number> {
    if (this.#roundTripMs === 0) {
      return port
    }

    const server = createServer((near) => {
      const far = connect(port, '127.0.0.1')
      const handshakeMs = this.#roundTripMs
      this.#forward(near, far, this.#up, performance.now() + handshakeMs + this.#roundTripMs / 2)
      this.#forward(far, near, this.#down, 0)
    })

    this.#resources.defer(() => void server.close())
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return (server.address() as AddressInfo).port
  }

  [Symbol.dispose](): void {
    this.#resources.dispose()
  }

  #forward(from: Socket, to: Socket, direction: Direction, earliestAtMs: number): void {
    this.#resources.defer(() => void from.destroy())
    from.setNoDelay(true)

    // Timers with different delays can fire out of order, so each one runs the oldest pending
    // action.
    const pending: (() => void)[] = []
    const later = (bytes: number, action: () => void) => {
      pending.push(action)
      const atMs = Math.max(direction.arrivalOf(bytes), earliestAtMs)
      setTimeout(() => pending.shift()?.(), Math.max(0, atMs - performance.now()))
    }

    from.on('data', (data) => later(data.length, () => to.write(data)))
    from.on('end', () => later(0, () => to.end()))
    from.on('error', () => to.destroy())
  }
}
