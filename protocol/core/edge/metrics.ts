// The common format of the edge's metrics, and the reports that objects send to the metrics
// service. protocol/features/monitoring/README.md explains the whole system. This part is in the
// core so that any feature can report without depending on the monitoring feature, which hosts the
// service.

import type { Payer } from './allowance/payer.ts'

/**
 * Metric values keyed by name. A name is a kind, optionally followed by a space and a label:
 * `bytes`, `errors weur`. Metrics can always be summed, so the same format describes an isolate, a
 * room, a network, a minute and a day.
 */
export type Metrics = Record<string, number>

export const METRICS_SERVICE = 'metrics'

/** The kinds of Durable Object that report metrics about themselves. */
export type SourceKind = 'room' | 'mailbox' | 'shard' | 'topic'

/**
 * The state that an object reports about itself. Each report replaces the previous one, so a lost
 * report does no lasting harm.
 */
export interface SourceState {
  /** Current values, such as the number of members in a room. Undefined removes the source. */
  readonly gauges: Metrics | undefined
  /**
   * JSON that is stored with the gauges, for data that cannot be summed, such as the ids of the
   * members.
   */
  readonly detail?: unknown
  /**
   * The source is dropped if it does not report again within this time. By default it stays until
   * it is removed.
   */
  readonly lifetimeMs?: number
  /**
   * The number of events of each kind that have not been reported before. They are added to the
   * metrics history.
   */
  readonly counts?: Metrics | undefined
}

export interface SourceId {
  readonly kind: SourceKind
  readonly network: string
  readonly name: string
}

/** The part of the metrics service that other features use. */
export interface SourceService {
  /** Stores a source's state. The report is charged to `payer`, who has caused the change. */
  report(source: SourceId, state: SourceState, payer: Payer): void
  /**
   * Returns the details of the sources with the highest `size` gauge. Also returns the total number
   * of sources of that kind.
   */
  largest(kind: SourceKind, network: string, limit: number): { details: unknown[]; total: number }
}

export function addMetric(metrics: Metrics, name: string, by = 1): void {
  if (by !== 0) {
    metrics[name] = (metrics[name] ?? 0) + by
  }
}

/** Adds `more` to `sum`, and returns `sum`. */
export function addMetrics(sum: Metrics, more: Metrics): Metrics {
  for (const [name, value] of Object.entries(more)) {
    addMetric(sum, name, value)
  }

  return sum
}

export function sumMetrics(all: Iterable<Metrics>): Metrics {
  const sum = {}
  for (const metrics of all) {
    addMetrics(sum, metrics)
  }

  return sum
}
