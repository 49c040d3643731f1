// Implements room passwords. A tag that is derived from the password is part of the room's address,
// so an honest edge lets us meet only those who have the same password.
//
// The edge knows that address, however, and can list anyone. The filter therefore sits between the
// room's connection and its listener, and hides every member whose credentials lack a proof of our
// password. A hidden member gets neither a link through this room nor its key.
//
// There are two proofs. The *password proof* is part of a member's credentials, and makes it
// visible. The *link proof* is exchanged by two members, and shows that each knows the password
// now, before their link (the connection between them) carries anything for this room. That
// stops a thief who replays a former member's credentials. Link proofs travel alongside the link's
// handshake, and add no delay.

import { concat, lookUpName } from '../../../protocol/core/base/bytes.ts'
import { equalMacs } from '../../../protocol/core/crypto/equal-macs.ts'
import { roomPasswordKey } from '../../../protocol/core/crypto/room-password.ts'
import type { RoomEvent, RoomEventOf } from '../../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import {
  type EndpointCredentials,
  readPasswordProof,
} from '../../../protocol/core/room/key/credentials.ts'
import {
  linkProof,
  passwordProof,
  roomPasswordTag,
} from '../../../protocol/core/room/key/crypto/password-proofs.ts'
import { nowMs } from '../base/clock.ts'
import { requireSubtle } from '../base/platform.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { ClientServices } from './client-services.ts'
import type { Membership } from './key-session-types.ts'
import type { EventFilter, RoomConnection } from './room-connection.ts'

interface FilterOwner extends ClientServices {
  readonly streams: { failAll(link: PeerLink): void } | undefined
}

interface ProtectedRoom {
  readonly password: unknown
  readonly connection: RoomConnection
  readonly membership: Membership
}

/** The type bytes of the signals that carry a link proof. A request asks for one in return. */
const PROOF_SIGNAL = { request: 0x47, answer: 0x48 } as const
type ProofSignal = keyof typeof PROOF_SIGNAL

/** The shortest interval between two equal signals to one member, which protects our rate limit. */
const SIGNAL_INTERVAL_MS = 500

/** A member whose credentials prove the password. */
interface VisibleMember {
  readonly member: KnownMember
  hasLinkProof: boolean
  /** When we last sent it each signal. */
  readonly sentAtMs: Record<ProofSignal, number>
}

/** Derives the password's key, and prepares a connection that has not been started yet. */
export async function protectRoom(
  room: ProtectedRoom,
  owner: FilterOwner,
): Promise<PasswordFilter> {
  const { password, connection } = room
  if (typeof password !== 'string' || password === '') {
    throw new TypeError('join: password must be a non-empty string')
  }

  const subtle = requireSubtle('room passwords')
  const key = await roomPasswordKey(subtle, password, connection.network, connection.name)

  const filter = new PasswordFilter(room, owner, key)
  connection.setFilter(filter)
  connection.setPasswordTag(roomPasswordTag(key))
  connection.dispatch({ kind: 'setCredentials', credentials: filter.membership.credentials })

  return filter
}

export class PasswordFilter implements EventFilter {
  /** Our membership, with the password proof added to its credentials. */
  readonly membership: Membership
  /** By connection id. */
  readonly #visible = new Map<string, VisibleMember>()
  readonly #room: ProtectedRoom
  readonly #owner: FilterOwner
  readonly #key: Uint8Array
  readonly #keyDerivedAtMs = nowMs()
  readonly #self: EndpointCredentials

  constructor(room: ProtectedRoom, owner: FilterOwner, key: Uint8Array) {
    this.#room = room
    this.#owner = owner
    this.#key = key

    const { bytes: peer, session } = owner.parts.identity
    const { name, credentials: withoutProof } = room.membership
    const proof = passwordProof(key, { peer, session, credentials: withoutProof })
    const credentials = concat([withoutProof, proof])

    this.membership = { name, credentials, passwordKey: key }
    this.#self = { peer, session, credentials }
  }

  /** How long ago the password's key became ready. */
  get ageMs(): number {
    return nowMs() - this.#keyDerivedAtMs
  }

  isVisible(member: KnownMember): boolean {
    return this.#visible.get(member.connectionId)?.member === member
  }

  /** Called when a link wants to send. If it must wait, this starts the exchange of link proofs. */
  permitsLink(connectionId: string): boolean {
    this.#requestLinkProof(connectionId)
    return this.#hasLinkProof(connectionId)
  }

  // ---- events of the connection -----------------------------------------------------------------

  onEvent(event: RoomEvent): void {
    switch (event.kind) {
      case 'entered':
        this.#requestProofsForOpenLinks()
        return this.#pass(event)

      case 'arrived':
        return this.#onArrived(event)

      case 'departed':
        return this.#onDeparted(event)

      case 'entryChanged':
      case 'returned':
      case 'reachChanged':
        return this.#passIfVisible(event.member, event)

      case 'logEntry':
        return this.#onLogEntry(event)

      case 'received':
        return this.#onReceived(event)

      case 'interrupted':
      case 'ended':
      case 'logResumed':
      case 'rateLimited':
      case 'drop':
        return this.#pass(event)
    }
  }

