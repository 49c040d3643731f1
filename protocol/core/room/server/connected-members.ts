// The members of a room that have a socket.
//
// The Durable Object owns the sockets and lists them in a `MemberDirectory`. When the room's
// machine removes one, it only emits an effect, and the directory lists that member until the
// effect has been performed. This class hides such members in the meantime.

import { equalBytes } from '../../base/bytes.ts'
import type { MemberDirectory, RemovalNotice, RemovalReason, RoomEffect } from './host-interface.ts'
import type { ConnectedMember, Endpoint } from './member.ts'

export class ConnectedMembers {
  readonly #directory: MemberDirectory
  readonly #emit: (effect: RoomEffect) => void
  readonly #removed = new WeakSet<ConnectedMember>()

  constructor(directory: MemberDirectory, emit: (effect: RoomEffect) => void) {
    this.#directory = directory
    this.#emit = emit
  }

  wasRemoved(member: ConnectedMember): boolean {
    return this.#removed.has(member)
  }

  all(): ConnectedMember[] {
    return [...this.#directory.all()].filter((member) => !this.wasRemoved(member))
  }

  /** Looks up a member by the number with which frames refer to it. */
  at(address: number): ConnectedMember | undefined {
    const member = this.#directory.at(address)
    return member === undefined || this.wasRemoved(member) ? undefined : member
  }

  /** The peer's connections: one for each of its tabs and devices. */
  ofPeer(peer: Uint8Array): ConnectedMember[] {
    return this.#directory.ofPeer(peer).filter((member) => !this.wasRemoved(member))
  }

  find({ peer, session }: Endpoint): ConnectedMember | undefined {
    return this.ofPeer(peer).find((member) => equalBytes(member.session, session))
  }

  /** Has the member's socket removed, unless that has happened already. */
  remove(member: ConnectedMember, reason: RemovalReason, notice: RemovalNotice): void {
    if (!this.wasRemoved(member)) {
      this.#removed.add(member)
      this.#emit({ kind: 'remove', member, reason, ...notice })
    }
  }
}
