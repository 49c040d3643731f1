// One attempt to obtain a room's encryption key from other members. It decides whom to ask, and
// when. Members are identified by a hash.
//
// Each member has a *slot*, a small number that the edge assigns. The slots form a tree, and we
// first ask our parent in it, so that nobody has to serve the whole room. In each further *round*
// we ask one more member, while the earlier requests stay open.
//
// Time is counted in *patiences*. A patience is one second, or longer on an overloaded device: each
// request may cost a handshake, so a slow room must not make us ask faster.

import type { Random } from '../../base/machine-interface.ts'
import { pickOne } from '../../base/random.ts'
import { NEVER } from '../../base/units.ts'
import { CHILDREN_PER_MEMBER, FETCH_PATIENCES, SILENCE_PATIENCES } from './limits.ts'
import { type MemberEntry, nearestAncestor } from './members.ts'
import type { LogPosition } from './types.ts'

/** The patiences between each round and the one before it. */
const ROUND_GAPS = [0, 1, 1, 2, 4, 8]
/** Maximum number of members that one fetch asks. */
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
  /** Where in the room's log the key was made. We advance the key for each later join. */
  readonly madeAt: LogPosition
  /** Our guess of the key's first holders. If it is right, the answer can omit that list. */
  readonly expectedFounders?: readonly string[] | undefined
}

export class Fetch {
  readonly options: FetchOptions
  readonly startedAtMs: number
  #hasReachedAnyone = false
  readonly #askedMembers = new Set<string>()
  readonly #unanswered = new Set<string>()
  /** A request that replaces a failed one does not count as a round. */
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

  /** Like `failsAtMs`, but earlier while no member has even received one of our requests. */
  failsEarlyAtMs(patienceMs: number): number {
    const patiences = this.#hasReachedAnyone ? FETCH_PATIENCES : SILENCE_PATIENCES
    return this.startedAtMs + patiences * patienceMs
  }

  nextRoundAtMs(patienceMs: number): number {
    // Counting from the last round keeps a tab that was suspended from catching up all at once.
    const gap = ROUND_GAPS[this.#roundCount]
    return gap === undefined ? NEVER : this.#lastRoundAtMs + gap * patienceMs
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

  onRequestDelivered(): void {
    this.#hasReachedAnyone = true
  }

  /** Closes the request to a member. Returns false if none was open. */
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
