// Sends this client's presence in a document, and works out who has sent each *state* (an encoded
// presence) that arrives. replica.ts does the encryption and the transport, and presence.ts keeps
// the list of peers that the application sees.
//
// The edge names the peer, the tab and the user behind each socket, as it does in a room. A link
// proves its peer's id by itself. The sender's id is also part of a state's encryption, so the edge
// cannot pass off one member's state as another's.
//
// A *route* is the way by which a state arrives: another socket at the edge, which a numeric
// *address* names, or a link to a peer, which its connection id names.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { decodeCbor } from '../../protocol/core/base/cbor.ts'
import type { Sender } from '../../protocol/documents/frames.ts'
import {
  DOCUMENT_MEMBERS_MAX,
  LIVE_BYTES_MAX,
  LIVE_PERIOD_MS,
} from '../../protocol/documents/limits.ts'
import type { Contact } from '../core/index.ts'
import type { Time } from '../core/internals.ts'
import {
  type DocumentPresence,
  isEdgeRoute,
  type ReceivedPresence,
  type Route,
} from './presence.ts'
import { throttle } from './throttle.ts'

export interface PresencePorts {
  readonly time: Time
  /** True if the application has blocked the peer, or its key is not that of its stated user. */
  isHidden(contact: Contact): boolean
}

/** A presence before its encryption. */
export interface OutgoingState {
  readonly senderId: string
  readonly state: Uint8Array
}

export class PresenceSync {
  /** Sends our state soon. Call it whenever somebody may lack it. */
  readonly announce: () => void
  readonly #presence: DocumentPresence
  readonly #ports: PresencePorts
  readonly #send: (state: OutgoingState) => void
  readonly #stopListening: () => void
  /** Who is behind each socket at the edge, by its address. */
  readonly #senders = new Map<number, Sender>()
  /** Includes the hidden peers, so that one that is unblocked can be shown at once. */
  readonly #received = new Map<Route, ReceivedPresence>()
  /** What the edge last said about each peer id. It names a linked peer's user during an outage. */
  readonly #lastContacts = new BoundedMap<string, Contact>(DOCUMENT_MEMBERS_MAX)

  constructor(
    presence: DocumentPresence,
    ports: PresencePorts,
    send: (state: OutgoingState) => void,
  ) {
    this.#presence = presence
    this.#ports = ports
    this.#send = send
    this.announce = throttle(ports.time, LIVE_PERIOD_MS.presence, () => this.#sendState())
    this.#stopListening = presence.events.add('presence', this.announce)
  }

  /** Adopts the user and the claims with which the edge introduces this client to the others. */
  identifySelf({ id, userId, claims }: Sender): void {
    const { self } = this.#presence
    if (self?.id === id) {
      // This announces our presence too.
      this.#presence.identify({ ...self, userId: userId ?? self.userId, claims })
    } else {
      this.announce()
    }
  }

  /** Records who, according to the edge, is behind another socket. */
  setSender(address: number, sender: Sender): void {
    this.#senders.set(address, sender)
    this.#lastContacts.set(sender.id, sender)
  }

  senderAt(address: number): Sender | undefined {
    return this.#senders.get(address)
  }

  /** Throws a WireError if the state is malformed. */
  receive(route: Route, from: Sender, state: Uint8Array): void {
    const hasLeft = state.length === 0
    if (hasLeft) {
      this.#forget(route)
      return
    }

    // A link may not know its peer's user, so we fill in what the edge last said about that peer.
    const isLinkWithoutUser = !isEdgeRoute(route) && from.userId === undefined
    const contact = isLinkWithoutUser ? this.#lastContacts.get(from.id) : undefined
    const sender = { ...from, ...contact, connectionId: from.connectionId }

    const received = { sender, state, presence: parsePresence(state) }
    this.#received.set(route, received)
    this.#showOrHide(route, received)
  }

  /** Call this when the answers of `isHidden` may have changed. */
  refilter(): void {
    for (const [route, received] of this.#received) {
      this.#showOrHide(route, received)
    }
  }

  #showOrHide(route: Route, received: ReceivedPresence): void {
    if (this.#ports.isHidden(received.sender)) {
      this.#presence.removeRoute(route)
    } else {
      this.#presence.receive(route, received)
    }
  }

  closeRoute(route: Route): void {
    if (isEdgeRoute(route)) {
      this.#senders.delete(route)
    }

    this.#forget(route)
  }

  #forget(route: Route): void {
    this.#received.delete(route)
    this.#presence.removeRoute(route)
  }

  closeEdgeRoutes(): void {
    for (const address of this.#senders.keys()) {
      this.closeRoute(address)
    }
  }

  /**
   * Sends an empty state, which tells the others that we have left. A link stays open after the
   * document closes, so linked peers would not notice otherwise.
   */
  close(): void {
    const { self } = this.#presence
    this.#stopListening()
    this.#received.clear()
    this.#presence.close()

    if (self !== undefined) {
      this.#send({ senderId: self.id, state: this.#presence.state })
    }
  }

  #sendState(): void {
    const { self, state } = this.#presence
    if (self !== undefined) {
      this.#send({ senderId: self.id, state })
    }
  }
}

function parsePresence(state: Uint8Array): ReceivedPresence['presence'] {
  // The edge enforces this limit too, but a link would carry far more.
  if (state.length > LIVE_BYTES_MAX) {
    throw new WireError('bad-value')
  }

  const [presence] = decodeCbor(state)
  const isPlainObject = presence != null && Object.getPrototypeOf(presence) === Object.prototype
  if (!isPlainObject) {
    throw new WireError('bad-value')
  }

  return presence as ReceivedPresence['presence']
}
