// Decides whether to accept a peer's request for a *circuit*, which is a path to that peer through
// a third one, the *forwarder*. circuits.ts passes each request here. The forwarder is not trusted,
// so a request must be expected, within the rate limit, signed by the peer, and not a replay.
//
// A `roomRequest` comes from a member of one of our rooms, and an `overlayRequest` from a peer that
// a neighbour has introduced. Peers are identified by their endpoint keys.

import type { ForwarderTable } from '../../protocol/connections/forwarder-table.ts'
import type { CircuitFrame, CircuitRequestKind } from '../../protocol/connections/frames.ts'
import { RequestGuard } from '../../protocol/connections/request-guard.ts'
import { type FeatureHost, nowMs } from '../core/index.ts'
import { verifyRequest } from './circuit-requests.ts'
import type { IntroducedCircuits } from './introduced-circuits.ts'

export class IncomingRequests {
  readonly #host: FeatureHost
  /** Takes the accepted requests of room members. */
  readonly #table: ForwarderTable
  /** Takes the accepted requests of introduced peers. */
  readonly #introduced: IntroducedCircuits
  /** Returns true if we hold a direct link to the peer. */
  readonly #isNeighbour: (peer: string) => boolean
  /** Limits the rate of requests, and detects replayed ones. */
  readonly #guard = new RequestGuard()
  /** The requests that are being verified, by forwarder and peer. */
  readonly #verifying = new Map<string, Promise<void>>()

  constructor(
    host: FeatureHost,
    table: ForwarderTable,
    introduced: IntroducedCircuits,
    isNeighbour: (peer: string) => boolean,
  ) {
    this.#host = host
    this.#table = table
    this.#introduced = introduced
    this.#isNeighbour = isNeighbour
  }

  /** Returns the verification that is under way for this path, if any. It never rejects. */
  findVerification(forwarder: string, peer: string): Promise<void> | undefined {
    return this.#verifying.get(forwarder + peer)
  }

  receive(kind: CircuitRequestKind, forwarder: string, { peer, bytes }: CircuitFrame): void {
    if (!this.#mayRequest(kind, forwarder, peer)) {
      return this.#host.report.dropped('unexpected')
    }

    if (!this.#guard.chargeRequest(kind, forwarder, peer, nowMs())) {
      return this.#host.report.dropped('rate-limited')
    }

    const pair = forwarder + peer
    const verifying = this.#verifyAndAccept(kind, forwarder, peer, bytes)
      .catch(this.#host.report.failure('accepting a circuit'))
      .finally(() => this.#verifying.delete(pair))
    this.#verifying.set(pair, verifying)
  }

  #mayRequest(kind: CircuitRequestKind, forwarder: string, peer: string): boolean {
    if (kind === 'roomRequest') {
      return this.#table.mayRequest(forwarder, peer)
    }

    return this.#isNeighbour(forwarder) && this.#introduced.hasRoomFor(forwarder)
  }

  async #verifyAndAccept(
    kind: CircuitRequestKind,
    forwarder: string,
    peer: string,
    bytes: Uint8Array,
  ): Promise<void> {
    // A peer numbers its requests, so that we can recognize one that a forwarder has replayed.
    const sequence = await verifyRequest(this.#host, kind, peer, forwarder, bytes)
    if (sequence === undefined) {
      return this.#host.report.dropped('malformed')
    }

    // Links and rooms may have changed during the verification.
    if (this.#host.signal.aborted || !this.#mayRequest(kind, forwarder, peer)) {
      return
    }

    if (kind === 'roomRequest') {
      this.#table.recordRequest(forwarder, peer, sequence) // The next tick opens the circuit.
    } else if (this.#guard.acceptOverlayRequest(peer, sequence)) {
      this.#introduced.accept(peer, { forwarder, sequence })
    } else {
      this.#host.report.dropped('replayed')
    }
  }
}
