// Stores whether peers' attempts to connect directly have worked (protocol/monitoring/attempts.ts),
// so that the metrics service can tell which kinds of attempt are likely to fail. A *pair*
// describes the two sides of an attempt by their internet providers and NAT types. Each pair has
// one row, in which the reported outcomes are kept as *votes*.

import { desc, eq, gt, notInArray } from 'drizzle-orm'
import {
  type Attempt,
  attemptPairKey,
  type PairKey,
  rarelyWorkingUntilMs,
  withVote,
} from '../../protocol/monitoring/attempts.ts'
import type { Tables } from '../core/tables.ts'
import { attempts } from './schema.ts'

/**
 * Maximum number of pairs in the table. Above this limit, the least recently reported pairs are
 * dropped, and peers that match them try direct connections again.
 */
const ATTEMPT_PAIRS_MAX = 2_000

/** Adds each attempt to the votes of its pair. */
export function recordAttempts(tables: Tables, reported: readonly Attempt[], nowMs: number): void {
  const db = tables.write()
  for (const [pair, pairAttempts] of Map.groupBy(reported, attemptPairKey)) {
    let votes = db.select().from(attempts).where(eq(attempts.pair, pair)).get()?.votes ?? []
    for (const attempt of pairAttempts) {
      votes = withVote(votes, attempt, nowMs)
    }

    // A pair that works is stored with null, which keeps it out of the table's partial index.
    const untilMs = rarelyWorkingUntilMs(votes, nowMs)
    const columns = {
      reportedAtMs: nowMs,
      rarelyWorkingUntilMs: untilMs === undefined ? null : Math.round(untilMs),
      votes,
    }

    db.insert(attempts)
      .values({ pair, ...columns })
      .onConflictDoUpdate({ target: attempts.pair, set: columns })
      .run()
  }
}

/** Returns the pairs for which direct connections are currently expected to fail. */
export function listRarelyWorking(tables: Tables, nowMs: number): PairKey[] {
  const rarelyWorking = tables
    .write()
    .select({ pair: attempts.pair })
    .from(attempts)
    .where(gt(attempts.rarelyWorkingUntilMs, nowMs))

  return rarelyWorking.all().map(({ pair }) => pair)
}

/** Keeps only the most recently reported pairs. This scans the table, so it runs once an hour. */
export function pruneAttempts(tables: Tables): void {
  const db = tables.write()
  const newest = db
    .select({ pair: attempts.pair })
    .from(attempts)
    .orderBy(desc(attempts.reportedAtMs))
  db.delete(attempts)
    .where(notInArray(attempts.pair, newest.limit(ATTEMPT_PAIRS_MAX)))
    .run()
}
