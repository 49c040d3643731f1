// Implements room passwords. The filter sits between a room's connection and its listener, and
// hides every member whose credentials lack a proof of our password. A hidden member gets neither a
// link through this room nor its key. protocol/core/room/password/machine.ts decides whether we
// enter the room ourselves, and when a member's link may be used.
//
// There are two proofs. The *password proof* is part of a member's credentials, and makes it
// visible. The *link proof* is exchanged by two members, and shows that each knows the password
// now, before their link (the connection between them) carries anything for this room.

import { concat, lookUpName } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalMacs } from '../../../protocol/core/crypto/equal-macs.ts'
import { roomPasswordKey } from '../../../protocol/core/crypto/room-password.ts'
import type { RoomEvent, RoomEventOf } from '../../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import {
  type EndpointCredentials,
  hasPasswordProof,
  readPasswordProof,
} from '../../../protocol/core/room/key/credentials.ts'
import {
  deriveAudience,
  linkProof,
  passwordProof,
} from '../../../protocol/core/room/key/crypto/password-proofs.ts'
import {
  PASSWORD_SIGNAL,
  type PasswordEffect,
  type PasswordInput,
  PasswordMachine,
  type PasswordSignal,
} from '../../../protocol/core/room/password/machine.ts'
import { nowMs } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { requireSubtle } from '../base/platform.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { ClientServices } from './client-services.ts'
import type { Membership } from './key-session-types.ts'
import { slowPasswordError, wrongPasswordError } from './password-errors.ts'
import type { EventFilter, RoomConnection } from './room-connection.ts'

interface FilterOwner extends ClientServices {
  readonly streams: { failAll(link: PeerLink): void } | undefined
}

interface ProtectedRoom {
  readonly password: unknown
  readonly connection: RoomConnection
  readonly membership: Membership
  fail(error: unknown): void
}

/**
 * What a member's credentials have shown. Only a `visible` member is passed on to the listener. An
 * `unlinkable` one has our password too, but its connection id belongs to another peer's link.
 */
type ProofResult = 'visible' | 'unlinkable' | 'stranger'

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
  connection.dispatch({
    kind: 'setCredentials',
    credentials: filter.membership.credentials,
    audience: deriveAudience(key), // The edge groups the members that share a password by this.
  })

  return filter
}

