// A *circuit* connects two peers while the edge is unreachable. A third peer, the *forwarder*, has
// direct links to both, and passes on their encrypted packets. This file receives all frames that
// concern circuits, and passes each to the part that handles it.
//
// The forwarder is never trusted: a circuit opens only for a request that the other end has signed,
// and WebRTC signals travel inside the encrypted link. Peers are identified by their endpoint keys,
// which combine a peer id and a connection id.

import { ForwarderTable } from '../../protocol/connections/forwarder-table.ts'
import {
  type CircuitFrame,
  type RelayFrame,
  toEndpointKey,
} from '../../protocol/connections/frames.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { type Endpoint, type FeatureHost, nowMs } from '../core/index.ts'
import { CircuitEnds, isDirect } from './circuit-ends.ts'
import { Forwarder } from './forwarder.ts'
import { IncomingRequests } from './incoming-requests.ts'
import { IntroducedCircuits } from './introduced-circuits.ts'
import { RoomCircuits } from './room-circuits.ts'
import type { Traffic } from './traffic.ts'

export class Circuits {
  /** The circuits between members of a room. Their requests are of the kind `roomRequest`. */
  readonly inRooms: RoomCircuits
  /** The circuits to peers that a neighbour has introduced, with the kind `overlayRequest`. */
  readonly introduced: IntroducedCircuits
  readonly #host: FeatureHost
  /** Returns true if a feature has asked the connection pool to keep this link open. */
  readonly #isHeld: (peer: string) => boolean
  /** Records the offers and requests of room members, and chooses the forwarders in rooms. */
  readonly #table: ForwarderTable
  /** Our ends of the open circuits of both kinds. There is at most one for each peer. */
  readonly #ends: CircuitEnds
  /** Forwards for other peers, when we are the middle of their circuit. */
  readonly #ownForwarder: Forwarder
  readonly #requests: IncomingRequests

  constructor(
    host: FeatureHost,
    settings: ConnectionSettings,
    traffic: Traffic,
    isHeld: (peer: string) => boolean,
  ) {
    const isNeighbour = (peer: string) => this.#isNeighbour(peer)
    const table = new ForwarderTable(toEndpointKey(host.self), settings)
    const ends = new CircuitEnds(host, traffic)
    const ownForwarder = new Forwarder(host, settings, traffic, isNeighbour)

    this.#host = host
    this.#isHeld = isHeld
    this.#table = table
    this.#ends = ends
    this.#ownForwarder = ownForwarder
    this.introduced = new IntroducedCircuits(host, ends)
    this.inRooms = new RoomCircuits({ host, settings, ends, table, ownForwarder })
    this.#requests = new IncomingRequests(host, table, this.introduced, isNeighbour)
  }

  get size(): number {
    return this.#ends.byPeer.size
  }

  has(peer: string): boolean {
    return this.#ends.byPeer.has(peer)
  }

  receive(from: Endpoint, frame: RelayFrame): void {
    const sender = toEndpointKey(from)
    switch (frame.kind) {
      case 'relayOffer':
        return this.#table.recordOffer(sender, frame, nowMs())
      case 'forward':
        return this.#ownForwarder.forward(sender, frame)
      case 'forwarded':
        return this.#receiveThrough(sender, frame)
    }
  }

  /** Handles a frame that a forwarder has passed to us from the other end of a circuit. */
  #receiveThrough(forwarder: string, frame: CircuitFrame): void {
    const { content, peer } = frame

    // Packets may follow a request at once. They wait until it has been verified and accepted.
    const verification = this.#requests.findVerification(forwarder, peer)
    if (verification !== undefined) {
      void verification.then(() => this.#receiveThrough(forwarder, frame))
    } else if (content === 'roomRequest' || content === 'overlayRequest') {
      this.#requests.receive(content, forwarder, frame)
    } else {
      this.#deliver(forwarder, frame)
    }
  }

  /** Hands an encrypted packet (`record`) or the notice `closed` to our end of its circuit. */
  #deliver(forwarder: string, { content, peer, bytes }: CircuitFrame): void {
    const isPacket = content === 'record'
    const circuit = this.#ends.byPeer.get(peer)

    // We have no circuit to the peer, or ours leads through another forwarder. We answer a packet
    // with `closed`, because the other end of an introduced circuit would not notice by itself.
    if (circuit?.route.forwarder !== forwarder) {
      if (isPacket && this.#isNeighbour(forwarder)) {
        this.#ends.sendThrough(forwarder, peer, 'closed', NO_BYTES)
      }

      return this.#host.report.dropped('stale')
    }

    if (isPacket) {
      circuit.end.receive(bytes)
    } else {
      // This leaves a room's circuit open. Its ends test it regularly, and notice if it has failed.
      this.introduced.close(peer)
    }
  }

  /**
   * Returns true if we hold a link to the peer and that link is direct. Both hops of a circuit must
   * be direct, because a circuit may pass through only one forwarder.
   */
  #isNeighbour(peer: string): boolean {
    return this.#isHeld(peer) && isDirect(this.#host, peer)
  }
}
