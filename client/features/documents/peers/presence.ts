// This client's presence in a document, and the peers who have it open. Editors' cursors travel in
// it, and a private document shows it as `peers`. It is encrypted with the document's key.
//
// A presence reaches us by a *route*: another socket at the edge, or a link. The route proves who
// has sent it, and the sender's id is part of the encryption, so neither a member nor the edge can
// pass off a presence as somebody else's. There are no timers: a peer is listed until its last
// route closes. It has two while it or this client is losing or regaining the edge.
//
// A peer that has the edge may send its presence over a link too, as a shortcut. That counts for
// its socket's route, so the edge still decides who is listed, and as which user.

import { isServerUser } from '../../../../protocol/core/access/server-user.ts'
import { BoundedMap } from '../../../../protocol/core/base/containers/bounded-map.ts'
import type { DeclaredPresence } from '../../../../protocol/core/base/declarations.ts'
import { equalBytes, WireError } from '../../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { decode } from '../../../../protocol/core/base/formats/codec.ts'
import { type Sender, TIMED_PRESENCE } from '../../../../protocol/features/documents/frames.ts'
import {
  DOCUMENT_MEMBERS_MAX,
  DOCUMENT_PRESENCE_BYTES_MAX,
  LIVE_BYTES_MAX,
} from '../../../../protocol/features/documents/limits.ts'
import {
  type Contact,
  Listeners,
  mergePresence,
  type PresenceEvents,
  type RoomPeer,
  type RoomSelf,
} from '../../../host/index.ts'

export const PRESENCE_EVENTS = ['join', 'leave', 'update', 'presence'] as const

/** The address of a socket at the edge, or the connection id of a linked peer. */
type Route = number | string

type Presence = Partial<DeclaredPresence>

interface Received {
  readonly peer: RoomPeer<Presence>

  /** The encoded form of the peer's presence, which is cheap to compare. */
  readonly encoded: Uint8Array
  readonly sentAtMs: number
}

/** Each tab is listed by itself. */
export function toPeerKey({ id, connectionId }: Pick<Sender, 'id' | 'connectionId'>): string {
  return `${id} ${connectionId}`
}

export class DocumentPresence {
  readonly events = new Listeners<PresenceEvents<Presence>>('presence', PRESENCE_EVENTS)

  ownPresence: Presence = {}

  /** Undefined until `identify()`, so a document that syncs in the background stays invisible. */
  self: RoomSelf<Presence> | undefined

  peers: readonly RoomPeer<Presence>[] = []

  /** True if the application has blocked the peer, or its key is not that of its stated user. */
  isHidden = (_contact: Contact): boolean => false

  /** The latest last. It includes hidden peers, so that one that is unblocked is shown at once. */
  readonly #received = new Map<Route, Received>()

  readonly #listed = new Map<string, Received>()

  /** Who is behind each socket at the edge, by its address. */
  readonly #senders = new Map<number, Sender>()

  /** Shortcuts that have arrived before the edge has named their sender, by connection id. */
  readonly #earlyShortcuts = new Map<Route, { from: Sender; timed: Uint8Array }>()

  /** What the edge last said about each peer id. It names a linked peer's user during an outage. */
  readonly #lastSenders = new BoundedMap<string, Sender>(DOCUMENT_MEMBERS_MAX)

  // ---- this client ------------------------------------------------------------------------------

  /** Says who this client is, which makes it visible to the others. */
  identify(sender: Sender): void {
    const isServer = isServerUser(sender)
    this.self = {
      ...sender,
      isSelf: true,
      isServer,
      presence: this.ownPresence,
    } as RoomSelf<Presence>
    this.events.emit('presence', this.ownPresence)
  }

  update(changes: Presence): void {
    this.ownPresence = mergePresence(this.ownPresence, changes, DOCUMENT_PRESENCE_BYTES_MAX)
    this.self &&= { ...this.self, presence: this.ownPresence }
    this.events.emit('presence', this.ownPresence)
  }

  // ---- the others -------------------------------------------------------------------------------

  /** Returns who is behind a socket. The edge names that in the socket's first presence. */
  findSender(address: number, named?: Sender): Sender | undefined {
    if (named !== undefined) {
      this.#senders.set(address, named)
      this.#lastSenders.set(named.id, named)

      const early = this.#earlyShortcuts.get(named.connectionId)
      if (early !== undefined) {
        this.#earlyShortcuts.delete(named.connectionId)
        this.receiveShortcut(early.from, early.timed)
      }
    }

    return this.#senders.get(address)
  }

  /** The other clients at the edge, as far as it has named them. */
  get senders(): ReadonlyMap<number, Sender> {
    return this.#senders
  }

