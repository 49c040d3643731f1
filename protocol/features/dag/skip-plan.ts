// A member of a DAG that is behind asks the voting members (*validators*) for the next decided
// batch of changes. A validator that no longer has the batch offers a later *checkpoint*, which is
// the resulting state. This class decides for sync-client.ts when to give up on the batch, and skip
// to such a checkpoint.
//
// Skipping is a last resort, because the application then misses `final` events and the outcomes of
// our own changes. There are three stages:
//
// 1. While the offers are so few that all could be from hostile validators, we ask another one.
// 2. Beyond that, an honest validator lacks the batch. It may just have restarted, so we ask all
//    the remaining ones, and schedule the skip for a little later.
// 3. We skip once that time has come, or once the remaining ones have all made an offer too.

import { NEVER } from '../../core/base/units.ts'
import { hostileMax } from './limits.ts'
import type { Peer } from './requests.ts'

/** How long we wait for a batch after enough validators have offered a checkpoint instead. */
const SKIP_WAIT_MS = 12_000

/**
 * Whom to ask for the batch next. `peers` are the validators that may still have it. For `ask-one`,
 * the caller picks one of them, if there are any.
 */
export type NextRequest =
  | { readonly kind: 'ask-one' | 'ask-all'; readonly peers: readonly Peer[] }
  | { readonly kind: 'ask-nobody' }

export class SkipPlan {
  /** The validators who have offered a checkpoint. */
  readonly #offeredBy = new Set<string>()
  #skipAtMs = NEVER

  get #isSkipScheduled(): boolean {
    return this.#skipAtMs !== NEVER
  }

  /** True if we now accept a checkpoint in place of the batch. */
  isDue(nowMs: number): boolean {
    return nowMs >= this.#skipAtMs
  }

  /** Records an offer. `present` lists the other validators that we can ask. */
  addOffer(
    sender: Peer,
    present: readonly Peer[],
    validatorCount: number,
    nowMs: number,
  ): NextRequest {
    const isRepeat = this.#offeredBy.has(sender.id)
    this.#offeredBy.add(sender.id)

    const mayHaveBatch = present.filter(({ id }) => !this.#offeredBy.has(id))

    // So far, the offers prove nothing, so we try another validator. A repeated offer triggers no
    // request, or a hostile validator could make us send any number of them.
    const mayAllBeHostile = this.#offeredBy.size <= hostileMax(validatorCount)
    if (mayAllBeHostile) {
      return isRepeat ? { kind: 'ask-nobody' } : { kind: 'ask-one', peers: mayHaveBatch }
    }

    // Nobody is left to wait for.
    if (mayHaveBatch.length === 0) {
      this.#skipAtMs = nowMs
      return { kind: 'ask-nobody' }
    }

    // The others have been asked already, and their time is running.
    if (this.#isSkipScheduled) {
      return { kind: 'ask-nobody' }
    }

    this.#skipAtMs = nowMs + SKIP_WAIT_MS
    return { kind: 'ask-all', peers: mayHaveBatch }
  }

  /** Returns the validators to which a repeated request for the batch may go. */
  choosePeers(present: readonly Peer[]): readonly Peer[] {
    if (!this.#isSkipScheduled) {
      return present
    }

    // We do not keep the checkpoints that we are offered. To skip, we need one to be sent again.
    const withCheckpoint = present.filter(({ id }) => this.#offeredBy.has(id))
    return withCheckpoint.length > 0 ? withCheckpoint : present
  }

  reset(): void {
    this.#offeredBy.clear()
    this.#skipAtMs = NEVER
  }
}
