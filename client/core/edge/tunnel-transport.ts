// Carries a client's sockets over HTTP for as long as its network blocks WebSockets. diagnosis.ts
// creates this transport when it detects that, and `EdgeSocket` then opens its sockets through it.
//
// A *tunnel* is one long streaming response (tunnel.ts). Sockets share a tunnel, because a browser
// has only six HTTP/1.1 connections to a host, and each tunnel occupies one. Meanwhile, we keep
// *probing*: we open a test WebSocket, and switch back once it gets through. See
// docs/decisions/0008-transports.md.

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
/**
 * If this many tunnels are open when we need another, we first close the one with the fewest
 * sockets, provided that it is less than half full.
 */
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
  /** The only tunnel to which new sockets are added. */
  #newest: Tunnel | undefined
  /** Whether WebSockets get through. `restored` is final. */
  #state: 'blocked' | 'probing' | 'restored' = 'blocked'
  #failedProbes = 0
  #nextProbeAtMs = 0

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
    // Wait until the newest tunnel has started. If the edge refuses its first socket, one of the
    // other waiting sockets starts a new tunnel, and we wait for that one too.
    let tunnel: Tunnel | undefined
    while (tunnel !== this.#newest) {
      tunnel = this.#newest
      await tunnel?.started
    }

    // While we waited, WebSockets may have begun to work, or the owner may have closed the socket.
    if (this.#state === 'restored' || !socket.isWanted) {
      return socket.close(CLOSE_RECONNECTING)
    }

    if (!tunnel?.acceptsSockets) {
      tunnel = this.#startTunnel()
    }

    tunnel.add(socket, url, subprotocols)
  }

  #startTunnel(): Tunnel {
    // Free an HTTP connection. The owners of the closed sockets reconnect through the new tunnel.
    if (this.#tunnels.size >= TUNNELS_MAX) {
      const [smallest] = [...this.#tunnels].sort((one, other) => one.size - other.size)
      if (smallest !== undefined && smallest.size < TUNNEL_SOCKETS_MAX / 2) {
        smallest.close(CLOSE_RECONNECTING)
      }
    }

    const tunnel: Tunnel = new Tunnel(this.#edge, {
      onData: () => {
        // The tunnel's heartbeats drive the probes, so they need no timer of their own.
        if (nowMs() >= this.#nextProbeAtMs) {
          void this.#probe()
        }
      },
      onEnd: () => this.#tunnels.delete(tunnel),
    })

    this.#tunnels.add(tunnel)
    this.#newest = tunnel

    // Probe at once. The previous tunnel may have broken because the device has moved to another
    // network, in which WebSockets work.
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
      this.#nextProbeAtMs = nowMs() + backoffMs(this.#failedProbes++, PROBE_BASE_MS, PROBE_MAX_MS)
      return
    }

    this.#state = 'restored'
    this.#webSockets.onRestored()

    for (const tunnel of this.#tunnels) {
      tunnel.close(CLOSE_RECONNECTING)
    }
  }
}
