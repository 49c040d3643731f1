// Decides when a device syncs the documents that the application does not have open, and which of
// them. client/features/documents/list/background-sync.ts does the work.
//
// Each round syncs the catalogue, every document with unsent edits, and a batch from the *backlog*
// of those that this device lacks or that the edge may soon delete. The first round of a page, and
// one round an hour, also refreshes a fixed number of documents, in case other members have changed
// or deleted them. The cost of an idle page therefore does not depend on how many documents the
// user has.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { DAY_MS, HOUR_MS, MINUTE_MS, NEVER } from '../../core/base/units.ts'
import { DOCUMENT_KEEP_ALIVE_MS, DOCUMENT_RETRY_MS } from './limits.ts'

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

// ---- the documents of a round -------------------------------------------------------------------

/** How many days of usage history are kept for each document. */
export const HISTORY_DAYS = 90
const RECENT_DAYS = 7
const FREQUENT_DOCUMENTS = 50

/**
 * A refresh covers the documents opened last, those that have gone unchecked the longest, and those
 * that another device has reported as deleted.
 */
const REFRESH_COUNTS = { newest: 3, stalest: 2, reportedDeleted: 40 } as const
/** The most documents that a round takes from the backlog, each of which needs a new socket. */
const BATCH_SIZE = 40

export interface ClosedDocument {
  readonly id: string
  /** When the user last opened it on any device. */
  readonly openedAtMs: number
  /** The days on which it was opened, each as the number of days since 1970. */
  readonly days: readonly number[]
  /** When this device last checked it, by getting the edge's answer about it, if ever. */
  readonly checkedAtMs: number | undefined
  readonly hasUnsentEdits: boolean
  /** True if another device has reported a deletion, which this one has yet to verify. */
  readonly isReportedDeleted: boolean
}

export interface RoundOptions {
  readonly dateMs: number
  readonly isRefresh: boolean
  /** In the browser's data saver mode, the backlog leaves out the rarely used documents. */
  readonly isDataSaverOn: boolean
}

/** Returns the documents that a round syncs, in order, and whether more are left for the next. */
export function planRound(
  documents: readonly ClosedDocument[],
  options: RoundOptions,
): { ids: string[]; hasBacklog: boolean } {
  const backlog = findBacklog(documents, options)
  const chosen = new Set([
    ...documents.filter(({ hasUnsentEdits }) => hasUnsentEdits),
    ...(options.isRefresh ? findRefreshed(documents, options.dateMs) : []),
    ...backlog.slice(0, BATCH_SIZE),
  ])

  return { ids: [...chosen].map(({ id }) => id), hasBacklog: backlog.length > BATCH_SIZE }
}

function findBacklog(
  documents: readonly ClosedDocument[],
  { dateMs, isDataSaverOn }: RoundOptions,
) {
  const { recent, frequent, rare } = groupByUsage(documents, dateMs)
  const wanted = isDataSaverOn ? [...recent, ...frequent] : [...recent, ...frequent, ...rare]
  const outdated = wanted.filter((document) => isOutdated(document, dateMs))

  // The edge deletes documents that nobody uses, so we check each of ours from time to time.
  const expiring = checkedOldestFirst(documents, dateMs).filter(
    (document) => sinceCheckMs(document, dateMs) >= DOCUMENT_KEEP_ALIVE_MS,
  )

  return [...outdated, ...expiring]
}

function findRefreshed(documents: readonly ClosedDocument[], dateMs: number) {
  const { recent } = groupByUsage(documents, dateMs)
  const checked = checkedOldestFirst(documents, dateMs)
  const deletionsToVerify = checked.filter(({ isReportedDeleted }) => isReportedDeleted)

  return [
    ...recent.slice(0, REFRESH_COUNTS.newest),
    ...checked.slice(0, REFRESH_COUNTS.stalest),
    ...deletionsToVerify.slice(0, REFRESH_COUNTS.reportedDeleted),
  ]
}

function checkedOldestFirst(documents: readonly ClosedDocument[], dateMs: number) {
  return documents
    .filter(({ checkedAtMs }) => checkedAtMs !== undefined)
    .sort((a, b) => sinceCheckMs(b, dateMs) - sinceCheckMs(a, dateMs))
}

/**
 * A check dated in the future comes from a clock that was wrong. We take the absolute difference,
 * so that such a date cannot postpone the next check.
 */
function sinceCheckMs({ checkedAtMs = 0 }: ClosedDocument, dateMs: number): number {
  return Math.abs(dateMs - checkedAtMs)
}

/** True if this device has never checked the document, or the user has opened it since then. */
function isOutdated({ checkedAtMs, openedAtMs }: ClosedDocument, dateMs: number): boolean {
  if (checkedAtMs === undefined) {
    return true
  }

  // A date in the future is ignored, or every round would choose the document again.
  return checkedAtMs < openedAtMs && openedAtMs <= dateMs
}

/** Returns last week's documents, the most used of the others, and the rest. */
function groupByUsage(documents: readonly ClosedDocument[], dateMs: number) {
  const daysUsed = ({ days }: ClosedDocument, spanDays: number) =>
    days.filter((day) => day >= dateMs / DAY_MS - spanDays).length

  const recent = documents
    .filter((document) => daysUsed(document, RECENT_DAYS) > 0)
    .sort((a, b) => b.openedAtMs - a.openedAtMs)
  const older = documents
    .filter((document) => daysUsed(document, RECENT_DAYS) === 0)
    .sort((a, b) => daysUsed(b, HISTORY_DAYS) - daysUsed(a, HISTORY_DAYS))
  const frequent = older
    .filter((document) => daysUsed(document, HISTORY_DAYS) > 0)
    .slice(0, FREQUENT_DOCUMENTS)

  return { recent, frequent, rare: older.slice(frequent.length) }
}
