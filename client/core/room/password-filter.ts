// Implements room passwords. The filter sits between a room's connection and its listener, and
// hides every member whose credentials lack a proof of our password. A hidden member gets neither a
// link through this room nor its key. protocol/core/room/password/machine.ts decides whether we
// enter the room ourselves, and when a member's link may be used.
//
// There are two proofs. The *password proof* is part of a member's credentials, and makes it
// visible. The *link proof* is exchanged by two members, and shows that each knows the password
// now, before their link (the connection between them) carries anything for this room.

import { concat, lookUpName } from '../../../protocol/core/base/bytes.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalMacs } from '../../../protocol/core/crypto/equal-macs.ts'
import { roomPasswordKey } from '../../../protocol/core/crypto/room-password.ts'
import type { LogEntry, Resumption } from '../../../protocol/core/room/client/log-reader.ts'
import type { Departure, KnownMember } from '../../../protocol/core/room/client/roster.ts'
import {
  type EndpointCredentials,
  hasPasswordProof,
  readPasswordProof,
} from '../../../protocol/core/room/key/credentials.ts'
import {
  deriveAudience,
  linkProof,
  passwordProof,
} from '../../../protocol/core/room/key/crypto/schedule.ts'
import {
  PASSWORD_SIGNAL,
  type PasswordEffect,
  type PasswordInput,
  PasswordMachine,
  type PasswordSignal,
} from '../../../protocol/core/room/password/machine.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { requireSubtle } from '../base/platform.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { ClientServices, Membership } from './key-session-types.ts'
import {
  type ConnectionListener,
  type RoomConnection,
  wrongPasswordError,
} from './room-connection.ts'

interface FilterOwner extends ClientServices {
  readonly streams: { failAll(link: PeerLink): void } | undefined
}

interface ProtectedRoom {
  readonly password: unknown
  readonly connection: RoomConnection
  readonly membership: Membership
  fail(error: unknown): void
}

/** Adds the password's proof to our credentials, and then starts the connection. */
export async function joinWithPassword(room: ProtectedRoom, owner: FilterOwner): Promise<void> {
  const { password, connection, membership } = room
  if (typeof password !== 'string' || password === '') {
    throw new TypeError('join: password must be a non-empty string')
  }

  const subtle = requireSubtle('room passwords')
  const key = await roomPasswordKey(subtle, password, connection.network, connection.name)

  if (connection.machine.state === 'ended') {
    return
  }

  const { bytes: peer, session } = owner.parts.identity
  const proof = passwordProof(key, { peer, session, credentials: membership.credentials })
  membership.credentials = concat([membership.credentials, proof])
  membership.passwordKey = key

  connection.listener = new PasswordFilter(room, owner, key)
  connection.dispatch({
    kind: 'identify',
    credentials: membership.credentials,
    audience: deriveAudience(key), // The edge groups the members that share a password by this.
  })

  await connection.start()
}

