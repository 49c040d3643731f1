// Decides when a device syncs the documents that the application does not have open.
// background-round.ts chooses the documents, and client/documents/list/background-sync.ts does the
// work.
//
// The work is done in rounds. Each syncs the catalogue, and then the documents that the device has
// a reason to sync. The first round of a page, and one round an hour, also *refreshes* a fixed
// number of documents, in case other members have changed them. The cost of an idle page therefore
// does not depend on how many documents the user has.
//
// The *catalogue* is the private document that lists all of a user's documents.

import { backoffMs } from '../core/base/backoff.ts'
import type { Machine } from '../core/base/machine-interface.ts'
import { HOUR_MS, MINUTE_MS, NEVER } from '../core/base/units.ts'
import { DOCUMENT_RETRY_MS } from './limits.ts'

/** A round is a refresh if the last refresh ended at least this long ago. */
const REFRESH_PERIOD_MS = HOUR_MS
/** The pause between the rounds of a backlog, because a client's sockets are limited per minute. */
const BACKLOG_PAUSE_MS = MINUTE_MS
/** This delay keeps a round from competing with the documents that are being opened. */
const START_DELAY_MS = 3_000
/** The longest that a change of the catalogue, or the retry of a failed round, has to wait. */
const WORK_DELAY_MAX_MS = 10 * MINUTE_MS

/**
 * `backlog` means that more documents are left for the next round. `refused` means that the edge
 * has answered `not-allowed`, so no round starts until the application uses documents again.
 */
export type RoundOutcome = 'done' | 'backlog' | 'failed' | 'refused'

export type BackgroundInput =
  | { readonly kind: 'wake' }
  /** The application has opened or listed documents. */
  | { readonly kind: 'used' }
  /** This device has changed the catalogue, or has closed a document with edits left to upload. */
  | { readonly kind: 'catalogueChanged' | 'closedWithUnsentEdits' }
  /** The edge is reachable again after a failure. */
  | { readonly kind: 'online' }
  | { readonly kind: 'roundEnded'; readonly outcome: RoundOutcome }

export interface StartRound {
  readonly kind: 'startRound'
  readonly isRefresh: boolean
}

export class BackgroundSchedule implements Machine<BackgroundInput, StartRound> {
  #state: 'stopped' | 'waiting' | 'running' = 'stopped'
  /** Whether the latest round is a refresh. */
  #isRefresh = false
  /** It is `NEVER` when a round starts, and then collects the requests that arrive during it. */
  #nextRoundAtMs = NEVER
  /** The first round from this time on is a refresh. */
  #refreshAtMs = 0
  /** How many rounds in a row have failed. */
  #failureCount = 0

  get wakeAtMs(): number | undefined {
    return this.#state === 'waiting' ? this.#nextRoundAtMs : undefined
  }

  receive(input: BackgroundInput, nowMs: number): StartRound[] {
    switch (input.kind) {
      case 'wake':
        return this.#wake(nowMs)

      case 'used':
        if (this.#state === 'stopped') {
          this.#state = 'waiting'
          this.#nextRoundAtMs = nowMs + START_DELAY_MS
        }
        break

      case 'catalogueChanged':
        this.#startBy(nowMs + WORK_DELAY_MAX_MS)
        break

      case 'closedWithUnsentEdits':
        this.#startBy(nowMs + START_DELAY_MS)
        break

      case 'online':
        if (this.#failureCount > 0 && this.#state === 'waiting') {
          this.#startBy(nowMs + START_DELAY_MS)
        }
        break

      case 'roundEnded':
        this.#endRound(input.outcome, nowMs)
    }

    return []
  }

  #wake(nowMs: number): StartRound[] {
    if (this.#state !== 'waiting' || nowMs < this.#nextRoundAtMs) {
      return []
    }

    this.#state = 'running'
    this.#isRefresh = nowMs >= this.#refreshAtMs
    this.#nextRoundAtMs = NEVER

    return [{ kind: 'startRound', isRefresh: this.#isRefresh }]
  }

  #endRound(outcome: RoundOutcome, nowMs: number): void {
    if (outcome === 'refused') {
      this.#state = 'stopped'
      this.#failureCount += 1
      return
    }

    this.#state = 'waiting'

    if (outcome === 'failed') {
      this.#startBy(nowMs + backoffMs(this.#failureCount, DOCUMENT_RETRY_MS, WORK_DELAY_MAX_MS))
      this.#failureCount += 1
      return
    }

    this.#failureCount = 0

    if (this.#isRefresh) {
      this.#refreshAtMs = nowMs + REFRESH_PERIOD_MS
    }

    this.#startBy(outcome === 'backlog' ? nowMs + BACKLOG_PAUSE_MS : this.#refreshAtMs)
  }

  /** Brings the next round forward to this time, unless it is due earlier. */
  #startBy(atMs: number): void {
    this.#nextRoundAtMs = Math.min(this.#nextRoundAtMs, atMs)
  }
}
