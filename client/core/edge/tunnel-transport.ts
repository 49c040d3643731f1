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
import type { EdgeAddress } from './edge-address.ts'
import { Tunnel } from './tunnel.ts'
import { TunnelSocket } from './tunnel-socket.ts'

export interface WebSocketWatch {
  /** Resolves to true if a WebSocket gets through. It never rejects. */
  probe(): Promise<boolean>
  /** Called once, just before the tunnelled sockets are closed so that their owners reconnect. */
  onRestored(): void
}

export class TunnelTransport {
  readonly #edge: EdgeAddress
  readonly #webSocketWatch: WebSocketWatch
  readonly #tunnels = new Set<Tunnel>()
  /** The only tunnel to which new sockets are added. */
  #newest: Tunnel | undefined
  readonly #machine = new ProbeMachine()
  readonly #runner = new MachineRunner<ProbeInput, ProbeEffect>(this.#machine, (effect) =>
    this.#perform(effect),
  )

  constructor(edge: EdgeAddress, webSocketWatch: WebSocketWatch) {
    this.#edge = edge
    this.#webSocketWatch = webSocketWatch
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
    if (this.#machine.isRestored || !socket.isWanted) {
      return socket.close(CLOSE_RECONNECTING)
    }

    if (!tunnel?.acceptsSockets) {
      tunnel = this.#startTunnel()
    }

    tunnel.add(socket, url, subprotocols)
  }

  #startTunnel(): Tunnel {
    // Free an HTTP connection. The owners of the closed sockets reconnect through the new tunnel.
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
    if (effect.kind === 'probe') {
      void this.#webSocketWatch
        .probe()
        .then((gotThrough) => this.#runner.dispatch({ kind: 'probed', gotThrough }))
      return
    }

    this.#webSocketWatch.onRestored()
    for (const tunnel of this.#tunnels) {
      tunnel.close(CLOSE_RECONNECTING)
    }
  }
}