class PasswordFilter implements ConnectionListener {
  /** The members whose credentials prove that they know our password. */
  readonly proven = new WeakSet<KnownMember>()
  /** Members that have our password, but whose connection id belongs to another peer's link. */
  readonly #unlinkable = new WeakSet<KnownMember>()
  readonly #room: ProtectedRoom
  readonly #owner: FilterOwner
  readonly #key: Uint8Array
  readonly #innerListener: ConnectionListener
  readonly #self: EndpointCredentials
  readonly #machine = new PasswordMachine()
  readonly #runner = new MachineRunner<PasswordInput, PasswordEffect>(this.#machine, (effect) =>
    this.#perform(effect),
  )

  constructor(room: ProtectedRoom, owner: FilterOwner, key: Uint8Array) {
    this.#room = room
    this.#owner = owner
    this.#key = key
    this.#innerListener = room.connection.listener

    const { bytes: peer, session } = owner.parts.identity
    this.#self = { peer, session, credentials: room.membership.credentials }
  }

  /**
   * The error for a join that times out. If the edge has already admitted us, the join can only
   * have been waiting for the members to confirm our password.
   */
  get timeoutError(): WaypostError | undefined {
    const { machine, name } = this.#room.connection
    if (machine.state !== 'joined') {
      return undefined
    }

    return new WaypostError('timeout', `the members of '${name}' did not confirm the password`)
  }

  /** Returns true if the member's link may be used. If not, it also asks for the link proof. */
  permitsLink(member: string): boolean {
    const isPermitted = this.#machine.permitsLink(member)
    this.#requestLinkProof(member)
    return isPermitted
  }

  /** Starts the exchange of link proofs, unless the member has already sent its own. */
  #requestLinkProof(member: string): void {
    if (!this.#machine.permitsLink(member)) {
      this.#runner.dispatch({ kind: 'linkWanted', member })
    }
  }

  // ---- events of the connection -----------------------------------------------------------------

  resumed(resumption: Resumption): void {
    this.#innerListener.resumed?.(resumption)
  }

  logged(entry: LogEntry): void {
    const isVisible = !('member' in entry) || this.proven.has(entry.member)
    if (isVisible) {
      this.#innerListener.logged?.(entry)
    } else if (entry.kind === 'frame') {
      this.dropped('not-a-member')
    }
  }

  /** The listener is not told yet. The machine first decides whether our password is the room's. */
  entered(): void {
    const { roster, self } = this.#room.connection.machine
    for (const member of roster.members()) {
      this.#reportMember(member)

      // We may already have a link to this member through another room. That link is paused until
      // the member has sent its link proof for this room, so we ask for the proof at once.
      if (this.#owner.links.to(member)?.isReachable) {
        this.#requestLinkProof(member.connectionId)
      }
    }

    this.#runner.dispatch({ kind: 'connected', joinPosition: self?.joinPosition ?? 0 })
  }

  interrupted(): void {
    this.#runner.dispatch({ kind: 'interrupted' })
    this.#innerListener.interrupted()
  }

  arrived(member: KnownMember, hello?: Uint8Array): void {
    if (this.#checkPasswordProof(member)) {
      this.proven.add(member)
    }

    this.#reportMember(member)

    if (this.proven.has(member)) {
      this.#innerListener.arrived(member, hello)
    }
  }

  departed(member: KnownMember, departure: Departure): void {
    if (this.proven.delete(member)) {
      // Discard what we have queued for a member that never confirmed the password. It would
      // otherwise be sent as soon as another room uses the link.
      const link = this.#owner.links.to(member)
      if (link !== undefined && !this.#machine.permitsLink(member.connectionId)) {
        link.abandon()
        this.#owner.streams?.failAll(link)
      }

      this.#innerListener.departed(member, departure)
    }

    this.#runner.dispatch({ kind: 'departed', member: member.connectionId })
  }

  described(member: KnownMember): void {
    if (this.proven.has(member)) {
      this.#innerListener.described(member)
    }
  }

  reachChanged(member: KnownMember): void {
    if (this.proven.has(member)) {
      this.#innerListener.reachChanged(member)
    }

    this.#reportMember(member)
  }

  throttled(): void {
    this.#innerListener.throttled?.()
  }

  received(as: 'relay' | 'signal' | 'broadcast', from: KnownMember, payload: Uint8Array): void {
    if (!this.proven.has(from)) {
      return this.dropped('not-a-member')
    }

    // The password machine's own signals are told from a link's signals by their first byte.
    const signal = as === 'signal' ? lookUpName(PASSWORD_SIGNAL, payload[0] ?? 0) : undefined
    if (signal === undefined) {
      // A relayed payload may begin a handshake. The request carries our own link proof, which has
      // to reach the member before our answer to that handshake.
      if (as === 'relay') {
        this.#requestLinkProof(from.connectionId)
      }

      return this.#innerListener.received(as, from, payload)
    }

    const expected = this.#encodeSignal(signal, from, this.#self)
    if (!equalMacs(payload, expected)) {
      return this.dropped('mac')
    }

    this.#runner.dispatch({ kind: 'signal', from: from.connectionId, signal })
  }

  dropped(reason: DropReason): void {
    this.#innerListener.dropped(reason)
  }

  ended(...end: Parameters<ConnectionListener['ended']>): void {
    this.#runner.stop()
    this.#innerListener.ended(...end)
  }

  // ---- proofs, and the password machine ---------------------------------------------------------

  #checkPasswordProof(member: KnownMember): boolean {
    if (!hasPasswordProof(member.credentials)) {
      return false
    }

    const expected = passwordProof(this.#key, member)
    if (!equalMacs(expected, readPasswordProof(member.credentials))) {
      this.dropped('mac')
      return false
    }

    // Links are looked up by connection id, and a malicious edge may have given this member's id to
    // one of its own peers in another room. We must not use that link for this member. An
    // unverified link is no obstacle: its id is only the claim of a peer that relays for it, and
    // `Links.arrived` replaces such a link.
    const link = this.#owner.links.all.get(member.connectionId)
    const isIdTaken = link !== undefined && !link.isUnverified && link.id !== member.id
    if (isIdTaken) {
      this.#unlinkable.add(member)
      this.dropped('wrong-peer')
      return false
    }

    return true
  }

  /** Tells the machine about a member, whether or not it has our password. */
  #reportMember(member: KnownMember): void {
    // This member has our password, but is not in `proven` because we cannot link to it. Reporting
    // it would make the machine count it as a member with a different password.
    if (this.#unlinkable.has(member)) {
      return
    }

    this.#runner.dispatch({
      kind: 'member',
      member: member.connectionId,
      hasOurPassword: this.proven.has(member),
      joinPosition: member.joinPosition,
      isPresent: member.attendance === 'present',
    })
  }

  #perform(effect: PasswordEffect): void {
    const { connection } = this.#room
    switch (effect.kind) {
      case 'enter':
        return this.#innerListener.entered(effect.again)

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