  #pass(event: RoomEvent): void {
    this.#room.connection.listener(event)
  }

  #passIfVisible(member: KnownMember, event: RoomEvent): void {
    if (this.isVisible(member)) {
      this.#pass(event)
    }
  }

  #onArrived(event: RoomEventOf<'arrived'>): void {
    const { member } = event
    const expected = passwordProof(this.#key, member)
    if (!equalMacs(expected, readPasswordProof(member.credentials))) {
      return this.#owner.dropped('mac')
    }

    if (this.#isConnectionIdTaken(member)) {
      return this.#owner.dropped('wrong-peer')
    }

    const sentAtMs = { request: Number.NEGATIVE_INFINITY, answer: Number.NEGATIVE_INFINITY }
    this.#visible.set(member.connectionId, { member, hasLinkProof: false, sentAtMs })
    this.#pass(event)
  }

  /**
   * Links are looked up by connection id, and a malicious edge may have given this member's
   * connection id to one of its own peers in another room. An unverified link is no obstacle,
   * because its peer id is only a claim, and the member's arrival replaces such a link.
   */
  #isConnectionIdTaken({ id: peerId, connectionId }: KnownMember): boolean {
    const link = this.#owner.links.all.get(connectionId)
    return link !== undefined && !link.isUnverified && link.id !== peerId
  }

  #onLogEntry(event: RoomEventOf<'logEntry'>): void {
    const { entry } = event
    const mayPass = !('member' in entry) || this.isVisible(entry.member)
    if (mayPass) {
      this.#pass(event)
    } else if (entry.kind === 'frame') {
      this.#owner.dropped('not-a-member')
    }
  }

  #onDeparted(event: RoomEventOf<'departed'>): void {
    const { member } = event
    if (this.isVisible(member)) {
      const { connectionId } = member
      const wasPaused = !this.#hasLinkProof(connectionId)
      this.#visible.delete(connectionId)

      if (wasPaused) {
        this.#discardQueue(member)
      }

      this.#pass(event)
    }
  }

  /**
   * If the member never sent its link proof, its link has been paused. Discard what is queued
   * there, which would otherwise be sent as soon as another room uses the link. That may include
   * data of the link's streams, which therefore fail. The link itself stays open.
   */
  #discardQueue(member: KnownMember): void {
    const link = this.#owner.links.findByEndpoint(member)
    if (link !== undefined) {
      link.abandon()
      this.#owner.streams?.failAll(link)
    }
  }

  #onReceived(event: RoomEventOf<'received'>): void {
    const { frameKind, member: from, payload } = event
    const sender = this.#visible.get(from.connectionId)
    if (sender?.member !== from) {
      return this.#owner.dropped('not-a-member')
    }

    // Our own signals are told from a link's signals by their first byte.
    const [type = 0] = payload
    const signal = frameKind === 'signal' ? lookUpName(PROOF_SIGNAL, type) : undefined
    if (signal === undefined) {
      // A relayed payload may begin a handshake. The request carries our own link proof, which has
      // to reach the member before our answer to that handshake.
      if (frameKind === 'relay') {
        this.#requestLinkProof(from.connectionId)
      }

      return this.#pass(event)
    }

    // We verify the link proof by building what the member should have sent.
    const expected = this.#encodeSignal(signal, from, this.#self)
    if (!equalMacs(payload, expected)) {
      return this.#owner.dropped('mac')
    }

    sender.hasLinkProof = true
    if (signal === 'request') {
      this.#sendLinkProof(sender, 'answer')
    }
  }

  // ---- link proofs ------------------------------------------------------------------------------

  #hasLinkProof(connectionId: string): boolean {
    return this.#visible.get(connectionId)?.hasLinkProof ?? false
  }

  /**
   * We may already have a link to a member through another room. That link is paused until the
   * member has sent its link proof for this room, so we ask for the proof as soon as we enter.
   */
  #requestProofsForOpenLinks(): void {
    for (const [connectionId, { member }] of this.#visible) {
      if (this.#owner.links.findByEndpoint(member)?.isReachable) {
        this.#requestLinkProof(connectionId)
      }
    }
  }

  #requestLinkProof(connectionId: string): void {
    const visible = this.#visible.get(connectionId)
    if (visible !== undefined && !visible.hasLinkProof) {
      this.#sendLinkProof(visible, 'request')
    }
  }

  #sendLinkProof({ member, sentAtMs }: VisibleMember, signal: ProofSignal): void {
    const { connection } = this.#room
    const isTooSoon = nowMs() < sentAtMs[signal] + SIGNAL_INTERVAL_MS
    if (isTooSoon || !connection.machine.canReach(member.connectionId)) {
      return
    }

    sentAtMs[signal] = nowMs()
    const payload = this.#encodeSignal(signal, this.#self, member)
    connection.dispatch({ kind: 'signal', to: member.connectionId, payload })
  }

  #encodeSignal(
    signal: ProofSignal,
    from: EndpointCredentials,
    to: EndpointCredentials,
  ): Uint8Array {
    return concat([Uint8Array.of(PROOF_SIGNAL[signal]), linkProof(this.#key, from, to)])
  }
}