  /** Returns the address of a peer's newest socket. */
  findAddress(peer: Sender): number | undefined {
    const key = toPeerKey(peer)
    return [...this.#senders].findLast(([, sender]) => toPeerKey(sender) === key)?.[0]
  }

  receiveShortcut(from: Sender, timed: Uint8Array): void {
    const address = this.findAddress(from)

    if (address !== undefined) {
      this.receive(address, this.#senders.get(address) as Sender, timed, 'direct')
    } else if (timed.length <= LIVE_BYTES_MAX) {
      this.#earlyShortcuts.set(from.connectionId, { from, timed })
    }
  }

  /** An empty presence means that its sender has left. Throws a WireError if it is malformed. */
  receive(route: Route, from: Sender, timed: Uint8Array, via: 'direct' | 'relay'): void {
    // An overtaken presence has outdated content, but may bring its sender's new claims.
    const arrived = decode(TIMED_PRESENCE, timed)
    const known = this.#received.get(route)
    const isOvertaken = known !== undefined && known.sentAtMs > arrived.sentAtMs
    const { encoded, sentAtMs } = isOvertaken ? known : arrived

    if (encoded.length === 0) {
      return this.#setReceived(route, undefined)
    }

    // A link may not know its peer's user, so we fall back on what the edge last said about it.
    const isLink = typeof route === 'string'
    const fromEdge = this.#lastSenders.get(from.id)
    const isUnnamed = isLink && from.userId === undefined
    const sender = isUnnamed && fromEdge ? { ...fromEdge, connectionId: from.connectionId } : from

    // With logins, the application may rely on `userId`, so we wait for the edge to name the peer.
    const mustWait = isUnnamed && fromEdge === undefined && this.self?.userId !== undefined
    if (mustWait || this.self === undefined) {
      return
    }

    const peer = {
      ...sender,
      isSelf: false,
      isServer: isServerUser(sender),
      state: 'connected',
      via: isOvertaken ? known.peer.via : via,
      presence: parsePresence(encoded),
    } as RoomPeer<Presence>

    this.#setReceived(route, { peer, encoded, sentAtMs })
  }

  forgetRoute(route: Route): void {
    this.#senders.delete(route as number)
    this.#earlyShortcuts.delete(route)
    this.#setReceived(route, undefined)
  }

  forgetAllSockets(): void {
    for (const address of this.#senders.keys()) {
      this.forgetRoute(address)
    }
  }

  close(): void {
    this.self = undefined
    this.#received.clear()
    this.refresh()
  }

  #setReceived(route: Route, received: Received | undefined): void {
    const before = this.#received.get(route)
    this.#received.delete(route)

    if (received !== undefined) {
      this.#received.set(route, received)
    }

    this.#list([before, received].flatMap((changed) => changed ?? []))
  }

  /** Call this when the answers of `isHidden` may have changed. */
  refresh(): void {
    this.#list([...this.#listed.values(), ...this.#received.values()])
  }

  /** Brings the list up to date for these peers, and emits what has changed. */
  #list(changed: readonly Received[]): void {
    for (const key of new Set(changed.map(({ peer }) => toPeerKey(peer)))) {
      const before = this.#listed.get(key)
      const latest = [...this.#received.values()].findLast(({ peer }) => toPeerKey(peer) === key)
      const shown = latest && !this.isHidden(latest.peer) ? latest : undefined

      if (shown !== undefined && !(before && isSame(before, shown))) {
        this.#listed.set(key, shown)
        this.#emit(before ? 'update' : 'join', shown)
      } else if (shown === undefined && before !== undefined) {
        this.#listed.delete(key)
        this.#emit('leave', before)
      }
    }
  }

  #emit(event: 'join' | 'update' | 'leave', { peer }: Received): void {
    this.peers = Array.from(this.#listed.values(), (listed) => listed.peer)
    this.events.emit(event, peer)
  }
}

function isSame(one: Received, other: Received): boolean {
  const describe = ({ peer }: Received) => JSON.stringify([peer.via, peer.userId, peer.claims])
  return equalBytes(one.encoded, other.encoded) && describe(one) === describe(other)
}

function parsePresence(encoded: Uint8Array): Presence {
  // The edge enforces this limit too, but a link would carry far more.
  const [presence] = encoded.length <= LIVE_BYTES_MAX ? decodeCbor(encoded) : []

  const isPlainObject = presence != null && Object.getPrototypeOf(presence) === Object.prototype
  if (!isPlainObject) {
    throw new WireError('bad-value')
  }

  return presence as Presence
}
