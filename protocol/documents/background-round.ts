// Chooses the documents for one round of the background sync, which keeps the documents that the
// application does not have open up to date. background-sync.ts decides when a round starts.
//
// A round takes every document with unsent edits, and a batch from the *backlog* of those that this
// device lacks or that the edge may soon delete. Some rounds also *refresh* a few more documents,
// in case other members have changed or deleted them.

import { DAY_MS } from '../core/base/units.ts'
import { DOCUMENT_KEEP_ALIVE_MS } from './limits.ts'

/** How many days of usage history are kept for each document. */
export const HISTORY_DAYS = 90
const RECENT_DAYS = 7
const FREQUENT_DOCUMENTS = 50

/**
 * A refresh covers the documents opened last, those that have gone unchecked the longest, and those
 * that another device has reported as deleted.
 */
const REFRESH_COUNTS = { newest: 3, stalest: 2, reportedDeleted: 40 } as const
/**
 * The most documents that a round takes from the backlog. A client may open 100 sockets a minute,
 * and this leaves most of those to the application.
 */
const BATCH_SIZE = 40

export interface ClosedDocument {
  readonly id: string
  /** When the user last opened it on any device. */
  readonly openedAtMs: number
  /** The days on which it was opened, each as the number of days since 1970. */
  readonly days: readonly number[]
  /** When this device last *checked* it, by getting the edge's answer about it, if ever. */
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
