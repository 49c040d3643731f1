// Carries a client's sockets over HTTP for as long as its network blocks WebSockets. diagnosis.ts
// creates this transport when it detects that, and `EdgeSocket` then opens its sockets through it.
//
// A *tunnel* is one long streaming response that several sockets share (tunnel.ts). Meanwhile, we
// keep *probing*: we open a test WebSocket, and switch back once it gets through.

import {
  findTunnelToClose,
  type ProbeEffect,
  type ProbeInput,
  ProbeMachine,
} from '../../../protocol/core/edge/tunnel/fallback.ts'
import { CLOSE_RECONNECTING } from '../../../protocol/core/wire/frame-registry.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { RequestTarget } from './plain-request.ts'
import { Tunnel } from './tunnel.ts'
import { TunnelSocket } from './tunnel-socket.ts'

export interface WebSocketWatch {
  /** Resolves to true if a WebSocket gets through. It never rejects. */
  probe(): Promise<boolean>
  /** Called once, just before the tunnelled sockets are closed so that their owners reconnect. */
  onRestored(): void
}

export class TunnelTransport {
  readonly #edge: RequestTarget
  readonly #webSocketWatch: WebSocketWatch
  /** A tunnel accepts only so many sockets, and only for some minutes, so there may be several. */
  readonly #tunnels = new Set<Tunnel>()
  /** The only tunnel to which new sockets are added. */
  #newest: Tunnel | undefined
  /** Decides when to probe. It has no timer, and is driven by the tunnels' regular heartbeats. */
  readonly #machine = new ProbeMachine()
  readonly #runner = new MachineRunner<ProbeInput, ProbeEffect>(this.#machine, (effect) =>
    this.#perform(effect),
  )

  constructor(edge: RequestTarget, webSocketWatch: WebSocketWatch) {
    this.#edge = edge
    this.#webSocketWatch = webSocketWatch
  }

  open(url: URL, subprotocols: readonly string[]): TunnelSocket {
    const socket = new TunnelSocket()
    void this.#connect(socket, url, subprotocols)
    return socket
  }

  async #connect(socket: TunnelSocket, url: URL, subprotocols: readonly string[]): Promise<void> {
    // A tunnel takes further sockets only once its first one has settled. If that one fails,
    // another waiting socket starts a new tunnel before our turn comes, and we must wait for that
    // one too.
    let awaited: Tunnel | undefined
    while (this.#newest !== undefined && this.#newest !== awaited) {
      awaited = this.#newest
      await awaited.firstSocketSettled // It never rejects.
    }

    // While we waited, WebSockets may have begun to work, or the owner may have closed the socket.
    if (this.#machine.isRestored || !socket.isWanted) {
      return socket.close(CLOSE_RECONNECTING)
    }

    const tunnel = this.#newest?.acceptsSockets ? this.#newest : this.#startTunnel()
    tunnel.add(socket, url, subprotocols)
  }

  #startTunnel(): Tunnel {
    // Each tunnel occupies one of the six connections that a browser has to a host, so we may have
    // to close one. The owners of its sockets then reconnect through the new tunnel.
    findTunnelToClose([...this.#tunnels])?.close(CLOSE_RECONNECTING)

    const tunnel: Tunnel = new Tunnel(this.#edge, {
      onData: () => this.#runner.dispatch({ kind: 'tunnelData' }),
      onEnd: () => this.#tunnels.delete(tunnel),
    })

    this.#tunnels.add(tunnel)
    this.#newest = tunnel
    this.#runner.dispatch({ kind: 'tunnelStarted' })

    return tunnel
  }

  #perform(effect: ProbeEffect): void {
    switch (effect.kind) {
      case 'probe':
        void this.#probe()
        return
      case 'restore':
        return this.#switchBackToWebSockets()
    }
  }

  async #probe(): Promise<void> {
    const gotThrough = await this.#webSocketWatch.probe()
    this.#runner.dispatch({ kind: 'probed', gotThrough })
  }

  #switchBackToWebSockets(): void {
    this.#webSocketWatch.onRestored()
    for (const tunnel of this.#tunnels) {
      tunnel.close(CLOSE_RECONNECTING)
    }
  }
}
