// Decides when a device syncs the documents that the application does not have open, and which
// ones. `BackgroundSchedule` decides when, `planRound` chooses the documents, and
// client/documents/background-sync.ts does the work.
//
// The work is done in rounds. Each syncs the catalogue, and then the documents that the device has
// a reason to sync. The first round of a page, and one round an hour, also *refreshes* a fixed
// number of documents, in case other members have changed them. The cost of an idle page therefore
// does not depend on how many documents the user has.
//
// The *catalogue* is the private document that lists all of a user's documents.

import { backoffMs } from '../core/base/backoff.ts'
import type { Machine } from '../core/base/machine-interface.ts'
import { DAY_MS, HOUR_MS, MINUTE_MS, NEVER } from '../core/base/units.ts'
import { DOCUMENT_KEEP_ALIVE_MS, DOCUMENT_RETRY_MS } from './limits.ts'

/** How many days of usage history the catalogue keeps for each document. */
export const HISTORY_DAYS = 90
const RECENT_DAYS = 7
const FREQUENT_DOCUMENTS = 50

/** A refresh covers the documents opened last, and those that have gone unchecked the longest. */
const REFRESHED = { newest: 3, stalest: 2 } as const
const REFRESH_PERIOD_MS = HOUR_MS
/**
 * A backlog is synced in batches. A client may open 100 sockets a minute, and a batch leaves most
 * of those to the application.
 */
const BATCH = { documents: 40, pauseMs: MINUTE_MS } as const
/** This delay keeps a round from competing with the documents that are being opened. */
const START_DELAY_MS = 3_000
/** The longest that a change of the catalogue, or the retry of a failed round, has to wait. */
const WORK_DELAY_MAX_MS = 10 * MINUTE_MS

export interface ClosedDocument {
  readonly id: string
  /** When the user last opened it on any device, and on which days since 1970. */
  readonly openedAtMs: number
  readonly days: readonly number[]
  /** When the edge last answered this device about it. Undefined if it never has. */
  readonly checkedAtMs: number | undefined
  readonly hasUnsentEdits: boolean
  /** True if another device has reported a deletion, which this one has yet to verify. */
  readonly isReportedDeleted: boolean
}

export interface RoundOptions {
  readonly dateMs: number
  readonly isRefresh: boolean
  /** In the browser's data saver mode, a new device skips the rarely used documents. */
  readonly savesData: boolean
}

/** Returns the documents that a round syncs, in order, and whether more are left for the next. */
export function planRound(
  documents: readonly ClosedDocument[],
  { dateMs, isRefresh, savesData }: RoundOptions,
): { ids: string[]; hasBacklog: boolean } {
  // A check dated in the future comes from a clock that was wrong. We take the absolute difference,
  // so that such a date cannot postpone the next check.
  const ageMs = ({ checkedAtMs = 0 }: ClosedDocument) => Math.abs(dateMs - checkedAtMs)
  const stalest = documents
    .filter(({ checkedAtMs }) => checkedAtMs !== undefined)
    .sort((a, b) => ageMs(b) - ageMs(a))
  const expiring = stalest.filter((document) => ageMs(document) >= DOCUMENT_KEEP_ALIVE_MS)

  // The backlog has the documents that this device lacks, or that the edge may soon delete.
  const isOutdated = ({ checkedAtMs, openedAtMs }: ClosedDocument) => {
    const wasOpenedSinceCheck = checkedAtMs !== undefined && checkedAtMs < openedAtMs
    const isDatePlausible = openedAtMs <= dateMs
    return checkedAtMs === undefined || (wasOpenedSinceCheck && isDatePlausible)
  }
  const { recent, frequent, rest } = splitIntoPhases(documents, dateMs)
  const wanted = savesData ? [...recent, ...frequent] : [...recent, ...frequent, ...rest]
  const backlog = [...wanted.filter(isOutdated), ...expiring]

  const refreshed = [
    ...recent.slice(0, REFRESHED.newest),
    ...stalest.slice(0, REFRESHED.stalest),
    ...stalest.filter(({ isReportedDeleted }) => isReportedDeleted).slice(0, BATCH.documents),
  ]

  const chosen = new Set([
    ...documents.filter(({ hasUnsentEdits }) => hasUnsentEdits),
    ...(isRefresh ? refreshed : []),
    ...backlog.slice(0, BATCH.documents),
  ])

  return { ids: [...chosen].map(({ id }) => id), hasBacklog: backlog.length > BATCH.documents }
}

