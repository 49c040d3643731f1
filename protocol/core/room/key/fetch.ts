// One attempt to obtain a key from other members. It decides whom to ask, and when.
//
// Each member has a *slot*, a small number that the edge assigns. The slots form a tree, and we
// first ask our parent in it, so that nobody has to serve the whole room. After 1, 2, 4, 8 and 16
// *patiences* we ask one more member, while the earlier requests stay open. A patience is one
// second, or longer on an overloaded device: each request may cost a handshake, so a slow room must
// not make us ask faster.

import type { Random } from '../../base/machine-interface.ts'
import { pickOne } from '../../base/random.ts'
import { NEVER } from '../../base/units.ts'
import { CHILDREN_PER_MEMBER, FETCH_PATIENCES } from './limits.ts'
import { type MemberEntry, nearestAncestor } from './members.ts'
import type { LogPosition } from './types.ts'

/** The number of requests that fit into a fetch. The next would be due just as the fetch fails. */
const REQUESTS_MAX = 6

/**
 * Every member could ask the key's source, which would overload it. A member far from the root of
 * the tree therefore asks this many others before it falls back on the source.
 */
const REQUESTS_BEFORE_SOURCE = 3

export interface FetchOptions {
  /** A key id, or `CURRENT` for whichever key the room uses now. */
  readonly wanted: string
  /** The member that announced or used the key, and must therefore have it. */
  readonly source?: string
  /** Selects the members that should have the key too. */
  mayHold(member: MemberEntry): boolean
  /** Where in the log the key was made. We advance it ourselves for the joins after that. */
  readonly madeAt: LogPosition
  /** Our guess of the epoch's first holders. If it is right, the answer can omit that list. */
  readonly expectedFounders?: readonly string[] | undefined
}

export class Fetch {
  readonly options: FetchOptions
  readonly startedAtMs: number
  /** True once any member has acknowledged a request, which shows that it is not frozen. */
  hasReachedAnyone = false
  readonly #askedMembers = new Set<string>()
  readonly #unanswered = new Set<string>()
  /**
   * How many of the scheduled requests have come due. A request that replaces a failed one is not
   * counted.
   */
  #roundCount = 0
  #lastRoundAtMs: number
  /**
   * True if every member that we asked has answered in vain or is gone. We then ask another at
   * once.
   */
  #needsReplacement = false

  constructor(options: FetchOptions, nowMs: number) {
    this.options = options
    this.startedAtMs = nowMs
    this.#lastRoundAtMs = nowMs
  }

  /** True if no request is waiting for an answer. */
  get isIdle(): boolean {
    return this.#unanswered.size === 0
  }

  failsAtMs(patienceMs: number): number {
    return this.startedAtMs + FETCH_PATIENCES * patienceMs
  }

  nextRoundAtMs(patienceMs: number): number {
    if (this.#roundCount >= REQUESTS_MAX) {
      return NEVER
    }

    // The gaps between rounds are 0, 1, 1, 2, 4 and 8 patiences. Counting from the last round keeps
    // a tab that was suspended from catching up all at once.
    const patiences = this.#roundCount === 0 ? 0 : 2 ** Math.max(0, this.#roundCount - 2)
    return this.#lastRoundAtMs + patiences * patienceMs
  }

  isDue(patienceMs: number, nowMs: number): boolean {
    return this.#needsReplacement || this.nextRoundAtMs(patienceMs) <= nowMs
  }

  /**
   * Returns the hash of the member to ask now, if there is one, and records the request as open.
   * The caller must have checked `isDue`.
   */
  next(
    ownSlot: number,
    reachable: readonly MemberEntry[],
    random: Random,
    nowMs: number,
  ): string | undefined {
    if (!this.#needsReplacement) {
      this.#roundCount += 1
      this.#lastRoundAtMs = nowMs
    }

    this.#needsReplacement = false

    if (this.#askedMembers.size >= REQUESTS_MAX) {
      return undefined
    }

    const chosen = this.#choose(ownSlot, reachable, random)
    if (chosen !== undefined) {
      this.#askedMembers.add(chosen.hash)
      this.#unanswered.add(chosen.hash)
    }

    return chosen?.hash
  }

  /** Closes the request to a member. Returns false if there was none, so each is answered once. */
  close(member: string): boolean {
    const wasOpen = this.#unanswered.delete(member)
    if (wasOpen && this.isIdle) {
      this.#needsReplacement = true
    }

    return wasOpen
  }

  /** Prefers our parent in the tree, then the key's source, and otherwise picks at random. */
  #choose(
    ownSlot: number,
    reachable: readonly MemberEntry[],
    random: Random,
  ): MemberEntry | undefined {
    const unasked = reachable.filter(({ hash }) => !this.#askedMembers.has(hash))
    const candidates = unasked.filter(this.options.mayHold)
    const isFirstRequest = this.#askedMembers.size === 0

    const parent = isFirstRequest ? nearestAncestor(ownSlot, candidates) : undefined
    if (parent !== undefined) {
      return parent
    }

    const source = unasked.find(({ hash }) => hash === this.options.source)
    const isNearRoot = ownSlot <= CHILDREN_PER_MEMBER
    const prefersSource =
      isFirstRequest || isNearRoot || this.#askedMembers.size >= REQUESTS_BEFORE_SOURCE
    if (source !== undefined && prefersSource) {
      return source
    }

    return pickOne(candidates, random) ?? source
  }
}
