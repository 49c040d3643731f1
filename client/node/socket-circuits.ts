// Runs links to other Node peers over the TCP sockets on which they have introduced themselves
// (introductions.ts). Such a socket takes the place of a room at the edge: it carries the link's
// encrypted traffic (`relay` frames), and the offers for a direct connection (`signal` frames).
// The core calls a route that a feature provides in this way a *circuit*.

import type { Address } from '../../protocol/node/addresses.ts'
import type { Endpoint, FeatureHost } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import type { FrameSocket } from './frame-socket.ts'

/** What circuits need from the client's connector (connector.ts). */
export interface CircuitConnector {
  readonly host: FeatureHost
  /** Records where we have reached an endpoint, so that a direct path can dial that address too. */
  rememberAddress(endpoint: Endpoint, address: Address): void
  forgetAddress(endpoint: Endpoint): void
}

type SocketOrigin =
  | { readonly kind: 'incoming' }
  | { readonly kind: 'outgoing'; readonly address: Address }

interface SocketCircuit {
  readonly socket: FrameSocket
  readonly origin: SocketOrigin
  /** Closes the socket and ends its link. */
  end(): void
}

export class SocketCircuits {
  readonly #connector: CircuitConnector
  /** Returns true once an endpoint has proved that it belongs to our group. */
  readonly #isVerified: (endpoint: Endpoint) => boolean
  /** By the connection id of the other end. */
  readonly #circuits = new Map<string, SocketCircuit>()

  constructor(connector: CircuitConnector, isVerified: (endpoint: Endpoint) => boolean) {
    this.#connector = connector
    this.#isVerified = isVerified
  }

  findSocket({ connectionId }: Endpoint): FrameSocket | undefined {
    return this.#circuits.get(connectionId)?.socket
  }

  /** Takes over the socket and its handlers, and either runs the link over it or closes it. */
  attach(socket: FrameSocket, endpoint: Endpoint, origin: SocketOrigin): void {
    const existing = this.#circuits.get(endpoint.connectionId)
    if (existing !== undefined && this.#shouldReplace(existing, endpoint, origin)) {
      existing.end()
    }

    this.#openCircuit(socket, endpoint, origin)
  }

  /**
   * If two peers dial each other at the same time, both keep the socket that was dialled by the
   * peer with the lower connection id.
   */
  #shouldReplace(existing: SocketCircuit, endpoint: Endpoint, origin: SocketOrigin): boolean {
    // Anyone can claim an id on a new socket, so that must not end the link to a verified peer.
    if (this.#isVerified(endpoint)) {
      return false
    }

    const isOurIdLower = this.#connector.host.self.connectionId < endpoint.connectionId
    const preferred = isOurIdLower ? 'outgoing' : 'incoming'
    return origin.kind === preferred && existing.origin.kind !== preferred
  }

  /** Connects the socket's frames to the link. When the socket closes, the link ends too. */
  #openCircuit(socket: FrameSocket, endpoint: Endpoint, origin: SocketOrigin): void {
    const { host } = this.#connector
    const { connectionId } = endpoint

    // Signaling messages reveal our addresses and can make us dial other hosts, so they are blocked
    // until the link's handshake has made the endpoint reachable.
    const mayPass = (kind: string) =>
      kind === 'relay' || getLinks(host).find(endpoint)?.isReachable === true

    const circuit = getLinks(host).openCircuit(endpoint, (kind, bytes) => {
      if (mayPass(kind)) {
        socket.send(kind, bytes)
      }
    })

    // The endpoint is blocked, or is already reachable, for example over a socket that we kept.
    if (circuit === undefined) {
      socket.close()
      return
    }

    const end = () => {
      // This socket has already ended, and another one may carry the link by now.
      if (this.#circuits.get(connectionId)?.socket !== socket) {
        return
      }

      this.#circuits.delete(connectionId)
      this.#connector.forgetAddress(endpoint)
      socket.close()
      circuit.close()
      getLinks(host).close(endpoint)
    }

    this.#circuits.set(connectionId, { socket, origin, end })
    if (origin.kind === 'outgoing') {
      this.#connector.rememberAddress(endpoint, origin.address)
    }

    socket.raiseFrameSizeLimit()
    socket.onClose = end
    socket.onFrame = (kind, bytes) => {
      if (kind !== 'relay' && kind !== 'signal') {
        end()
      } else if (mayPass(kind)) {
        circuit.receive(kind, bytes)
      }
    }
  }
}
