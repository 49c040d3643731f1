// Stores the history of the metrics service: the counts of each minute, hour and day. The length of
// a row's period is its step. A minute's row may also hold a sample of the gauges.
//
// A report writes only the row for the current minute. The first report of a new hour rolls up the
// finished minutes, which adds them to the rows for their hour and their day, and deletes old rows.
// The history therefore needs no alarm, and an idle deployment costs nothing.
//
// The table is created by the first write. Until then, `#tables.read()` returns undefined. A time
// range includes `fromMs` and excludes `untilMs`.

import { and, eq, gte, lt, max } from 'drizzle-orm'
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../protocol/core/base/units.ts'
import { addMetrics, type Metrics } from '../../../protocol/core/edge/metrics.ts'
import { RETENTION_MS, type StepMs } from '../../../protocol/features/monitoring/limits.ts'
import { type Database, placeholders, type Tables, upsert } from '../../core/tables.ts'
import { history } from './schema.ts'

/** The network name of the rows for hours and days, which cover the whole deployment. */
const WHOLE_DEPLOYMENT = ''

export const startOfStep = (atMs: number, stepMs: number) => atMs - (atMs % stepMs)

type HistoryRow = typeof history.$inferSelect

export class HistoryTable {
  readonly #tables: Tables
  #select: ReturnType<typeof selectRow> | undefined
  #upsert: ReturnType<typeof upsert> | undefined
  /** The start of the hour in which `rollUp` last succeeded. It has no work until the next one. */
  #checkedHourMs = 0

  constructor(tables: Tables) {
    this.#tables = tables
  }

  /** Returns the row of the step that contains `atMs`, or an empty one if there is none yet. */
  readForUpdate(stepMs: StepMs, atMs: number, network: string): HistoryRow {
    const key = { stepMs, atMs: startOfStep(atMs, stepMs), network }
    this.#select ??= selectRow(this.#tables.write())

    return this.#select.get(key) ?? { ...key, counts: {}, gauges: null }
  }

  save(row: HistoryRow): void {
    const db = this.#tables.write()
    this.#upsert ??= upsert(db, history, history.stepMs, history.atMs, history.network)
    this.#upsert.run(row)
  }

  /**
   * Rolls up the minutes of finished hours and deletes expired rows. Returns false if there was
   * nothing to roll up.
   */
  rollUp(nowMs: number): boolean {
    const currentHourMs = startOfStep(nowMs, HOUR_MS)
    if (this.#checkedHourMs === currentHourMs) {
      return false
    }

    const finished = this.rows(MINUTE_MS, this.#rolledUpUntilMs(), currentHourMs)
    const hasFinishedMinutes = finished.length > 0
    if (hasFinishedMinutes) {
      this.#rollUpMinutes(finished, nowMs)
    }

    this.#checkedHourMs = currentHourMs
    return hasFinishedMinutes
  }

  #rollUpMinutes(minutes: readonly HistoryRow[], nowMs: number): void {
    // An hour's row marks its minutes as rolled up, so it must not be stored unless the rest
    // succeeds too.
    this.#tables.write().transaction(() => {
      for (const [hourMs, counts] of sumByStep(minutes, HOUR_MS)) {
        this.#addToDeployment(HOUR_MS, hourMs, counts)
        this.#addToDeployment(DAY_MS, hourMs, counts)
      }

      for (const [stepMs, retentionMs] of Object.entries(RETENTION_MS)) {
        const isOld = and(eq(history.stepMs, Number(stepMs)), lt(history.atMs, nowMs - retentionMs))
        this.#tables.write().delete(history).where(isOld).run()
      }
    })
  }

  #addToDeployment(stepMs: StepMs, atMs: number, counts: Metrics): void {
    const row = this.readForUpdate(stepMs, atMs, WHOLE_DEPLOYMENT)
    this.save({ ...row, counts: addMetrics(row.counts, counts) })
  }

  /**
   * Returns the counts of the whole deployment, keyed by the start time of each step. Steps without
   * reports are omitted.
   */
  totals(stepMs: StepMs, fromMs: number, untilMs: number): Map<number, Metrics> {
    // Rows for hours and days lack the minutes that have not been rolled up yet.
    const notRolledUp =
      stepMs === MINUTE_MS
        ? []
        : this.rows(MINUTE_MS, Math.max(fromMs, this.#rolledUpUntilMs()), untilMs)

    return sumByStep([...this.rows(stepMs, fromMs, untilMs), ...notRolledUp], stepMs)
  }

  /** Returns the rows in a time range, oldest first. If `network` is given, only its rows. */
  rows(stepMs: StepMs, fromMs: number, untilMs: number, network?: string): HistoryRow[] {
    const isInRange = and(
      eq(history.stepMs, stepMs),
      gte(history.atMs, fromMs),
      lt(history.atMs, untilMs),
    )

    const where = and(isInRange, network === undefined ? undefined : eq(history.network, network))
    const query = this.#tables.read()?.select().from(history).where(where)

    return query?.orderBy(history.atMs).all() ?? []
  }

  /** Returns the end of the latest hour that has a row, or 0 if none has. */
  #rolledUpUntilMs(): number {
    const query = this.#tables.read()?.select({ atMs: max(history.atMs) })
    const lastHourMs = query?.from(history).where(eq(history.stepMs, HOUR_MS)).get()?.atMs ?? null

    return lastHourMs === null ? 0 : lastHourMs + HOUR_MS
  }
}

function selectRow(db: Database) {
  const { stepMs, atMs, network } = placeholders('stepMs', 'atMs', 'network')
  const isRow = and(
    eq(history.stepMs, stepMs),
    eq(history.atMs, atMs),
    eq(history.network, network),
  )

  return db.select().from(history).where(isRow).prepare()
}

function sumByStep(rows: readonly HistoryRow[], stepMs: number): Map<number, Metrics> {
  const sums = new Map<number, Metrics>()
  for (const { atMs, counts } of rows) {
    const startMs = startOfStep(atMs, stepMs)
    sums.set(startMs, addMetrics(sums.get(startMs) ?? {}, counts))
  }

  return sums
}
