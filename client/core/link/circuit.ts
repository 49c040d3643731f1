// A circuit connects two endpoints through a third peer, without the edge. To the link it looks
// like a room with two members: it forwards encrypted messages, and the signals that negotiate a
// direct connection. A feature opens one with `openCircuit` (host/link-control.ts), and carries the
// bytes to and from the third peer itself.
//
// An *endpoint* is one running client of a peer, and the *link* is our encrypted connection to it.

import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import type { RoomClientInput } from '../../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Links } from './links.ts'
import type { PeerLink } from './peer-link.ts'
import { type Relay, RelayPath } from './relay-path.ts'

/** Forwards bytes to the circuit at the other end. Delivery is not guaranteed. */
export type Forward = (as: 'relay' | 'signal', bytes: Uint8Array) => void

/**
 * Limits the unacknowledged bytes of each of the link's message sequences (lanes) to two full
 * fragments. The third peer queues what it cannot forward yet, so waiting for acknowledgements
 * slows us down to its rate. The link's usual window would overflow that peer's buffer, and delay
 * everything else for seconds.
 */
const WINDOW_BYTES = 128 * KIB

export class Circuit implements Relay {
  // `Relay` is what a link needs from a room. Unlike a room, a circuit has not sent the first
  // handshake message in advance, and has no list of members and their rights.
  readonly name = 'waypost/circuit'
  readonly network: string
  readonly isCircuit = true
  readonly sentHello = undefined
  readonly machine = { roster: { access: new Map() } }

  #onStall: (() => void) | undefined
  readonly #links: Links
  readonly #forward: Forward
  readonly #onChange: (link: PeerLink) => void
  readonly #path: RelayPath
  readonly #link: PeerLink

  constructor(
    { id, connectionId }: Endpoint,
    forward: Forward,
    { network, identity }: ClientParts,
    links: Links,
    onChange: (link: PeerLink) => void,
  ) {
    // The link expects a member of a room. The fields that only an edge would fill in stay empty.
    const member: KnownMember = {
      id,
      connectionId,
      peer: parsePeerId(id),
      session: fromBase64url(connectionId) as Uint8Array,
      address: 0,
      metadata: new Uint8Array(),
      attendance: 'present',
      credentials: new Uint8Array(),
      joinPosition: 0,
      connectedAtMs: 0,
    }

    this.network = network
    this.#links = links
    this.#forward = forward
    this.#onChange = onChange
    this.#path = new RelayPath(this, { address: 0, session: identity.session }, member)

    this.#link = links.arrived(this, member)
    this.#link.limitWindow(WINDOW_BYTES)
  }

  get onStall(): (() => void) | undefined {
    return this.#onStall
  }

  pathTo(): RelayPath {
    return this.#path
  }

  /** Forwards what the link sends. The other inputs concern only real rooms. */
  dispatch(input: RoomClientInput): void {
    if (input.kind === 'relay' || input.kind === 'signal') {
      this.#forward(input.kind, input.payload)
    }
  }

  /** Handles the bytes that the other end has forwarded. */
  receive(as: 'relay' | 'signal', bytes: Uint8Array): void {
    if (as === 'relay') {
      this.#link.receiveRelayed(this, bytes)
    } else {
      this.#link.receiveSignal(bytes)
    }
  }

  /**
   * Records that the endpoint has answered through this circuit. From now on it counts as
   * reachable, even if it loses its connection to the edge. `onStall` is called when the link has
   * resent something several times without getting it through.
   */
  confirm(onStall: () => void): void {
    this.#onStall = onStall
    this.#onChange(this.#link)
  }

  /**
   * Closes the circuit. A direct connection that was made through it stays open.
   *
   * Pass `isCutOff` if the circuit closes because the third peer has stopped forwarding.
   */
  close(isCutOff = false): void {
    // An interrupted handshake may have left the two ends with different keys. The link would need
    // 7 s to notice, during which the next circuit would seem broken too. Reporting our messages as
    // unanswered makes it start a new handshake as soon as it has a path again.
    if (isCutOff && !this.#link.isDirectAlive) {
      this.#link.ensureSecure().onUnanswered()
    }

    this.#link.limitWindow(Number.POSITIVE_INFINITY)

    if (!this.#link.isClosed) {
      this.#links.departed(this, this.#link)
    }

    this.#onStall = undefined
    this.#onChange(this.#link)
  }
}
