// Reconstructs a member's view of a room purely from the frames that it received. It throws if the
// room gives one address to two members, reports a change that cannot happen, or lets its time run
// backwards (invariants 2 and 3 of protocol/rooms/server/machine.ts). It uses no platform API,
// so tests in Node and in workerd can share it.

import type { Frame, RosterMember } from '../../protocol/core/wire/frames.ts'
import { isOwnEntry } from '../../protocol/rooms/origin.ts'
import { toHex } from '../core/wire/notation.ts'

export class RosterView {
  /** The connected members. */
  readonly members = new Map<number, RosterMember>()
  readonly reconnecting = new Map<number, RosterMember>()
  address: number | undefined
  complete = false
  resumed = false
  /** The latest time that the room has stated. */
  positionMs = 0

  receive(frame: Frame): void {
    switch (frame.kind) {
      case 'welcome':
        this.reconnecting.clear()
        this.members.clear()
        this.address = frame.address
        this.complete = false
        this.resumed = frame.resumed
        this.positionMs = frame.joinedAtMs
        return

      case 'roster':
        if (this.address === undefined || this.complete) {
          throw new Error('a roster frame arrived before the welcome or after the last one')
        }

        for (const member of frame.members.filter((listed) => !isOwnEntry(listed))) {
          if (this.#find(member.address) !== undefined) {
            throw new Error(`address ${member.address} was listed twice`)
          }

          this.#apply(member)
        }

        this.complete = frame.last
        return

      case 'member':
        this.#advance(frame.member.changedAtMs)
        return this.#applyChange(frame.member)

      // A replayed frame may come from a member that has left.
      case 'logged':
        if (this.complete) {
          this.#requireMember(frame.address)
          this.#advance(frame.atMs)
        }
        return

      case 'metadata':
        this.members.set(frame.address, {
          ...this.#requireMember(frame.address),
          metadata: frame.metadata,
        })
        return

      case 'relay':
      case 'broadcast':
        // The room allows a member to send messages to itself.
        if (frame.address !== this.address) {
          this.#requireMember(frame.address)
        }
        return
    }
  }

  /** Returns all other connected members as sorted text, for comparisons. */
  peers(): string[] {
    return [...this.members.values()].map(describeMember).sort()
  }

  #advance(timeMs: number): void {
    if (timeMs < this.positionMs) {
      throw new Error(`the time ${timeMs} followed ${this.positionMs}`)
    }

    this.positionMs = timeMs
  }

  #applyChange(member: RosterMember): void {
    const { address, state, sinceMs } = member
    const known = this.#find(address)
    if (known !== undefined && known.sinceMs !== sinceMs) {
      throw new Error(`address ${address} was given to a second member`)
    }

    // A ban may concern a member that has already left.
    const isJoin = state === 'connected' && sinceMs === member.changedAtMs
    if (known === undefined && !isJoin && state !== 'revoked') {
      throw new Error(`address ${address} became ${state}, but was not in the room`)
    }

    this.#apply(member)
  }

  #apply(member: RosterMember): void {
    if (this.address === undefined || member.address === this.address) {
      throw new Error('a member was announced before the welcome, or to itself')
    }

    this.members.delete(member.address)
    this.reconnecting.delete(member.address)

    if (member.state === 'connected') {
      this.members.set(member.address, member)
    } else if (member.state === 'reconnecting') {
      this.reconnecting.set(member.address, member)
    }
  }

  #find(address: number): RosterMember | undefined {
    return this.members.get(address) ?? this.reconnecting.get(address)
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

/** Returns the listings of the `member` frames, or only those with this state. */
export function changesIn(frames: readonly Frame[], state?: RosterMember['state']): RosterMember[] {
  return frames
    .flatMap((frame) => (frame.kind === 'member' ? [frame.member] : []))
    .filter((member) => state === undefined || member.state === state)
}