/** The phases of a first sync: last week's documents, the most used ones, and the rest. */
function splitIntoPhases(documents: readonly ClosedDocument[], dateMs: number) {
  const daysUsed = ({ days }: ClosedDocument, span: number) =>
    days.filter((day) => day >= dateMs / DAY_MS - span).length

  const recent = documents
    .filter((document) => daysUsed(document, RECENT_DAYS) > 0)
    .sort((a, b) => b.openedAtMs - a.openedAtMs)
  const older = documents
    .filter((document) => daysUsed(document, RECENT_DAYS) === 0)
    .sort((a, b) => daysUsed(b, HISTORY_DAYS) - daysUsed(a, HISTORY_DAYS))
  const frequent = older
    .filter((document) => daysUsed(document, HISTORY_DAYS) > 0)
    .slice(0, FREQUENT_DOCUMENTS)

  return { recent, frequent, rest: older.slice(frequent.length) }
}

/**
 * `backlog` means that more documents are left for the next round. After `refused`, no round starts
 * until the application uses documents again.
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
  #state: 'stopped' | 'waiting' | 'syncing' | 'refreshing' = 'stopped'
  #roundAtMs = NEVER
  /** The first round from this time on is a refresh. */
  #refreshAtMs = 0
  /** How many rounds in a row have failed. */
  #failures = 0

  get wakeAtMs(): number | undefined {
    return this.#state === 'waiting' ? this.#roundAtMs : undefined
  }

  receive(input: BackgroundInput, nowMs: number): StartRound[] {
    switch (input.kind) {
      case 'wake':
        return this.#wake(nowMs)

      case 'used':
        if (this.#state === 'stopped') {
          this.#state = 'waiting'
          this.#roundAtMs = nowMs + START_DELAY_MS
        }
        break

      case 'catalogueChanged':
        this.#startBy(nowMs + WORK_DELAY_MAX_MS)
        break

      case 'closedWithUnsentEdits':
        this.#startBy(nowMs + START_DELAY_MS)
        break

      case 'online':
        if (this.#failures > 0 && this.#state === 'waiting') {
          this.#startBy(nowMs + START_DELAY_MS)
        }
        break

      case 'roundEnded':
        this.#roundEnded(input.outcome, nowMs)
    }

    return []
  }

  #wake(nowMs: number): StartRound[] {
    if (this.#state !== 'waiting' || nowMs < this.#roundAtMs) {
      return []
    }

    const isRefresh = nowMs >= this.#refreshAtMs
    this.#state = isRefresh ? 'refreshing' : 'syncing'
    this.#roundAtMs = NEVER

    return [{ kind: 'startRound', isRefresh }]
  }

  #roundEnded(outcome: RoundOutcome, nowMs: number): void {
    const wasRefresh = this.#state === 'refreshing'
    this.#state = outcome === 'refused' ? 'stopped' : 'waiting'

    if (outcome === 'failed' || outcome === 'refused') {
      this.#startBy(nowMs + backoffMs(this.#failures, DOCUMENT_RETRY_MS, WORK_DELAY_MAX_MS))
      this.#failures += 1
      return
    }

    this.#failures = 0

    if (wasRefresh) {
      this.#refreshAtMs = nowMs + REFRESH_PERIOD_MS
    }

    this.#startBy(outcome === 'backlog' ? nowMs + BATCH.pauseMs : this.#refreshAtMs)
  }

  /** Brings the next round forward to this time, unless it is due earlier. */
  #startBy(atMs: number): void {
    this.#roundAtMs = Math.min(this.#roundAtMs, atMs)
  }
}
