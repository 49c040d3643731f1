// Keeps this client's presence in a document, and the list of peers who have the document open.
// presence-sync.ts feeds it. The application sees the same peers and events as in a room, but each
// presence is encrypted with the document's key, so only members can see it.
//
// A presence reaches us by a *route*: a socket at the edge, or a link. The route proves who has
// sent it, so a member can change no presence but its own. There are no timers: a peer is listed
// until its last route closes.

import { isServerUser } from '../../protocol/core/access/server-user.ts'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import type { Sender } from '../../protocol/documents/frames.ts'
import { DOCUMENT_PRESENCE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import {
  type DeclaredPresence,
  Listeners,
  type PresenceEvents,
  type RoomPeer,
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
  readonly encoded: Uint8Array
}

interface ListedPeer {
  /** The peer's id and connection id, so that each tab is listed by itself. */
  readonly key: string
  /** A peer has two routes while it or this client is losing or regaining the edge. */
  readonly routes: Set<Route>
  /** What the application sees. It is replaced at each change. */
  snapshot: RoomPeer<Presence>
  /** The encoded form of the snapshot's presence, which is cheap to compare. */
  encoded: Uint8Array
}

export class DocumentPresence {
  readonly events = new Listeners<PresenceEvents<Presence>>('presence', PRESENCE_EVENTS)
  #ownPresence: Presence = {}
  #self: RoomSelf<Presence> | undefined
  readonly #byKey = new Map<string, ListedPeer>()
  readonly #byRoute = new Map<Route, ListedPeer>()
  /** The cached list, which is dropped at each change. */
  #peers: readonly RoomPeer<Presence>[] | undefined

  get ownPresence(): Presence {
    return this.#ownPresence
  }

  /** Undefined until `identify()`, so a document that syncs in the background stays invisible. */
  get self(): RoomSelf<Presence> | undefined {
    return this.#self
  }

  get peers(): readonly RoomPeer<Presence>[] {
    this.#peers ??= Array.from(this.#byKey.values(), ({ snapshot }) => snapshot)
    return this.#peers
  }

  /** Our presence, as we send it to the others. */
  get encoded(): Uint8Array {
    return encodeCbor([this.#ownPresence], 'presence')
  }

  /** Says who this client is, which makes it visible to the others. */
  identify(self: Omit<RoomSelf<Presence>, 'isSelf' | 'isServer' | 'presence'>): void {
    this.#self = {
      ...self,
      isSelf: true,
      isServer: isServerUser(self),
      presence: this.#ownPresence,
    }
    this.events.emit('presence', this.#ownPresence)
  }

  update(changes: Presence): void {
    this.#ownPresence = mergePresence(this.#ownPresence, changes, DOCUMENT_PRESENCE_BYTES_MAX)
    this.#self &&= { ...this.#self, presence: this.#ownPresence }
    this.events.emit('presence', this.#ownPresence)
  }

  receive(route: Route, { sender, encoded, presence }: ReceivedPresence): void {
    const key = `${sender.id} ${sender.connectionId}`

    // A route carries only one peer. If it now names a different sender, the previous one loses it.
    if (this.#byRoute.get(route)?.key !== key) {
      this.removeRoute(route)
    }

    const via = describeRoute(route)
    const snapshot = {
      ...sender,
      isSelf: false,
      isServer: isServerUser(sender),
      state: 'connected',
      via,
      presence,
    } as RoomPeer<Presence>

    const listed = this.#byKey.get(key)
    if (listed === undefined) {
      const added = { key, routes: new Set([route]), snapshot, encoded }
      this.#byKey.set(key, added)
      this.#byRoute.set(route, added)
      this.#emit('join', snapshot)
      return
    }

    listed.routes.add(route)
    this.#byRoute.set(route, listed)

    if (!equalBytes(listed.encoded, encoded) || !hasSameDetails(listed.snapshot, snapshot)) {
      listed.snapshot = snapshot
      listed.encoded = encoded
      this.#emit('update', snapshot)
    }
  }

  removeRoute(route: Route): void {
    const listed = this.#byRoute.get(route)
    if (listed === undefined) {
      return
    }

    this.#byRoute.delete(route)
    listed.routes.delete(route)

    const [remainingRoute] = listed.routes
    if (remainingRoute === undefined) {
      this.#unlist(listed)
    } else if (describeRoute(remainingRoute) !== listed.snapshot.via) {
      listed.snapshot = { ...listed.snapshot, via: describeRoute(remainingRoute) }
      this.#emit('update', listed.snapshot)
    }
  }

  close(): void {
    this.#self = undefined
    this.#byRoute.clear()

    for (const listed of this.#byKey.values()) {
      this.#unlist(listed)
    }
  }

  #unlist({ key, snapshot }: ListedPeer): void {
    this.#byKey.delete(key)
    this.#emit('leave', snapshot)
  }

  #emit(event: 'join' | 'update' | 'leave', peer: RoomPeer<Presence>): void {
    this.#peers = undefined
    this.events.emit(event, peer)
  }
}

function describeRoute(route: Route): 'relay' | 'direct' {
  return isEdgeRoute(route) ? 'relay' : 'direct'
}

function hasSameDetails(one: RoomPeer<Presence>, other: RoomPeer<Presence>): boolean {
  const hasSameClaims = JSON.stringify(one.claims) === JSON.stringify(other.claims)
  return one.via === other.via && one.userId === other.userId && hasSameClaims
}
