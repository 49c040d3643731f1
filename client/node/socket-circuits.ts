// Runs links to other Node peers over the TCP sockets on which they have introduced themselves
// (introductions.ts). Such a socket takes the place of a room at the edge, and relays the link's
// frames. The core calls a relay that a feature provides a *circuit*.
//
// Anyone can claim an endpoint's id. So every socket with that claim becomes a circuit, until one
// is *proven* by a frame that only the endpoint can have made. The link then answers on that one,
// and further sockets are refused. An impostor can therefore neither keep the real peer out, nor
// take its place.

import type { Address } from '../../protocol/node/addresses.ts'
import type { Endpoint, FeatureHost } from '../core/index.ts'
import { type CircuitEnd, getLinks } from '../core/internals.ts'
import type { FrameSocket } from './frame-socket.ts'

/** What circuits need from the client's connector (connector.ts). */
export interface CircuitConnector {
  readonly host: FeatureHost
  /** Records where we have reached an endpoint, so that a direct path can dial that address too. */
  rememberAddress(endpoint: Endpoint, address: Address): void
  forgetAddress(endpoint: Endpoint): void
}

interface SocketCircuit {
  readonly endpoint: Endpoint
  readonly end: CircuitEnd
}

export class SocketCircuits {
  readonly #connector: CircuitConnector
  readonly #circuits = new Map<FrameSocket, SocketCircuit>()

  constructor(connector: CircuitConnector) {
    this.#connector = connector
  }

  /** Returns the endpoint that has proved to be at the other end of the socket, if any. */
  findProvenEndpoint(socket: FrameSocket): Endpoint | undefined {
    const circuit = this.#circuits.get(socket)
    return circuit?.end.isProven ? circuit.endpoint : undefined
  }

  /**
   * Takes over the socket and its handlers, and either runs the link over it or closes it.
   * `dialled` is its address, if it is we who have dialled.
   */
  attach(socket: FrameSocket, endpoint: Endpoint, dialled?: Address): void {
    const links = getLinks(this.#connector.host)
    const rivals = this.#circuitsTo(endpoint)

    const end = links.openCircuit(endpoint, (frame) => socket.send('control', frame), {
      isCutOff: rivals.length > 0 && !rivals.some((rival) => rival.end.isProven),
      source: socket.tcp.remoteAddress ?? '',
    })

    // The endpoint is blocked, or can already be reached.
    if (end === undefined) {
      return socket.close()
    }

    this.#circuits.set(socket, { endpoint, end })
    if (dialled !== undefined) {
      this.#connector.rememberAddress(endpoint, dialled)
    }

    socket.raiseFrameSizeLimit()
    socket.onFrame = (kind, frame) => (kind === 'control' ? end.receive(frame) : socket.close())
    socket.onClose = () => {
      this.#circuits.delete(socket)
      end.close()

      if (this.#circuitsTo(endpoint).length === 0) {
        this.#connector.forgetAddress(endpoint)

        if (!links.find(endpoint)?.isReachable) {
          links.close(endpoint)
        }
      }
    }
  }

  #circuitsTo({ id, connectionId }: Endpoint): SocketCircuit[] {
    return [...this.#circuits.values()].filter(
      ({ endpoint }) => endpoint.id === id && endpoint.connectionId === connectionId,
    )
  }
}
