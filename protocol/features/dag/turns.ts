// The voting members of a DAG (its *validators*) take turns to propose the next batch of changes,
// so that their proposals rarely compete. This class times the turns for one decision, on behalf of
// the DAG's state machine (machine.ts). If a validator's proposal is not decided within its turn,
// the next validator makes its own.
//
// The turns decide two things: when we may propose, and when we may approve another's proposal.
// Each is timed from its own start, because others may have something to propose before we do.

/** How long a validator has to get its proposal decided, before the next one makes its own. */
export const TURN_MS = 3_000
/**
 * We wait this many times longer for our own turn while the vote is probably just slow: when
 * messages await verification, or we have approved a proposal. We do not wait forever, because a
 * hostile proposer may have shown its batch to too few validators.
 */
const TURN_STRETCH = 4

export class Turns {
  /** Whether we have proposed, and approved, a batch for this decision. */
  #hasProposed = false
  #hasApproved = false
  readonly #self: string
  readonly #earlierDecisions: number
  readonly #listOthers: () => readonly string[]
  /** When the first turn starts, for proposing. It is set once we have something to propose. */
  #firstTurnAtMs: number | undefined
  /** When the first turn starts, for approving: once we have applied the previous decision. */
  #caughtUpAtMs: number | undefined

  /** `listOthers` returns the other validators that are present. */
  constructor(self: string, earlierDecisions: number, listOthers: () => readonly string[]) {
    this.#self = self
    this.#earlierDecisions = earlierDecisions
    this.#listOthers = listOthers
  }

  // ---- proposing --------------------------------------------------------------------------------

  get hasProposed(): boolean {
    return this.#hasProposed
  }

  get isScheduled(): boolean {
    return this.#firstTurnAtMs !== undefined
  }

  /** Undefined unless the first turn is still to come. */
  findFirstTurnAfter(nowMs: number): number | undefined {
    return (this.#firstTurnAtMs ?? nowMs) > nowMs ? this.#firstTurnAtMs : undefined
  }

  /** Starts the wait for our turn. Call this once we have something to propose. */
  schedule(firstTurnAtMs: number): void {
    this.#firstTurnAtMs = firstTurnAtMs
  }

  /** `hasBacklog` is true while messages await verification. */
  hasOurTurnBegun(nowMs: number, hasBacklog: boolean): boolean {
    if (this.#firstTurnAtMs === undefined) {
      return false
    }

    const stretch = this.#hasApproved || hasBacklog ? TURN_STRETCH : 1
    return nowMs >= this.#firstTurnAtMs + this.#waitMs(this.#self) * stretch
  }

  recordProposal(): void {
    this.#hasProposed = true
  }

  /** Lets us propose again after a pause, because our proposal has failed. */
  scheduleRetry(nowMs: number): void {
    this.#hasProposed = false
    this.schedule(nowMs + TURN_MS)
  }

  // ---- approving --------------------------------------------------------------------------------

  /** Notes that we have applied the previous decision. Only the first call has an effect. */
  markCaughtUp(nowMs: number): void {
    this.#caughtUpAtMs ??= nowMs
  }

  /**
   * Returns true once the proposer's turn has come. If we approved proposals out of turn, a quick
   * hostile proposer could win every decision, and omit a change until it expires.
   */
  mayApprove(proposer: string, nowMs: number): boolean {
    return this.#caughtUpAtMs !== undefined && nowMs >= this.#caughtUpAtMs + this.#waitMs(proposer)
  }

  recordApproval(): void {
    this.#hasApproved = true
  }

  /** Returns how long a validator must wait for its turn. One that is not here comes last. */
  #waitMs(validator: string): number {
    const present = [...new Set([this.#self, ...this.#listOthers()])].sort()
    const index = present.indexOf(validator)

    // The order rotates with each decision.
    const position = index < 0 ? present.length : (index + this.#earlierDecisions) % present.length
    return position * TURN_MS
  }
}
