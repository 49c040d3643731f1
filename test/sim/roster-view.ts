// Reconstructs a member's view of a room purely from the frames that it received. It throws if the
// room announces a member twice, removes one that was not there, or skips an entry of its log
// (invariant 3 of protocol/core/room/server/machine.ts). It uses no platform API, so tests in Node,
// in workerd and in the simulator can share it.

import { toMapKey } from '../../protocol/core/base/encoding.ts'
import { isOwnEntry } from '../../protocol/core/room/origin.ts'
import type { Frame, FrameOf, RosterMember } from '../../protocol/core/wire/frames.ts'
import { toHex } from '../core/wire/notation.ts'

export class RosterView {
  /** The connected members. */
  readonly members = new Map<number, RosterMember>()
  readonly reconnecting = new Map<number, RosterMember>()
  readonly #connections = new Set<string>()
  address: number | undefined
  complete = false
  resumed = false
  logId = 0
  position = 0

  receive(frame: Frame): void {
    const isReplayed =
      !this.complete && ['joined', 'left', 'logged', 'appended', 'revoked'].includes(frame.kind)
    if (isReplayed) {
      return // The roster that follows already reflects this entry.
    }

    switch (frame.kind) {
      case 'welcome':
        return this.#reset(frame)

      case 'roster':
        if (this.address === undefined || this.complete) {
          throw new Error(
            'a roster frame arrived before the welcome or after the last roster frame',
          )
        }

        for (const member of frame.members) {
          this.#add(member)
        }

        this.complete = frame.last
        return

      case 'joined':
        this.#advance(frame.member.joinPosition)
        return this.#add(frame.member)

      case 'left':
        this.#advance(frame.position)
        return this.#remove(frame)

      case 'logged':
        this.#requireMember(frame.address)
        return this.#advance(frame.position)

      case 'appended':
      case 'revoked':
        return this.#advance(frame.position)

      case 'reconnecting':
        this.reconnecting.set(frame.address, this.#requireMember(frame.address))
        this.members.delete(frame.address)
        return

      case 'returned':
        return this.#returned(frame.member)

      case 'metadata':
        this.members.set(frame.address, {
          ...this.#requireMember(frame.address),
          metadata: frame.metadata,
        })
        return

      case 'relay':
      case 'signal':
      case 'broadcast':
        // The room allows a member to send messages to itself.
        if (frame.address !== this.address) {
          this.#requireMember(frame.address)
        }
        return
    }
  }

  /**
   * Returns all other members as sorted text, for comparison with other views and with the room's
   * actual state.
   */
  peers(): string[] {
    return [...this.members.values()].map(describeMember).sort()
  }

  #reset({ address, resumed, logId, position }: FrameOf<'welcome'>): void {
    this.logId = logId
    this.position = position
    this.reconnecting.clear()
    this.members.clear()
    this.#connections.clear()
    this.address = address
    this.complete = false
    this.resumed = resumed
  }

  #advance(position: number): void {
    if (position !== this.position + 1) {
      throw new Error(`entry ${position} of the log followed entry ${this.position}`)
    }

    this.position = position
  }

  #returned(member: RosterMember): void {
    const known = this.reconnecting.get(member.address) ?? this.#requireMember(member.address)
    if (connectionKey(known) !== connectionKey(member)) {
      throw new Error(`another connection returned to address ${member.address}`)
    }

    this.reconnecting.delete(member.address)
    this.members.set(member.address, member)
  }

  #add(member: RosterMember): void {
    if (this.address === undefined) {
      throw new Error('a member was announced before the welcome frame arrived')
    }

    if (isOwnEntry(member) && member.address === this.address) {
      return
    }

    if (member.address === this.address) {
      throw new Error('a member was announced to itself')
    }

    if (this.members.has(member.address) || this.reconnecting.has(member.address)) {
      throw new Error(`address ${member.address} was announced twice`)
    }

    const connection = connectionKey(member)
    if (this.#connections.has(connection)) {
      throw new Error('a connection was announced twice')
    }

    this.#connections.add(connection)
    const list = member.connectedAtMs === 0 ? this.reconnecting : this.members
    list.set(member.address, member)
  }

  #remove({ address, reason }: FrameOf<'left'>): void {
    const member = this.members.get(address) ?? this.reconnecting.get(address)
    if (member === undefined) {
      throw new Error(`address ${address} left (${reason}) but was not in the room`)
    }

    this.members.delete(address)
    this.reconnecting.delete(address)
    this.#connections.delete(connectionKey(member))
  }

  #requireMember(address: number): RosterMember {
    const member = this.members.get(address)
    if (member === undefined) {
      throw new Error(`a frame refers to address ${address}, which is not in the room`)
    }

    return member
  }
}

export function describeMember({
  address,
  peer,
  session,
  metadata,
}: Pick<RosterMember, 'address' | 'peer' | 'session' | 'metadata'>): string {
  return [address, ...[peer, session, metadata].map(toHex)].join(' ')
}

function connectionKey({ peer, session }: RosterMember): string {
  return toMapKey(peer) + toMapKey(session)
}
