// In an *overlay*, which is a mesh of direct links, peers normally meet through the edge. While the
// edge is unreachable, a neighbour can *introduce* two of its own neighbours to each other, and
// forward their packets until they have connected directly. This file opens and closes our ends of
// those paths, which are called *circuits*. Peers are identified by their endpoint keys.

import type { CircuitRoute } from '../../protocol/connections/forwarder-table.ts'
import { parseEndpointKey, toEndpointKey } from '../../protocol/connections/frames.ts'
import type { Endpoint, FeatureHost } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import { type CircuitEnds, isDirect, type OpenCircuit } from './circuit-ends.ts'

/** Maximum number of circuits that one neighbour can introduce to us at a time. */
const CIRCUITS_PER_NEIGHBOUR_MAX = 4

export class IntroducedCircuits {
  readonly #host: FeatureHost
  readonly #ends: CircuitEnds
  /** The neighbour that introduced each link. The entry remains after the circuit has closed. */
  readonly #introducers = new WeakMap<Endpoint, string>()
  /** Our requests are numbered, so that a forwarder cannot replay one. */
  #lastSequence = 0

  constructor(host: FeatureHost, ends: CircuitEnds) {
    this.#host = host
    this.#ends = ends

    getLinks(host).onChange((endpoint) =>
      queueMicrotask(() => this.#onLinkChanged(toEndpointKey(endpoint))),
    )
  }

  /** Opens a circuit through the introducer, unless there is already another path to the peer. */
  open(peer: string, introducer: string): void {
    this.#lastSequence++
    const circuit = this.#openEnd(peer, { forwarder: introducer, sequence: this.#lastSequence })
    if (circuit !== undefined) {
      this.#ends.sendRequest(peer, circuit)
    }
  }

  hasRoomFor(introducer: string): boolean {
    const existing = [...this.#ends.byPeer.values()].filter(
      ({ kind, route }) => kind === 'introduced' && route.forwarder === introducer,
    )
    return existing.length < CIRCUITS_PER_NEIGHBOUR_MAX
  }

  /**
   * Opens our end of the circuit that a peer has asked for, in a request that has been verified.
   */
  accept(peer: string, route: CircuitRoute): void {
    if (!this.#ends.byPeer.has(peer)) {
      this.#openEnd(peer, route)
    }
  }

  findIntroducer(endpoint: Endpoint): string | undefined {
    return this.#introducers.get(getLinks(this.#host).find(endpoint)?.endpoint ?? endpoint)
  }

  /** Closes the circuit to the peer, if that is an introduced one. */
  close(peer: string): void {
    if (this.#ends.byPeer.get(peer)?.kind === 'introduced') {
      this.#ends.close(peer)
    }
  }

  closeAll(): void {
    for (const peer of [...this.#ends.byPeer.keys()]) {
      this.close(peer)
    }
  }

  #openEnd(peer: string, route: CircuitRoute): OpenCircuit | undefined {
    const circuit = this.#ends.open(peer, route, 'introduced')
    const link = getLinks(this.#host).find(parseEndpointKey(peer))
    if (circuit !== undefined && link !== undefined) {
      this.#introducers.set(link.endpoint, route.forwarder)
    }

    return circuit
  }

  /**
   * Closes a circuit when its ends connect directly, or when the peer or the introducer is gone.
   */
  #onLinkChanged(changedPeer: string): void {
    for (const [peer, { kind, route }] of [...this.#ends.byPeer]) {
      const isAffected = peer === changedPeer || route.forwarder === changedPeer
      if (kind !== 'introduced' || !isAffected) {
        continue
      }

      const hasLinkEnded = getLinks(this.#host).find(parseEndpointKey(peer)) === undefined
      if (hasLinkEnded || isDirect(this.#host, peer) || !isDirect(this.#host, route.forwarder)) {
        this.close(peer)
      }
    }
  }
}
