// The members that a client has seen in a room, including itself, and the tree along which they
// pass room keys to each other. The machine in this folder (machine.ts) keeps the table up to date.
// Members are identified by their *member hashes*, which are new for each join.
//
// A member's *slot* is a small number that the edge assigns. It is the member's place in that tree,
// and decides its turn when the room needs a new *epoch* (a fresh key).

import { BoundedMap } from '../../base/bounded-map.ts'
import { FULL, type Rate, take } from '../../base/token-bucket.ts'
import { CHILDREN_PER_MEMBER, FORMER_MEMBERS_MAX } from './limits.ts'
import { isAfter } from './position.ts'
import type { LogPosition } from './types.ts'

/** What the edge says about a member. */
export interface MemberEntry {
  readonly hash: string
  /** The peer id and connection id that the member's link must have proved. */
  readonly endpoint: string
  readonly slot: number
  readonly joinedAt: LogPosition
  /** False while the member is reconnecting to the edge. */
  readonly isReachable: boolean
}

/** A member's entry, together with what we have observed of its behaviour. */
export interface ObservedMember {
  entry: MemberEntry
  /** For a former member, the time from which we may not send under a key that it holds. */
  excludedAtMs?: number | undefined
  /** The id of the key under which the member's presence in the roster is encrypted. */
  presenceId?: string
  /** The last key that this member used and nobody gave us. */
  unavailableKeyId?: string | undefined
  /** Until this time, we ignore the new epochs that the member announces. */
  distrustedUntilMs?: number
  readonly limits: RateLimits
}

/** Limits how often somebody can make us do something. Each `Rate` has a bucket of its own. */
export class RateLimits {
  readonly #paidUntilMs = new Map<Rate, number>()

  allows(rate: Rate, nowMs: number): boolean {
    return this.#take(rate, nowMs).ok
  }

  /** Counts one event against the rate. Returns false, and counts nothing, if it is exceeded. */
  charge(rate: Rate, nowMs: number): boolean {
    const result = this.#take(rate, nowMs)
    if (result.ok) {
      this.#paidUntilMs.set(rate, result.paidUntilMs)
    }

    return result.ok
  }

  #take(rate: Rate, nowMs: number) {
    return take(this.#paidUntilMs.get(rate) ?? FULL, rate, 1, nowMs)
  }
}

export class MemberTable {
  readonly #self: string
  readonly #present = new Map<string, ObservedMember>()
  readonly #former = new BoundedMap<string, ObservedMember>(FORMER_MEMBERS_MAX)

  constructor(self: string) {
    this.#self = self
  }

  get size(): number {
    return this.#present.size
  }

  /** Returns a member that is in the room now, even if it is reconnecting. */
  present(hash: string): ObservedMember | undefined {
    return this.#present.get(hash)
  }

  /** Returns a present or former member. */
  known(hash: string): ObservedMember | undefined {
    return this.#present.get(hash) ?? this.#former.get(hash)
  }

  all(): ObservedMember[] {
    return [...this.#present.values()]
  }

  /** Adds a member or updates its entry. Its rate limits survive a leave. */
  set(entry: MemberEntry): void {
    const member: ObservedMember = this.known(entry.hash) ?? { entry, limits: new RateLimits() }

    member.entry = entry
    member.excludedAtMs = undefined
    this.#former.delete(entry.hash)
    this.#present.set(entry.hash, member)
  }

  /**
   * Makes a member a former one, under whose keys we may send until `excludedAtMs`. Returns false
   * if it was not in the room.
   */
  remove(hash: string, excludedAtMs: number): boolean {
    const member = this.#present.get(hash)
    if (member === undefined) {
      return false
    }

    member.excludedAtMs = excludedAtMs
    this.#present.delete(hash)
    this.#former.set(hash, member)

    return true
  }

  /** Ends the time for which we may still send under the keys that former members hold. */
  excludeFormer(nowMs: number): void {
    for (const member of this.#former.values()) {
      member.excludedAtMs = Math.min(member.excludedAtMs ?? nowMs, nowMs)
    }
  }

  /** The sorted hashes of the present members that had joined by this point in the room's log. */
  foundersAt(position: LogPosition): string[] {
    return this.all()
      .filter(({ entry }) => !isAfter(entry.joinedAt, position))
      .map(({ entry }) => entry.hash)
      .sort()
  }

  /**
   * Returns the members for which a key that was made at the given position must be advanced, in
   * the order of the log. These are the present members, and those that have joined and left since
   * then. `KeyChain.admit` skips the ones that hold the key already.
   */
  holdersSince(position: LogPosition): string[] {
    const joinedAndLeft = [...this.#former.values()].filter(({ entry }) =>
      isAfter(entry.joinedAt, position),
    )

    return inLogOrder([...this.all(), ...joinedAndLeft].map(({ entry }) => entry))
  }

  /** The other members that we can reach through the edge. */
  reachable(): MemberEntry[] {
    return this.all()
      .map(({ entry }) => entry)
      .filter(({ hash, isReachable }) => isReachable && hash !== this.#self)
  }

  /** The number of reachable members that should start an epoch before we do. */
  countAhead(slot: number): number {
    return this.reachable().filter((entry) => entry.slot < slot).length
  }
}

/** Returns the members' hashes in the order in which they joined. */
export function inLogOrder(entries: readonly MemberEntry[]): string[] {
  return [...entries].sort((a, b) => a.joinedAt.index - b.joinedAt.index).map(({ hash }) => hash)
}

/** Returns the nearest candidate above the given slot in the tree of slots. */
export function nearestAncestor(
  slot: number,
  candidates: readonly MemberEntry[],
): MemberEntry | undefined {
  let ancestorSlot = slot

  while (ancestorSlot > 0) {
    ancestorSlot = Math.floor((ancestorSlot - 1) / CHILDREN_PER_MEMBER)

    const ancestor = candidates.find((candidate) => candidate.slot === ancestorSlot)
    if (ancestor !== undefined) {
      return ancestor
    }
  }

  return undefined
}