export class PasswordFilter implements EventFilter {
  /** Our membership, with the password proof added to its credentials. */
  readonly membership: Membership
  readonly #proofResults = new WeakMap<KnownMember, ProofResult>()
  readonly #room: ProtectedRoom
  readonly #owner: FilterOwner
  readonly #key: Uint8Array
  readonly #keyDerivedAtMs = nowMs()
  readonly #self: EndpointCredentials
  readonly #machine = new PasswordMachine()
  readonly #runner = new MachineRunner<PasswordInput, PasswordEffect>(this.#machine, (effect) =>
    this.#perform(effect),
  )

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

  isVisible(member: KnownMember): boolean {
    return this.#proofResults.get(member) === 'visible'
  }

  /**
   * Returns the error for a join that has timed out because of the password. Otherwise it returns
   * undefined, and the caller reports that the edge is unreachable.
   */
  explainTimeout(timeoutMs: number): WaypostError | undefined {
    const { machine, name, disconnectCause } = this.#room.connection
    if (machine.state === 'joined') {
      return new WaypostError('timeout', `the members of '${name}' did not confirm the password`)
    }

    // We contact the edge only after deriving the key. If that left it less than half of the time,
    // we blame the derivation, unless the socket is known to have failed.
    const wasKeyDerivedLate = nowMs() - this.#keyDerivedAtMs < timeoutMs / 2
    return wasKeyDerivedLate && !disconnectCause ? slowPasswordError(name) : undefined
  }

  /** Called when a link wants to send. If it must wait, this starts the exchange of link proofs. */
  permitsLink(connectionId: string): boolean {
    this.#requestLinkProof(connectionId)
    return this.#hasLinkProof(connectionId)
  }

  #hasLinkProof(connectionId: string): boolean {
    return this.#machine.permitsLink(connectionId)
  }

  #requestLinkProof(connectionId: string): void {
    if (!this.#hasLinkProof(connectionId)) {
      this.#runner.dispatch({ kind: 'linkWanted', member: connectionId })
    }
  }

  // ---- events of the connection -----------------------------------------------------------------

  onEvent(event: RoomEvent): void {
    switch (event.kind) {
      case 'entered':
        return this.#onEntered()

      case 'arrived':
        return this.#onArrived(event)

      case 'departed':
        return this.#onDeparted(event)

      case 'entryChanged':
        return this.#passIfVisible(event.member, event)

      case 'returned':
      case 'reachChanged':
        this.#passIfVisible(event.member, event)
        return this.#reportMember(event.member)

      case 'logEntry':
        return this.#onLogEntry(event)

      case 'received':
        return this.#onReceived(event)

      case 'interrupted':
        this.#runner.dispatch({ kind: 'interrupted' })
        return this.#pass(event)

      case 'ended':
        this.#runner.stop()
        return this.#pass(event)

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
    this.#proofResults.set(member, this.#checkPasswordProof(member))

    // The listener may ask for the member's link at once, so the password machine must know the
    // member before we pass the event on.
    this.#reportMember(member)
    this.#passIfVisible(member, event)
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

  /**
   * The edge has let us in. We hold this event back until the password machine has decided that
   * our password is the room's, which it reports with the effect `enter`.
   */
  #onEntered(): void {
    const { roster, self } = this.#room.connection.machine
    for (const member of roster.members()) {
      this.#reportMember(member)

      // We may already have a link to this member through another room. That link is paused until
      // the member has sent its link proof for this room, so we ask for the proof at once.
      if (this.#owner.links.findByEndpoint(member)?.isReachable) {
        this.#requestLinkProof(member.connectionId)
      }
    }

    this.#runner.dispatch({ kind: 'connected', joinPosition: self?.joinPosition ?? 0 })
  }

  #onDeparted(event: RoomEventOf<'departed'>): void {
    const { member } = event
    const wasVisible = this.isVisible(member)
    this.#proofResults.delete(member)

    if (wasVisible) {
      this.#discardQueueIfPaused(member)
      this.#pass(event)
    }

    this.#runner.dispatch({ kind: 'departed', member: member.connectionId })
  }

  /**
   * If the member never sent its link proof, its link has been paused. Discard what is queued
   * there, which would otherwise be sent as soon as another room uses the link. That may include
   * data of the link's streams, which therefore fail. The link itself stays open.
   */
  #discardQueueIfPaused(member: KnownMember): void {
    const link = this.#owner.links.findByEndpoint(member)
    if (link !== undefined && !this.#hasLinkProof(member.connectionId)) {
      link.abandon()
      this.#owner.streams?.failAll(link)
    }
  }

  #onReceived(event: RoomEventOf<'received'>): void {
    const { frameKind, member: from, payload } = event
    if (!this.isVisible(from)) {
      return this.#owner.dropped('not-a-member')
    }

    // The password machine's own signals are told from a link's signals by their first byte.
    const [type = 0] = payload
    const signal = frameKind === 'signal' ? lookUpName(PASSWORD_SIGNAL, type) : undefined
    if (signal === undefined) {
      // A relayed payload may begin a handshake. The request carries our own link proof, which has
      // to reach the member before our answer to that handshake.
      if (frameKind === 'relay') {
        this.#requestLinkProof(from.connectionId)
      }

      return this.#pass(event)
    }

    // We verify the signal, and any link proof in it, by building what the member should have sent.
    const expected = this.#encodeSignal(signal, from, this.#self)
    if (!equalMacs(payload, expected)) {
      return this.#owner.dropped('mac')
    }

    this.#runner.dispatch({ kind: 'signal', from: from.connectionId, signal })
  }

  // ---- proofs, and the password machine ---------------------------------------------------------

  #checkPasswordProof(member: KnownMember): ProofResult {
    if (!hasPasswordProof(member.credentials)) {
      return 'stranger'
    }

    const expected = passwordProof(this.#key, member)
    if (!equalMacs(expected, readPasswordProof(member.credentials))) {
      this.#owner.dropped('mac')
      return 'stranger'
    }

    if (this.#isConnectionIdTaken(member)) {
      this.#owner.dropped('wrong-peer')
      return 'unlinkable'
    }

    return 'visible'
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

  /** Tells the password machine about a member, whether or not it has our password. */
  #reportMember(member: KnownMember): void {
    // An unlinkable member fits neither case. We cannot exchange link proofs with it, but it must
    // not count as having a different password.
    if (this.#proofResults.get(member) === 'unlinkable') {
      return
    }

    this.#runner.dispatch({
      kind: 'memberChanged',
      member: member.connectionId,
      hasOurPassword: this.isVisible(member),
      joinPosition: member.joinPosition,
      isPresent: member.attendance === 'present',
    })
  }

  #perform(effect: PasswordEffect): void {
    const { connection } = this.#room
    switch (effect.kind) {
      case 'enter':
        return this.#pass({ kind: 'entered', isRejoin: effect.isRejoin })

      case 'refuse':
        return this.#room.fail(wrongPasswordError(connection.name))

      case 'signal': {
        const member = connection.machine.roster.get(effect.to)
        if (member !== undefined && connection.machine.canReach(effect.to)) {
          const payload = this.#encodeSignal(effect.signal, this.#self, member)
          connection.dispatch({ kind: 'signal', to: effect.to, payload })
        }
      }
    }
  }

  #encodeSignal(
    signal: PasswordSignal,
    from: EndpointCredentials,
    to: EndpointCredentials,
  ): Uint8Array {
    const type = Uint8Array.of(PASSWORD_SIGNAL[signal])
    const hasProof = signal === 'linkRequest' || signal === 'linkAnswer'
    return hasProof ? concat([type, linkProof(this.#key, from, to)]) : type
  }
}
