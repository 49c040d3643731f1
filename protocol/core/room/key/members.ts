// The members that a client has seen in a room, including itself. machine.ts keeps the table up to
// date from the room's *log*, the edge's numbered sequence of joins and leaves.
//
// Members share an encryption key. One that leaves still knows it, so the others may go on sending
// under that key only for a short *grace period*.

import { BoundedMap } from '../../base/bounded-map.ts'
import { FORMER_MEMBERS_MAX } from './limits.ts'
import { isAfter } from './position.ts'
import { RateLimits } from './rate-limits.ts'
import type { LogPosition, MemberHash } from './types.ts'

/** What the edge says about a member. */
export interface MemberEntry {
  readonly hash: MemberHash
  /** The peer id and connection id that the member's link must have proved. */
  readonly endpoint: string
  /** A small number that the edge assigns. Lower slots go first when the room needs a fresh key. */
  readonly slot: number
  readonly joinedAt: LogPosition
  /** False while the member is reconnecting to the edge. */
  readonly isReachable: boolean
}

/** A member's entry, together with what we have observed of its behaviour. */
export interface ObservedMember {
  entry: MemberEntry
  /** For a former member, when its grace period ends. */
  graceEndMs?: number | undefined
  /** The key with which the member has encrypted its published presence. */
  presenceKeyId?: string
  /** The last key that this member used and nobody gave us. */
  unavailableKeyId?: string | undefined
  /** Until this time, we ignore the fresh keys that the member announces. */
  distrustedUntilMs?: number
  readonly limits: RateLimits
}

export class MemberTable {
  readonly #self: MemberHash
  readonly #present = new Map<MemberHash, ObservedMember>()
  readonly #former = new BoundedMap<MemberHash, ObservedMember>(FORMER_MEMBERS_MAX)

  constructor(self: MemberHash) {
    this.#self = self
  }

  get size(): number {
    return this.#present.size
  }

  /** Returns a member that is in the room now, even if it is reconnecting. */
  findPresent(hash: MemberHash): ObservedMember | undefined {
    return this.#present.get(hash)
  }

  /** Returns a present or former member. */
  find(hash: MemberHash): ObservedMember | undefined {
    return this.#present.get(hash) ?? this.#former.get(hash)
  }

  allPresent(): ObservedMember[] {
    return [...this.#present.values()]
  }

  /** Adds a member or updates its entry. Its rate limits survive a leave. */
  set(entry: MemberEntry): void {
    const member: ObservedMember = this.find(entry.hash) ?? { entry, limits: new RateLimits() }

    member.entry = entry
    member.graceEndMs = undefined
    this.#former.delete(entry.hash)
    this.#present.set(entry.hash, member)
  }

  /** Makes a member a former one. Returns false if it was not in the room. */
  remove(hash: MemberHash, graceEndMs: number): boolean {
    const member = this.#present.get(hash)
    if (member === undefined) {
      return false
    }

    member.graceEndMs = graceEndMs
    this.#present.delete(hash)
    this.#former.set(hash, member)

    return true
  }

  /** Ends the grace periods of all former members now. */
  endGracePeriods(nowMs: number): void {
    for (const member of this.#former.values()) {
      member.graceEndMs = Math.min(member.graceEndMs ?? nowMs, nowMs)
    }
  }

  /** The sorted hashes of the present members that had joined by this point in the room's log. */
  joinedBy(position: LogPosition): MemberHash[] {
    return this.allPresent()
      .filter(({ entry }) => !isAfter(entry.joinedAt, position))
      .map(({ entry }) => entry.hash)
      .sort()
  }

  /**
   * The present members, and the former ones that joined after this point, in the order of their
   * joins.
   */
  presentOrJoinedSince(position: LogPosition): MemberHash[] {
    const joinedAndLeft = [...this.#former.values()].filter(({ entry }) =>
      isAfter(entry.joinedAt, position),
    )

    return hashesInJoinOrder([...this.allPresent(), ...joinedAndLeft].map(({ entry }) => entry))
  }

  /** The other members that we can reach through the edge. */
  reachable(): MemberEntry[] {
    return this.allPresent()
      .map(({ entry }) => entry)
      .filter(({ hash, isReachable }) => isReachable && hash !== this.#self)
  }
}

export function hashesInJoinOrder(entries: readonly MemberEntry[]): MemberHash[] {
  return [...entries].sort((a, b) => a.joinedAt.index - b.joinedAt.index).map(({ hash }) => hash)
}
