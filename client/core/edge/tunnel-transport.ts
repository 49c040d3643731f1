// Carries a client's sockets over HTTP for as long as its network blocks WebSockets.
//
// The sockets share a tunnel, because a browser has only six HTTP/1.1 connections to a host, and
// each tunnel occupies one. See docs/decisions/0008-transports.md.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { TUNNEL_SOCKETS_MAX } from '../../../protocol/core/edge/tunnel/events.ts'
import { CLOSE_RECONNECTING } from '../../../protocol/core/wire/frame-registry.ts'
import { nowMs } from '../base/clock.ts'
import type { EdgeAddress } from './edge-info.ts'
import { Tunnel } from './tunnel.ts'
import { TunnelSocket } from './tunnel-socket.ts'

/** The backoff between probes. It starts low, because the cause may be just a short fault. */
const PROBE_BASE_MS = 1_000
const PROBE_MAX_MS = 60_000
/** With more tunnels than this, the sockets of a mostly empty one move to the newest. */
const TUNNELS_MAX = 2

export interface WebSocketWatch {
  /** Resolves to true if a WebSocket gets through. It never rejects. */
  probe(): Promise<boolean>
  /** Called once, just before the tunnelled sockets are closed so that their owners reconnect. */
  onRestored(): void
}

export class TunnelTransport {
  readonly #edge: EdgeAddress
  readonly #webSockets: WebSocketWatch
  readonly #tunnels = new Set<Tunnel>()
  #newest: Tunnel | undefined
  #state: 'blocked' | 'probing' | 'restored' = 'blocked'
  #failedProbes = 0
  #probeAtMs = 0

  constructor(edge: EdgeAddress, webSockets: WebSocketWatch) {
    this.#edge = edge
    this.#webSockets = webSockets
  }

  open(url: URL, subprotocols: readonly string[]): TunnelSocket {
    const socket = new TunnelSocket()
    void this.#connect(socket, url, subprotocols)
    return socket
  }

  async #connect(socket: TunnelSocket, url: URL, subprotocols: readonly string[]): Promise<void> {
    // If the edge refuses a tunnel's first socket, one of the waiting sockets starts another.
    let tunnel: Tunnel | undefined
    while (tunnel !== this.#newest) {
      tunnel = this.#newest
      await tunnel?.started
    }

    if (this.#state === 'restored' || !socket.isWanted) {
      return socket.close(CLOSE_RECONNECTING)
    }

    if (!tunnel?.acceptsSockets) {
      tunnel = this.#startTunnel()
    }

    tunnel.add(socket, url, subprotocols)
  }

  #startTunnel(): Tunnel {
    if (this.#tunnels.size >= TUNNELS_MAX) {
      const [smallest] = [...this.#tunnels].sort((one, other) => one.size - other.size)
      if (smallest !== undefined && smallest.size < TUNNEL_SOCKETS_MAX / 2) {
        smallest.close(CLOSE_RECONNECTING)
      }
    }

    const tunnel: Tunnel = new Tunnel(this.#edge, {
      onData: () => {
        if (nowMs() >= this.#probeAtMs) {
          void this.#probe()
        }
      },
      onEnd: () => this.#tunnels.delete(tunnel),
    })

    this.#tunnels.add(tunnel)
    this.#newest = tunnel

    // The previous tunnel may have broken because the device has moved to another network.
    void this.#probe()
    return tunnel
  }

  async #probe(): Promise<void> {
    if (this.#state !== 'blocked') {
      return
    }

    this.#state = 'probing'

    const isRestored = await this.#webSockets.probe()
    if (!isRestored) {
      this.#state = 'blocked'
      this.#probeAtMs = nowMs() + backoffMs(this.#failedProbes++, PROBE_BASE_MS, PROBE_MAX_MS)
      return
    }

    this.#state = 'restored'
    this.#webSockets.onRestored()

    for (const tunnel of this.#tunnels) {
      tunnel.close(CLOSE_RECONNECTING)
    }
  }
}
