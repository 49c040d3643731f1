// Sends a document's presence, and works out who has sent the states that arrive.
//
// The edge names the peer and the user behind each socket, as it does in a room. A link proves its
// peer's id by itself. The sender's id is also part of a state's encryption, so the edge cannot
// pass off one member's state as another's.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { DOCUMENT_MEMBERS_MAX, LIVE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import type { Contact } from '../core/index.ts'
import type { Time } from '../core/internals.ts'
import type { DocumentPresence, Route } from './presence.ts'
import { throttle } from './throttle.ts'

export interface PresencePorts {
  readonly time: Time
  /** True if the application has blocked the peer, or its key is not that of its stated user. */
  isHidden(contact: Contact): boolean
}

/** A presence before its encryption. */
export interface OwnState {
  readonly senderId: string
  readonly state: Uint8Array
}

export class PresenceSync {
  /** Sends our state soon. Call it whenever somebody may lack it. */
  readonly announce: () => void
  readonly #presence: DocumentPresence
  readonly #ports: PresencePorts
  readonly #send: (own: OwnState) => void
  readonly #stopListening: () => void
  readonly #senders = new Map<number, Contact>()
  /** What the edge last said about each peer id. It names a linked peer's user during an outage. */
  readonly #lastContacts = new BoundedMap<string, Contact>(DOCUMENT_MEMBERS_MAX)

  constructor(presence: DocumentPresence, ports: PresencePorts, send: (own: OwnState) => void) {
    this.#presence = presence
    this.#ports = ports
    this.#send = send
    this.announce = throttle(ports.time, LIVE_PERIOD_MS.presence, () => this.#sendState())
    this.#stopListening = presence.events.add('presence', this.announce)
  }

  /** The edge has told us how it introduces this client to the others. */
  welcomed(contact: Contact): void {
    const { self } = this.#presence
    if (self?.id === contact.id) {
      this.#presence.identify({ ...self, claims: undefined, ...contact }) // This announces it too.
    } else {
      this.announce()
    }
  }

  introduced(address: number, sender: Contact): void {
    this.#senders.set(address, sender)
    this.#lastContacts.set(sender.id, sender)
  }

  senderAt(address: number): Contact | undefined {
    return this.#senders.get(address)
  }

  /** Throws a WireError if the state is malformed. */
  receive(route: Route, sender: Contact, state: Uint8Array): void {
    const isLinkWithoutUser = typeof route === 'string' && sender.userId === undefined
    const contact = isLinkWithoutUser ? (this.#lastContacts.get(sender.id) ?? sender) : sender

    if (this.#ports.isHidden(contact)) {
      this.#presence.removeRoute(route)
    } else {
      this.#presence.receive(route, contact, state)
    }
  }

  routeClosed(route: Route): void {
    if (typeof route === 'number') {
      this.#senders.delete(route)
    }

    this.#presence.removeRoute(route)
  }

  edgeLost(): void {
    for (const address of this.#senders.keys()) {
      this.routeClosed(address)
    }
  }

  /** Says goodbye, because a link outlasts the document. */
  close(): void {
    const { self } = this.#presence
    this.#stopListening()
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
