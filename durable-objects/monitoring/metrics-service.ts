// The metrics service. There is one for the whole deployment: rooms, mailboxes, shards, topics and isolates report to it, and the routes
// below /network/ read from it. Every report is stored before it is confirmed, so the object may hibernate at any time, and it never calls
// another object. protocol/monitoring/README.md has the costs, and the scale at which one object is no longer enough.

import type {
  Metrics,
  SourceId,
  SourceKind,
  SourceService,
  SourceState,
} from '../../protocol/core/edge/metrics.ts'
import { type ReportSettings, reportEveryMs } from '../../protocol/core/edge/report-period.ts'
import type { Raised } from '../../protocol/monitoring/alerts.ts'
import type { Attempt } from '../../protocol/monitoring/attempts.ts'
import { healthOf, queueStatsOf } from '../../protocol/monitoring/health.ts'
import {
  ALERT_CHECK_MS,
  HOUR_MS,
  MINUTE_MS,
  RANGES,
  type RangeName,
} from '../../protocol/monitoring/limits.ts'
import type { MetricsApi } from '../../protocol/monitoring/service.ts'
import { findPeer, type ReportedRoom, topologyOf } from '../../protocol/monitoring/topology.ts'
import { rangeView } from '../../protocol/monitoring/view.ts'
import { Tables } from '../core/tables.ts'
import { Alerting } from './alerting.ts'
import { pruneAttempts, recordAttempts } from './attempt-table.ts'
import { HistoryTable, startOf } from './history-table.ts'
import { migrations } from './migrations/index.ts'
import { SourceTable, sumKeptMs } from './source-table.ts'

/** A network with this many rooms is added up for its history only once a minute. A smaller one is, whenever a room sends counts. */
const MANY_ROOMS = 50

interface Settings extends ReportSettings {
  readonly ALERT_URL?: string
}

export class MetricsService implements SourceService, MetricsApi {
  readonly #env: Settings
  readonly #tables: Tables
  readonly #sources: SourceTable
  readonly #history: HistoryTable
  readonly #alerting: Alerting
  #checkedAtMs = 0

  constructor(ctx: DurableObjectState, env: Settings) {
    this.#env = env
    this.#tables = new Tables(ctx.storage, migrations)
    this.#sources = new SourceTable(this.#tables)
    this.#history = new HistoryTable(this.#tables)
    this.#alerting = new Alerting(ctx, this.#history, env.ALERT_URL)
  }

  report(source: SourceId, state: SourceState): void {
    const { kind, network } = source
    this.#sources.put(source, state, Date.now())
    if (state.counts === undefined) return
    this.#addCounts(network, state.counts, (gauges) =>
      kind !== 'room' || (gauges?.sources ?? 0) >= MANY_ROOMS
        ? gauges
        : this.#sources.sum(kind, network, Date.now()),
    )
  }

  reportIsolate(counts: Metrics, attempts: readonly Attempt[]): string[] {
    this.#addCounts('', counts)
    return recordAttempts(this.#tables, attempts, Date.now())
  }

  raiseAlert(alert: Raised): void {
    this.#alerting.raise([alert], Date.now())
  }

  alarm(): Promise<void> {
    return this.#alerting.sendDue()
  }

  status(network: string) {
    const nowMs = Date.now()
    const mailboxSum = this.#sources.cachedSum('mailbox', network, nowMs)
    const metrics = {
      rooms: this.#rooms(network, nowMs),
      roomSum: this.#sources.sum('room', network, nowMs),
      mailboxSum,
      shardSum: this.#sources.cachedSum('shard', network, nowMs),
      minutes: this.#history.rows(MINUTE_MS, nowMs - HOUR_MS, nowMs + 1, network),
    }
    const queues = { ...queueStatsOf(mailboxSum, nowMs), staleMsMax: sumKeptMs(mailboxSum) }
    return { health: healthOf(metrics, reportEveryMs(this.#env), nowMs), queues }
  }

  connections(network: string): number {
    return this.#sources.sum('room', network, Date.now()).size ?? 0
  }

  topology(network: string, limit: number) {
    const nowMs = Date.now()
    return topologyOf(() => this.#rooms(network, nowMs), limit)
  }

  peer(network: string, id: string) {
    return findPeer(this.#rooms(network, Date.now()), id)
  }

  largest(kind: SourceKind, network: string, limit: number) {
    const all = [...this.#sources.all(kind, network, Date.now())]
    all.sort((a, b) => (b.gauges.size ?? 0) - (a.gauges.size ?? 0))
    return { details: all.slice(0, limit).map(({ detail }) => detail), total: all.length }
  }

  deployment(range: RangeName, untilMs = Date.now()) {
    const nowMs = Date.now()
    this.#alerting.check(nowMs)
    const { stepMs, points } = RANGES[range]
    const fromMs = startOf(Math.min(untilMs, nowMs), stepMs) - (points - 1) * stepMs
    const steps = this.#history.totals(stepMs, fromMs, fromMs + points * stepMs)
    return {
      ...rangeView(steps, range, fromMs, reportEveryMs(this.#env), nowMs),
      ...this.#alerting.view(nowMs),
    }
  }

  #rooms(network: string, nowMs: number) {
    return this.#sources.all('room', network, nowMs) as Iterable<ReportedRoom>
  }

  #addCounts(network: string, counts: Metrics, sample?: (gauges: Metrics | null) => Metrics | null): void {
    const nowMs = Date.now()
    if (this.#history.rollUp(nowMs)) {
      this.#sources.deleteExpired(nowMs)
      pruneAttempts(this.#tables)
    }
    this.#history.add({ stepMs: MINUTE_MS, network }, nowMs, counts, sample)
    // Errors are always checked, because the next report may be hours away.
    const hasErrors = Object.keys(counts).some((name) => name.startsWith('errors '))
    if (!hasErrors && nowMs - this.#checkedAtMs < ALERT_CHECK_MS) return
    this.#checkedAtMs = nowMs
    this.#alerting.check(nowMs)
  }
}
