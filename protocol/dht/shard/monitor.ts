// The metrics of a shard: only numbers, never a key or its owner. A shard reports whenever its records change. Reads alone cause a report
// only while the shard stays awake, so the counts of a shard that is read once and hibernates again are lost.

import { addMetric, type Metrics, type SourceState } from '../../core/edge/metrics.ts'
import type { ShardAnswer, ShardRequest } from '../types.ts'

/** Reads alone are first reported when the shard has been awake for this long. */
export const READS_REPORTED_AFTER_MS = 10_000

export interface ShardGauges {
  readonly records: number
  /** Size on disk. 0: the shard was never written. */
  readonly bytes: number
  /** New records go to the shards below it. It keeps the old ones until they expire. */
  readonly isSplit: boolean
}

type Contents = Pick<ShardGauges, 'records' | 'isSplit'>

export class ShardMonitor {
  readonly #everyMs: number
  #countsDueAtMs: number
  #contents: Contents
  #counts: Metrics | undefined

  /** `contents` is what the shard held when it woke, which it has reported before. */
  constructor(everyMs: number, { records, isSplit }: Contents, nowMs: number) {
    this.#everyMs = everyMs
    this.#contents = { records, isSplit }
    this.#countsDueAtMs = nowMs + Math.min(everyMs, READS_REPORTED_AFTER_MS)
  }

  answered(requests: readonly ShardRequest[], answers: readonly ShardAnswer[]): void {
    for (const [at, { kind }] of requests.entries()) {
      const answer = answers[at]
      // The shard that holds the key counts this request.
      if (answer === undefined || answer.kind === 'moved') continue
      this.#counts ??= {}
      addMetric(this.#counts, kind === 'put' || kind === 'provide' ? 'dhtPuts' : 'dhtGets')
      if (answer.kind === 'refused') addMetric(this.#counts, `dhtRefused ${answer.reason}`)
      else if (hasFound(answer)) addMetric(this.#counts, 'dhtFound')
    }
  }

  /** Returns true once for each report that becomes due. It is called after each event, so it only compares numbers. */
  takeDue({ records, isSplit }: Contents, nowMs: number): boolean {
    const hasChanged = records !== this.#contents.records || isSplit !== this.#contents.isSplit
    if (!hasChanged && (this.#counts === undefined || nowMs < this.#countsDueAtMs)) return false
    this.#contents = { records, isSplit }
    this.#countsDueAtMs = nowMs + this.#everyMs
    return true
  }

  /** Returns the report, and resets the counts. Every region holds all records, so a replica does not count them again. */
  report({ records, bytes, isSplit }: ShardGauges, isReplica: boolean): SourceState {
    const counts = this.#counts
    this.#counts = undefined
    const gauges = { [isSplit ? 'splits' : 'shards']: 1, records: isReplica ? 0 : records, bytes }
    return { gauges: bytes === 0 ? undefined : gauges, counts }
  }
}

function hasFound(answer: ShardAnswer): boolean {
  switch (answer.kind) {
    case 'record':
      return true
    case 'closest':
      return answer.records.length > 0
    case 'providers':
      return answer.providers.length > 0
    default:
      return false
  }
}
