// Statistics that a shard reports to the registry: only numbers, never a key or its owner. A shard reports at most
// once per period, and never wakes up to report. The counts are in memory, so they are lost when the shard sleeps.

import type { Region } from '../../core/regions.ts'
import { REPORT_AFTER_WAKING_MS } from '../../core/report-period.ts'
import { ROOTS, type ShardPlace } from '../shard-name.ts'
import type { ShardAnswer, ShardRequest } from '../types.ts'

/** Requests to shards. Each is counted by the shard that answered it. */
export interface DhtCounts {
  /** All reads: records, providers, closest peers. */
  readonly gets: number
  /** Reads that found something. */
  readonly found: number
  /** All writes: records, and lists of provided keys. */
  readonly puts: number
  readonly refused: Readonly<Record<string, number>>
}

export interface ShardGauges {
  readonly records: number
  /** Size on disk. 0: the shard was never written. */
  readonly bytes: number
  /** New records go to the shards below it. It keeps the old ones until they expire. */
  readonly isSplit: boolean
}

export interface ShardSummary extends ShardGauges {
  readonly prefix: string
  readonly region: Region | ''
  readonly atMs: number
  /** Since the last report. */
  readonly counts: DhtCounts
}

/** Returns the number of the registry that a shard reports to. A network has as many registries as first shards. */
export function registryOfShard(prefix: string): number {
  return Math.max(
    0,
    ROOTS.findIndex((root) => prefix.startsWith(root)),
  )
}

export class ShardMonitor {
  readonly #everyMs: number
  /** New counts alone cause no report before this time. So a shard with few requests does not report each of them. */
  #countsDueAtMs: number
  #toldAtMs = Number.NEGATIVE_INFINITY
  /** The numbers in the last report. After a restart, they are assumed to have been reported before. */
  #reported: Pick<ShardGauges, 'records' | 'isSplit'>
  #gets = 0
  #found = 0
  #puts = 0
  #refused = new Map<string, number>()

  constructor(everyMs: number, reported: Pick<ShardGauges, 'records' | 'isSplit'>, nowMs: number) {
    this.#everyMs = everyMs
    this.#reported = { records: reported.records, isSplit: reported.isSplit }
    this.#countsDueAtMs = nowMs + Math.min(everyMs, REPORT_AFTER_WAKING_MS)
  }

  answered(requests: readonly ShardRequest[], answers: readonly ShardAnswer[]): void {
    for (const [at, request] of requests.entries()) {
      const answer = answers[at]
      // The shard that holds the key counts this request.
      if (answer === undefined || answer.kind === 'moved') continue
      if (request.kind === 'put' || request.kind === 'provide') this.#puts++
      else this.#gets++
      if (answer.kind === 'refused')
        this.#refused.set(answer.reason, (this.#refused.get(answer.reason) ?? 0) + 1)
      else if (hasFound(answer)) this.#found++
    }
  }

  /** Returns true if a report is due. It is called after each event, so it only compares numbers. */
  tells({ records, isSplit }: Pick<ShardGauges, 'records' | 'isSplit'>, nowMs: number): boolean {
    if (this.#everyMs === 0 || nowMs - this.#toldAtMs < this.#everyMs) return false
    if (records !== this.#reported.records || isSplit !== this.#reported.isSplit) return true
    return this.#gets + this.#puts > 0 && nowMs >= this.#countsDueAtMs
  }

  /** Returns the report, and resets the counts. */
  summary(place: ShardPlace, { records, bytes, isSplit }: ShardGauges, nowMs: number): ShardSummary {
    const { prefix, region } = place
    const counts: DhtCounts = {
      gets: this.#gets,
      found: this.#found,
      puts: this.#puts,
      refused: Object.fromEntries(this.#refused),
    }
    this.#reported = { records, isSplit }
    this.#toldAtMs = nowMs
    this.#gets = 0
    this.#found = 0
    this.#puts = 0
    this.#refused = new Map()
    return { prefix, region, atMs: nowMs, records, bytes, isSplit, counts }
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
