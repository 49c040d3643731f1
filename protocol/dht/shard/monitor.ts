// Collects the metrics of a shard. They are plain counts, and never include keys or owners.
//
// A shard reports whenever its number of records changes. One that only serves reads reports after
// it has been awake for a while. If it hibernates before that, those reads are never counted.

import { addMetric, type Metrics, type SourceState } from '../../core/edge/metrics.ts'
import { hasResult, isWrite, type ShardAnswer, type ShardRequest } from '../types.ts'

/**
 * A shard that has only served reads sends its first report once it has been awake for this long.
 */
export const READS_REPORTED_AFTER_MS = 10_000

/** A change in either of these makes the shard report at once. */
interface Contents {
  readonly records: number
  /**
   * True if new records go to the shard's children. The shard keeps its existing records until they
   * expire.
   */
  readonly isSplit: boolean
}

export interface ShardGauges extends Contents {
  /** Size on disk, or 0 if the shard has never been written to. */
  readonly bytes: number
}

export class ShardMonitor {
  readonly #intervalMs: number
  #countsDueAtMs: number
  #reportedContents: Contents
  /** Requests since the last report, or undefined if there were none. */
  #counts: Metrics | undefined

  /**
   * `contents` is what the shard held when it woke up, which is assumed to have been reported
   * already.
   */
  constructor(intervalMs: number, { records, isSplit }: Contents, nowMs: number) {
    this.#intervalMs = intervalMs
    this.#reportedContents = { records, isSplit }
    this.#countsDueAtMs = nowMs + Math.min(intervalMs, READS_REPORTED_AFTER_MS)
  }

  recordAnswers(requests: readonly ShardRequest[], answers: readonly ShardAnswer[]): void {
    for (const [index, request] of requests.entries()) {
      const answer = answers[index]

      // A redirected request is counted by the shard that ends up handling it.
      if (answer === undefined || answer.kind === 'moved') {
        continue
      }

      this.#counts ??= {}
      addMetric(this.#counts, isWrite(request) ? 'dhtPuts' : 'dhtGets')

      if (answer.kind === 'refused') {
        addMetric(this.#counts, `dhtRefused ${answer.reason}`)
      } else if (hasResult(answer)) {
        addMetric(this.#counts, 'dhtFound')
      }
    }
  }

  /**
   * Returns true once each time a report becomes due. This runs after every event, so it has to
   * stay cheap.
   */
  claimDueReport({ records, isSplit }: Contents, nowMs: number): boolean {
    const hasChanged =
      records !== this.#reportedContents.records || isSplit !== this.#reportedContents.isSplit
    const areCountsDue = this.#counts !== undefined && nowMs >= this.#countsDueAtMs
    if (!hasChanged && !areCountsDue) {
      return false
    }

    this.#reportedContents = { records, isSplit }
    this.#countsDueAtMs = nowMs + this.#intervalMs
    return true
  }

  /**
   * Returns the report and resets the counts. Another region's copy of a shard
   * reports zero records, so that each record is counted once.
   */
  report({ records, bytes, isSplit }: ShardGauges, isReplica: boolean): SourceState {
    const counts = this.#counts
    this.#counts = undefined

    // The metrics service adds up the reports, so each shard counts itself as 1.
    const shardKind = isSplit ? 'splits' : 'shards'
    const gauges = { [shardKind]: 1, records: isReplica ? 0 : records, bytes }

    const wasEverWritten = bytes > 0
    return { gauges: wasEverWritten ? gauges : undefined, counts }
  }
}
