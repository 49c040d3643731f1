// Keeps this client's presence in a document, and the list of peers who have the document open.
// presence-sync.ts feeds it. The application sees the same peers and events as in a room, but each
// *state* (an encoded presence) is encrypted with the document's key, so only members can see it.
//
// A state reaches us by a route: a socket at the edge, or a link to a peer. The route proves who
// sent it, so a member can change no presence but its own. There are no timers: a peer is listed
// until its last route closes.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { Sender } from '../../protocol/documents/frames.ts'
import { DOCUMENT_PRESENCE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import {
  type DeclaredPresence,
  Listeners,
  type Peer,
  type PresenceEvents,
  type RoomSelf,
} from '../core/index.ts'
import { mergePresence } from '../core/internals.ts'

export const PRESENCE_EVENTS = ['join', 'leave', 'update', 'presence'] as const

/** The address of a socket at the edge, or the connection id of a linked peer. */
export type Route = number | string

export function isEdgeRoute(route: Route): route is number {
  return typeof route === 'number'
}

type Presence = Partial<DeclaredPresence>

export interface ReceivedPresence {
  readonly sender: Sender
  readonly presence: Presence
  /** The presence as it was encoded. */
  readonly state: Uint8Array
}

interface ListedPeer {
  /** The peer's id and connection id, so that each tab is listed by itself. */
  readonly key: string
  /** A peer has two routes while it or this client is losing or regaining the edge. */
  readonly routes: Set<Route>
  /** The snapshot that the application sees, and what it was made from. */
  peer: Peer<Presence>
  state: Uint8Array
}

export class DocumentPresence {
  readonly events = new Listeners<PresenceEvents<Presence>>('presence', PRESENCE_EVENTS)
  #ownPresence: Presence = {}
  #self: RoomSelf<Presence> | undefined
  readonly #byKey = new Map<string, ListedPeer>()
  readonly #byRoute = new Map<Route, ListedPeer>()
  /** The cached list, which is dropped at each change. */
  #peers: readonly Peer<Presence>[] | undefined

  get ownPresence(): Presence {
    return this.#ownPresence
  }

  /** Undefined until `identify()`, so a document that syncs in the background stays invisible. */
  get self(): RoomSelf<Presence> | undefined {
    return this.#self
  }

  get peers(): readonly Peer<Presence>[] {
    this.#peers ??= Array.from(this.#byKey.values(), ({ peer }) => peer)
    return this.#peers
  }

  /** Our state, as we send it to the others. An empty state means that its sender has left. */
  get state(): Uint8Array {
    return this.#self ? encodeCbor([this.#ownPresence], 'presence') : NO_BYTES
  }

  /** Says who this client is, which makes it visible to the others. */
  identify(self: Omit<RoomSelf<Presence>, 'presence'>): void {
    this.#self = { ...self, presence: this.#ownPresence }
    this.events.emit('presence', this.#ownPresence)
  }

  update(changes: Presence): void {
    this.#ownPresence = mergePresence(this.#ownPresence, changes, DOCUMENT_PRESENCE_BYTES_MAX)
    this.#self &&= { ...this.#self, presence: this.#ownPresence }
    this.events.emit('presence', this.#ownPresence)
  }

  receive(route: Route, { sender, state, presence }: ReceivedPresence): void {
    const key = `${sender.id} ${sender.connectionId}`

    // A route carries only one peer. If it now names a different sender, the previous one loses it.
    if (this.#byRoute.get(route)?.key !== key) {
      this.removeRoute(route)
    }

    const via = isEdgeRoute(route) ? 'relay' : 'direct'
    const peer: Peer<Presence> = { ...sender, state: 'connected', via, presence }
    const known = this.#byKey.get(key)
    const listed = known ?? { key, routes: new Set(), peer, state }
    listed.routes.add(route)
    this.#byRoute.set(route, listed)

    if (known === undefined) {
      this.#byKey.set(key, listed)
      this.#emit('join', peer)
    } else if (!equalBytes(known.state, state) || !hasSameDetails(known.peer, peer)) {
      known.peer = peer
      known.state = state
      this.#emit('update', peer)
    }
  }

  removeRoute(route: Route): void {
    const listed = this.#byRoute.get(route)
    if (listed === undefined) {
      return
    }

    this.#byRoute.delete(route)
    listed.routes.delete(route)

    if (listed.routes.size === 0) {
      this.#byKey.delete(listed.key)
      this.#emit('leave', listed.peer)
    }
  }

  close(): void {
    this.#self = undefined
    for (const route of this.#byRoute.keys()) {
      this.removeRoute(route)
    }
  }

  #emit(event: 'join' | 'update' | 'leave', peer: Peer<Presence>): void {
    this.#peers = undefined
    this.events.emit(event, peer)
  }
}

function hasSameDetails(one: Peer<Presence>, other: Peer<Presence>): boolean {
  const hasSameClaims = JSON.stringify(one.claims) === JSON.stringify(other.claims)
  return one.via === other.via && one.userId === other.userId && hasSameClaims
}
