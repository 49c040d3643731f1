// Our ends of the open circuits. A *circuit* connects two peers through a third one, the
// *forwarder*, which passes on their encrypted packets without being trusted. room-circuits.ts and
// introduced-circuits.ts decide which circuits to open, and share this table, because a peer can
// have only one.
//
// Peers are identified by their endpoint keys, which combine a peer id and a connection id.

import type { CircuitRoute } from '../../protocol/connections/forwarder-table.ts'
import {
  type CircuitFrame,
  encodeFrame,
  type Frame,
  parseEndpointKey,
} from '../../protocol/connections/frames.ts'
import type { FeatureHost } from '../core/index.ts'
import { type CircuitEnd, getLinks } from '../core/internals.ts'
import { signRequest } from './circuit-requests.ts'
import type { Traffic } from './traffic.ts'
import { trySend } from './try-send.ts'

export interface OpenCircuit {
  /**
   * A `room` circuit joins two members of a room who have lost every other path to each other. An
   * `introduced` one lets two peers of an overlay meet while the edge is unreachable.
   */
  readonly kind: 'room' | 'introduced'
  /** The forwarder, and the number of the request that opened the circuit. */
  readonly route: CircuitRoute
  /** The path that the circuit adds to our link with the other peer. */
  readonly end: CircuitEnd
}

export class CircuitEnds {
  readonly #host: FeatureHost
  readonly #traffic: Traffic
  readonly #byPeer = new Map<string, OpenCircuit>()
  /** The requests that are being signed. Our packets must not overtake them. */
  readonly #signing = new WeakMap<CircuitRoute, Promise<void>>()

  constructor(host: FeatureHost, traffic: Traffic) {
    this.#host = host
    this.#traffic = traffic
  }

  /** The open circuits, keyed by the peer at the other end. */
  get byPeer(): ReadonlyMap<string, OpenCircuit> {
    return this.#byPeer
  }

  /**
   * Opens our end of a circuit by adding a path to the link with the peer. Returns undefined if the
   * peer is blocked, or if it was introduced and is already reachable.
   */
  open(peer: string, route: CircuitRoute, kind: OpenCircuit['kind']): OpenCircuit | undefined {
    const send = async (frame: Uint8Array) => {
      await this.#signing.get(route)
      this.sendThrough(route.forwarder, peer, 'record', frame)
    }

    const links = getLinks(this.#host)
    const endpoint = parseEndpointKey(peer)
    const end = links.openCircuit(endpoint, send, { isCutOff: kind === 'room' })
    if (end === undefined) {
      return undefined
    }

    const isLinkGone = links.find(endpoint) === undefined
    if (isLinkGone) {
      return undefined
    }

    const circuit = { kind, route, end }
    this.#byPeer.set(peer, circuit)
    return circuit
  }

  close(peer: string): void {
    const circuit = this.#byPeer.get(peer)
    this.#byPeer.delete(peer)
    circuit?.end.close()
  }

  /** Asks the peer to open its end too. The request is signed, so the forwarder cannot forge it. */
  sendRequest(peer: string, { kind, route }: OpenCircuit): void {
    // On the wire, an introduced circuit is named after the overlay that it serves.
    const requestKind = kind === 'room' ? 'roomRequest' : 'overlayRequest'
    const signing = signRequest(this.#host, requestKind, peer, route)
      .then((request) => this.sendThrough(route.forwarder, peer, requestKind, request))
      .catch(this.#host.report.failure('requesting a circuit'))

    this.#signing.set(route, signing)
  }

  /** Hands bytes to the forwarder, for it to pass on to the peer. */
  sendThrough(
    forwarder: string,
    peer: string,
    content: CircuitFrame['content'],
    bytes: Uint8Array,
  ): void {
    const frame = { kind: 'forward', content, peer, bytes } as const
    void this.#traffic.sendNow(parseEndpointKey(forwarder), frame)
  }

  /** Sends a frame encrypted end to end. Resolves to true if the peer has acknowledged it. */
  sendOverLink(peer: string, frame: Frame): Promise<boolean> {
    return trySend(this.#host, parseEndpointKey(peer), encodeFrame(frame), { waitsForKeys: true })
  }
}

/** Returns true if our link to the peer has an open direct connection. */
export function isDirect(host: FeatureHost, peer: string): boolean {
  return getLinks(host).find(parseEndpointKey(peer))?.isDirectOpen ?? false
}
