// Sends this client's presence in a document, and works out who has sent each presence that
// arrives. The caller does the encryption and the transport, and presence.ts keeps the list of
// peers that the application sees.
//
// The edge names the peer, the tab and the user behind each socket, as it does in a room. A link
// proves its peer's id by itself. The sender's id is also part of the encryption, so the edge
// cannot pass off one member's presence as another's.
//
// A *route* is the way by which a presence arrives: another socket at the edge, which a numeric
// *address* names, or a link to a peer, which its connection id names.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { decodeCbor } from '../../protocol/core/base/cbor.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { Sender } from '../../protocol/documents/frames.ts'
import {
  DOCUMENT_MEMBERS_MAX,
  LIVE_BYTES_MAX,
  LIVE_PERIOD_MS,
} from '../../protocol/documents/limits.ts'
import type { Contact, DeclaredPresence } from '../core/index.ts'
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
export interface OutgoingPresence {
  readonly senderId: string
  /** Empty if the sender has left. */
  readonly encoded: Uint8Array
}

export class PresenceSync {
  /** Sends our presence soon. Call it whenever somebody may lack it. */
  readonly announce: () => void
  readonly #peerList: DocumentPresence
  readonly #ports: PresencePorts
  readonly #send: (presence: OutgoingPresence) => void
  readonly #stopListening: () => void
  /** Who is behind each socket at the edge, by its address. */
  readonly #senders = new Map<number, Sender>()
  /** Includes the hidden peers, so that one that is unblocked can be shown at once. */
  readonly #received = new Map<Route, ReceivedPresence>()
  /** What the edge last said about each peer id. It names a linked peer's user during an outage. */
  readonly #lastSenders = new BoundedMap<string, Sender>(DOCUMENT_MEMBERS_MAX)

  constructor(
    peerList: DocumentPresence,
    ports: PresencePorts,
    send: (presence: OutgoingPresence) => void,
  ) {
    this.#peerList = peerList
    this.#ports = ports
    this.#send = send
    this.announce = throttle(ports.time, LIVE_PERIOD_MS.presence, () => this.#sendOwnPresence())
    this.#stopListening = peerList.events.add('presence', this.announce)
  }

  /** Adopts the user and the claims with which the edge introduces this client to the others. */
  identifySelf(sender: Sender | undefined): void {
    const { self } = this.#peerList

    // We have no `self` if only the background sync has the document open. And we do not believe an
    // edge that names another id than ours.
    if (self === undefined || self.id !== sender?.id) {
      return
    }

    const { userId, claims } = sender
    this.#peerList.identify({ ...self, userId: userId ?? self.userId, claims })
  }

  /** Records who, according to the edge, is behind another socket. */
  setSender(address: number, sender: Sender): void {
    this.#senders.set(address, sender)
    this.#lastSenders.set(sender.id, sender)
  }

  senderAt(address: number): Sender | undefined {
    return this.#senders.get(address)
  }

  /** False if the edge has named another identity as the one behind this socket. */
  mayBeOwnTab(address: number): boolean {
    const sender = this.#senders.get(address)
    return sender === undefined || sender.id === this.#peerList.self?.id
  }

  /** Throws a WireError if the presence is malformed. */
  receive(route: Route, from: Sender, encoded: Uint8Array): void {
    const hasLeft = encoded.length === 0
    if (hasLeft) {
      this.#removePresence(route)
      return
    }

    const sender = isEdgeRoute(route) ? from : this.#addUserFromEdge(from)

    // With logins, the application may rely on `userId`, so we wait for the edge to name the peer.
    const isNamed = sender.userId !== undefined || this.#lastSenders.has(sender.id)
    if (!isNamed && this.#peerList.self?.userId !== undefined) {
      return
    }

    const received = { sender, encoded, presence: parsePresence(encoded) }
    this.#received.set(route, received)
    this.#showOrHide(route, received)
  }

  /** A link may not know its peer's user, so we fall back on what the edge last said about it. */
  #addUserFromEdge(linked: Sender): Sender {
    const fromEdge = this.#lastSenders.get(linked.id)
    if (linked.userId !== undefined || fromEdge === undefined) {
      return linked
    }

    // The edge may have been describing another tab of the same peer.
    return { ...fromEdge, connectionId: linked.connectionId }
  }

  /** Call this when the answers of `isHidden` may have changed. */
  refilter(): void {
    for (const [route, received] of this.#received) {
      this.#showOrHide(route, received)
    }
  }

  #showOrHide(route: Route, received: ReceivedPresence): void {
    if (this.#ports.isHidden(received.sender)) {
      this.#peerList.removeRoute(route)
    } else {
      this.#peerList.receive(route, received)
    }
  }

  forgetRoute(route: Route): void {
    if (isEdgeRoute(route)) {
      this.#senders.delete(route)
    }

    this.#removePresence(route)
  }

  #removePresence(route: Route): void {
    this.#received.delete(route)
    this.#peerList.removeRoute(route)
  }

  forgetAllSockets(): void {
    for (const address of this.#senders.keys()) {
      this.forgetRoute(address)
    }
  }

  /**
   * Sends an empty presence, which tells the others that we have left. A link stays open after the
   * document closes, so linked peers would not notice otherwise.
   */
  close(): void {
    const { self } = this.#peerList
    this.#stopListening()
    this.#received.clear()
    this.#peerList.close()

    if (self !== undefined) {
      this.#send({ senderId: self.id, encoded: NO_BYTES })
    }
  }

  #sendOwnPresence(): void {
    const { self } = this.#peerList
    if (self !== undefined) {
      this.#send({ senderId: self.id, encoded: this.#peerList.encoded })
    }
  }
}

function parsePresence(encoded: Uint8Array): Partial<DeclaredPresence> {
  // The edge enforces this limit too, but a link would carry far more.
  if (encoded.length > LIVE_BYTES_MAX) {
    throw new WireError('bad-value')
  }

  const [presence] = decodeCbor(encoded)
  const isPlainObject = presence != null && Object.getPrototypeOf(presence) === Object.prototype
  if (!isPlainObject) {
    throw new WireError('bad-value')
  }

  return presence as Partial<DeclaredPresence>
}
