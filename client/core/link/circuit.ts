// A circuit is a relay through a third peer, without the edge. A feature opens one with
// `openCircuit` (host/link-control.ts), and carries its frames to and from that peer itself.

import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { Links } from './links.ts'
import type { PeerLink, Relay } from './peer-link.ts'

/** Forwards a frame to the circuit at the other end. Delivery is not guaranteed. */
export type Forward = (frame: Uint8Array) => void

export class Circuit implements Relay {
  readonly via = 'relay'
  readonly member
  readonly send: Forward
  readonly source: string | undefined
  isConfirmedCircuit = false
  isProven = false

  /**
   * Two full fragments. The third peer queues what it cannot forward yet, so waiting for
   * acknowledgements slows us down to its rate. A link's usual window would overflow that peer's
   * buffer, and delay everything else for seconds.
   */
  readonly windowBytes = 128 * KIB

  readonly #links: Links
  readonly #link: PeerLink
  #onStall: (() => void) | undefined

  constructor({ id, connectionId }: Endpoint, forward: Forward, links: Links, source?: string) {
    // The member has no `access`, because only a room can state an endpoint's rights.
    const session = fromBase64url(connectionId) as Uint8Array
    this.member = { id, connectionId, peer: parsePeerId(id), session }
    this.send = (frame) => forward(frame)
    this.source = source

    this.#links = links
    this.#link = links.arrived(this, this)
  }

  isUp(): boolean {
    return true
  }

  onUsed(): void {
    this.isProven = true
  }

  /** Handles a frame that the other end has forwarded. */
  receive(frame: Uint8Array): void {
    this.#link.receiveRelayed(this, frame)
  }

  /**
   * Records that the other end has answered. From now on it counts as reachable, even if it loses
   * its connection to the edge. `onStall` lets the feature replace a circuit that has stopped.
   */
  confirm(onStall: () => void): void {
    this.isConfirmedCircuit = true
    this.#onStall = onStall
    this.#links.listener.linkChanged(this.#link)
  }

  onTrouble(trouble: string): void {
    if (trouble === 'stalled') {
      this.#onStall?.()
    }
  }

  /** A direct connection that was made through the circuit stays open. */
  close(): void {
    if (!this.#link.isClosed) {
      this.#links.departed(this, this.member)
    }

    this.#links.listener.linkChanged(this.#link)
  }
}
