// Reconstructs a member's view of a room purely from the frames that it received. It throws if the
// room announces a member twice, or removes one that was not there (invariant 3 of
// protocol/core/room/server/machine.ts). It uses no platform API, so tests in Node, in workerd and
// in the simulator can share it.

import { isOwnEntry } from '../../protocol/core/room/origin.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../protocol/core/webrtc/negotiation/limits.ts'
import type { Frame, FrameOf, RosterMember } from '../../protocol/core/wire/frames.ts'
import { toHex } from '../core/wire/notation.ts'

export class RosterView {
  readonly members = new Map<number, RosterMember>()
  readonly #connections = new Set<string>()
  address: number | undefined
  complete = false
  resumed = false

  receive(frame: Frame): void {
    switch (frame.kind) {
      case 'welcome':
        return this.#begin(frame.address, frame.resumed)
      case 'roster':
        if (this.address === undefined || this.complete)
          throw new Error(
            'a roster frame arrived before the welcome or after the last roster frame',
          )
        for (const member of frame.members) this.#add(member)
        this.complete = frame.last
        return
      case 'joined':
        return this.#join(frame.member)
      case 'left':
        return this.#remove(frame)
      case 'metadata':
        this.members.set(frame.address, { ...this.#known(frame.address), metadata: frame.metadata })
        return
      case 'relay':
      case 'signal':
      case 'broadcast':
        // The room allows a member to send messages to itself.
        if (frame.address !== this.address) this.#known(frame.address)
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

  #begin(address: number, resumed: boolean): void {
    this.members.clear()
    this.#connections.clear()
    this.address = address
    this.complete = false
    this.resumed = resumed
  }

  /** A large room announces a member again when it resumes. */
  #join(member: RosterMember): void {
    const known = this.members.get(member.address)
    const isLarge = this.members.size >= SMALL_ROOM_PEERS_MAX
    if (isLarge && known && connectionOf(known) === connectionOf(member))
      this.members.set(member.address, member)
    else this.#add(member)
  }

  #add(member: RosterMember): void {
    if (this.address === undefined)
      throw new Error('a member was announced before the welcome frame arrived')
    if (isOwnEntry(member) && member.address === this.address) return
    if (member.address === this.address) throw new Error('a member was announced to itself')
    if (this.members.has(member.address))
      throw new Error(`address ${member.address} was announced twice`)
    const connection = connectionOf(member)
    if (this.#connections.has(connection)) throw new Error('a connection was announced twice')
    this.#connections.add(connection)
    this.members.set(member.address, member)
  }

  #remove({ address, reason }: FrameOf<'left'>): void {
    const member = this.members.get(address)
    if (member === undefined)
      throw new Error(`address ${address} left (${reason}) but was not in the room`)
    this.members.delete(address)
    this.#connections.delete(connectionOf(member))
  }

  #known(address: number): RosterMember {
    const member = this.members.get(address)
    if (member === undefined)
      throw new Error(`a frame refers to address ${address}, which is not in the room`)
    return member
  }
}

export function describeMember({ address, peer, session, metadata }: RosterMember): string {
  return [address, ...[peer, session, metadata].map(toHex)].join(' ')
}

function connectionOf({ peer, session }: RosterMember): string {
  return toHex(peer) + toHex(session)
}
