// One attempt to obtain a room's encryption key from other members. It decides whom to ask, and
// when.
//
// Each member has a *slot*, a small number that the edge assigns. The slots form a tree, and we
// first ask our parent in it, so that nobody has to serve the whole room. In each further *round*
// we ask one more member, while the earlier requests stay open.
//
// All waits are multiplied by `slowdown`, which exceeds 1 on an overloaded device. Each request may
// cost a handshake, so asking at the normal pace would add to the overload.

import type { Random } from '../../base/machine-interface.ts'
import { pickOne } from '../../base/random.ts'
import { NEVER } from '../../base/units.ts'
import { CHILDREN_PER_MEMBER, FETCH_TIMEOUT_MS, UNDELIVERED_TIMEOUT_MS } from './limits.ts'
import type { MemberEntry } from './members.ts'
import type { LogPosition, MemberHash } from './types.ts'

/** The time between each round and the one before it. */
const ROUND_GAPS_MS = [0, 1_000, 1_000, 2_000, 4_000, 8_000]
/** Maximum number of members that one fetch asks. */
const REQUESTS_MAX = 6

/**
 * Every member could ask the key's source, which would overload it. A member far from the root of
 * the tree therefore falls back on the source only after this many requests.
 */
const REQUESTS_BEFORE_SOURCE = 3

export interface FetchOptions {
  /** A key id, or `CURRENT` (messages.ts) for whichever key the room uses now. */
  readonly wanted: string
  /** The member that announced or used the key, and must therefore have it. */
  readonly source?: MemberHash
  /** Selects the other members that are worth asking. */
  shouldAsk(member: MemberEntry): boolean

  // The remaining fields are only carried for key-fetcher.ts, which sends and checks the messages.

  /** A position in the room's log. The key that we get may not cover those who joined after it. */
  readonly position: LogPosition
  /** The members that we expect to be the key's first holders, if we can tell. */
  readonly expectedFounders?: readonly MemberHash[] | undefined
}

export class Fetch {
  readonly options: FetchOptions
  readonly startedAtMs: number
  #hasReachedAnyone = false
  readonly #askedMembers = new Set<MemberHash>()
  readonly #unanswered = new Set<MemberHash>()
  #roundCount = 0
  #lastRoundAtMs: number
  /** True if the last open request has ended in vain. We then ask another member at once. */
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

  failsAtMs(slowdown: number): number {
    return this.startedAtMs + FETCH_TIMEOUT_MS * slowdown
  }

  /**
   * The deadline for a newcomer, which can make a key of its own instead. It gives up early if no
   * member has even received a request, as when their tabs are frozen.
   */
  newcomerFailsAtMs(slowdown: number): number {
    const timeoutMs = this.#hasReachedAnyone ? FETCH_TIMEOUT_MS : UNDELIVERED_TIMEOUT_MS
    return this.startedAtMs + timeoutMs * slowdown
  }

  nextRoundAtMs(slowdown: number): number {
    // Counting from the last round keeps a tab that was suspended from catching up all at once.
    const gapMs = ROUND_GAPS_MS[this.#roundCount]
    return gapMs === undefined ? NEVER : this.#lastRoundAtMs + gapMs * slowdown
  }

  isDue(slowdown: number, nowMs: number): boolean {
    return this.#needsReplacement || this.nextRoundAtMs(slowdown) <= nowMs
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
  ): MemberHash | undefined {
    // A replacement comes between the rounds. A round counts even if it finds nobody to ask.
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

  awaits(member: MemberHash): boolean {
    return this.#unanswered.has(member)
  }

  /** Stops waiting for a member, because it has answered or cannot be reached. */
  endRequest(member: MemberHash): void {
    const wasOpen = this.#unanswered.delete(member)
    if (wasOpen && this.isIdle) {
      this.#needsReplacement = true
    }
  }

  /**
   * The first request goes to our nearest ancestor, or to the source if none is available. Later
   * ones go to the source once we may fall back on it, and otherwise to a random member.
   */
  #choose(
    ownSlot: number,
    reachable: readonly MemberEntry[],
    random: Random,
  ): MemberEntry | undefined {
    const unasked = reachable.filter(({ hash }) => !this.#askedMembers.has(hash))
    const candidates = unasked.filter(this.options.shouldAsk)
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

/** Returns the nearest candidate above the given slot in the tree of slots. */
function nearestAncestor(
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
