// The metrics service. There is one for the whole deployment: rooms, mailboxes, shards, topics and
// isolates report to it, and the routes below /network/ read from it. No report is lost to
// hibernation. Either the report is stored before it is confirmed, or a timer keeps the object
// awake until the report is stored (backlog.ts). The service never calls another object.
// docs/decisions/0023-metrics-and-backups.md describes the costs.
//
// A report has *gauges*, which describe its source's current state, and may have *counts* of events
// since the last one. The database rows that it writes are charged to a *payer*, the client that
// caused it. If that payer has no allowance left, the report waits in the *backlog* instead of
// going into the tables. The *history* holds the counts and gauges of past minutes and hours.

import { HOUR_MS, MINUTE_MS } from '../../protocol/core/base/units.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { BUDGET_SCALE_SETTING } from '../../protocol/core/edge/budget/limits.ts'
import type {
  Metrics,
  SourceId,
  SourceKind,
  SourceService,
  SourceState,
} from '../../protocol/core/edge/metrics.ts'
import { type ReportSettings, reportEveryMs } from '../../protocol/core/edge/report-period.ts'
import type { RaisedAlert } from '../../protocol/monitoring/alerts.ts'
import type { Attempt } from '../../protocol/monitoring/attempts.ts'
import { computeHealth } from '../../protocol/monitoring/health.ts'
import { RANGES, type RangeName } from '../../protocol/monitoring/limits.ts'
import { distinctPeers, findPeer, findPeerRooms } from '../../protocol/monitoring/peers.ts'
import { computeBacklog, computeMailStats } from '../../protocol/monitoring/queue-stats.ts'
import type { ReportedRoom } from '../../protocol/monitoring/room-detail.ts'
import type { MetricsApi } from '../../protocol/monitoring/service.ts'
import { buildTopology } from '../../protocol/monitoring/topology.ts'
import { rangeView } from '../../protocol/monitoring/view.ts'
import { Tables } from '../core/tables.ts'
import { Alerting } from './alerting.ts'
import { Allowances } from './allowances.ts'
import { pruneAttempts, recordAttempts } from './attempt-table.ts'
import { Backlog } from './backlog.ts'
import { HistoryTable, startOfStep } from './history-table.ts'
import { migrations } from './migrations/index.ts'
import { SourceTable, sumCacheLifetimeMs } from './source-table.ts'
import { NO_NETWORK, WaitingCounts, type WriteCounts } from './waiting-counts.ts'

/** Minimum interval between two checks of the alert thresholds. */
const ALERT_CHECK_MS = 5_000

/**
 * A network's gauges in the history are normally recomputed whenever one of its rooms sends counts.
 * In a network with at least this many rooms, the gauges are computed only once a minute.
 */
const MANY_ROOMS = 50
/**
 * The rows charged for a batch of counts or an attempt: one to insert it, and one to delete it
 * later.
 */
const ROWS_PER_ENTRY = 2

interface Settings extends ReportSettings {
  readonly ALERT_URL?: string
  readonly BUDGET_SCALE?: string
}

export class MetricsService implements SourceService, MetricsApi {
  readonly #env: Settings
  readonly #tables: Tables
  readonly #backlog: Backlog
  readonly #allowances: Allowances
  readonly #waitingCounts: WaitingCounts
  readonly #sources: SourceTable
  readonly #history: HistoryTable
  readonly #alerting: Alerting
  #alertsCheckedAtMs = 0

  constructor(ctx: DurableObjectState, env: Settings) {
    this.#env = env
    this.#tables = new Tables(ctx.storage, migrations)
    const budgetScale = BUDGET_SCALE_SETTING.read('BUDGET_SCALE', env.BUDGET_SCALE)
    this.#backlog = new Backlog(ctx.storage.kv)
    this.#allowances = new Allowances(this.#backlog, budgetScale)
    this.#waitingCounts = new WaitingCounts(this.#backlog)
    this.#sources = new SourceTable(this.#tables, this.#backlog)
    this.#history = new HistoryTable(this.#tables)
    this.#alerting = new Alerting(ctx, this.#backlog, this.#history, env.ALERT_URL)
  }

  report(source: SourceId, state: SourceState, payer?: Payer): void {
    const nowMs = Date.now()
    const rows = 1 + (state.counts ? ROWS_PER_ENTRY : 0)
    const isPaid = this.#allowances.tryCharge(payer, rows, nowMs)
    if (isPaid) {
      this.#sources.put(source, state, nowMs)
    } else {
      this.#sources.defer(source, state, nowMs)
    }

    if (state.counts !== undefined) {
      const isFromRoom = source.kind === 'room'
      this.#addCounts(source.network, state.counts, { isPaid, isFromRoom })
    } else if (!isPaid) {
      this.#backlog.saveSoon()
    }
  }

  /**
   * Stores an isolate's counts, and clients' attempts to connect directly. Returns the pairs of
   * providers and NAT types for which such attempts should be skipped.
   */
  reportIsolate(counts: Metrics, attempts: readonly Attempt[], payer?: Payer): string[] {
    const nowMs = Date.now()
    const isPaid = this.#allowances.tryCharge(payer, ROWS_PER_ENTRY, nowMs)
    this.#addCounts(NO_NETWORK, counts, { isPaid, isFromRoom: false })

    const paidAttempts = attempts.filter((attempt) =>
      this.#allowances.tryCharge(attempt.payer, ROWS_PER_ENTRY, nowMs),
    )
    return recordAttempts(this.#tables, paidAttempts, nowMs)
  }

  raiseAlert(alert: RaisedAlert): void {
    this.#alerting.raise([alert], Date.now())
  }

  alarm(): Promise<void> {
    return this.#alerting.sendDue()
  }

  status(network: string) {
    const nowMs = Date.now()
    const mailboxSum = this.#sources.cachedSum('mailbox', network, nowMs)
    const metrics = {
      rooms: this.#readRooms(network, nowMs),
      roomSum: this.#sources.sum('room', network, nowMs),
      mailboxSum,
      shardSum: this.#sources.cachedSum('shard', network, nowMs),
      minutes: this.#history.rows(MINUTE_MS, nowMs - HOUR_MS, nowMs + 1, network),
    }

    const mail = {
      ...computeMailStats(mailboxSum, nowMs),
      staleMsMax: sumCacheLifetimeMs(mailboxSum),
    }
    const queues = { ...computeBacklog(metrics.roomSum), mail }
    return { health: computeHealth(metrics, reportEveryMs(this.#env), nowMs), queues }
  }

  connections(network: string): number {
    return this.#sources.sum('room', network, Date.now()).size ?? 0
  }

  topology(network: string, limit: number) {
    const nowMs = Date.now()
    return buildTopology(() => this.#readRooms(network, nowMs), limit)
  }

  peer(network: string, id: string) {
    return findPeer(this.#readRooms(network, Date.now()), id, Date.now())
  }

  roomsOf(network: string, id: string) {
    return findPeerRooms(this.#readRooms(network, Date.now()), id)
  }

  /** Returns the details of the sources with the highest `size` gauge. */
  largest(kind: SourceKind, network: string, limit: number) {
    const all = [...this.#sources.all(kind, network, Date.now())]
    all.sort((a, b) => (b.gauges.size ?? 0) - (a.gauges.size ?? 0))
    return { details: all.slice(0, limit).map(({ detail }) => detail), total: all.length }
  }

  /** Returns the metrics and alerts of all networks, up to the step that contains `untilMs`. */
  deployment(range: RangeName, untilMs = Date.now()) {
    const nowMs = Date.now()
    this.#alerting.check(nowMs)

    const { stepMs, points } = RANGES[range]
    const fromMs = startOfStep(Math.min(untilMs, nowMs), stepMs) - (points - 1) * stepMs
    const steps = this.#history.totals(stepMs, fromMs, fromMs + points * stepMs)

    let peers = 0
    for (const network of this.#sources.networks('room')) {
      peers += distinctPeers(this.#readRooms(network, nowMs)).count
    }

    return {
      ...rangeView({ range, fromMs, steps, peers }, reportEveryMs(this.#env), nowMs),
      ...this.#alerting.view(nowMs),
    }
  }

  #readRooms(network: string, nowMs: number) {
    return this.#sources.all('room', network, nowMs) as Iterable<ReportedRoom>
  }

  #addCounts(
    network: string,
    counts: Metrics,
    { isPaid, isFromRoom }: { readonly isPaid: boolean; readonly isFromRoom: boolean },
  ): void {
    // The overdue counts of other networks may be written along with these.
    const write: WriteCounts = (dueNetwork, sum) =>
      this.#addToHistory(dueNetwork, sum, isFromRoom && dueNetwork === network)

    if (isPaid) {
      this.#waitingCounts.addPaid(network, counts, write)
    } else {
      this.#waitingCounts.addUnpaid(network, counts, write)
    }
  }

  /** Adds counts to the current minute. A room's counts also refresh that minute's gauges. */
  #addToHistory(network: string, counts: Metrics, isFromRoom: boolean): void {
    const nowMs = Date.now()
    const updateGauges = (gauges: Metrics | null) => {
      const roomCount = gauges?.sources ?? 0
      const shouldRecompute = isFromRoom && roomCount < MANY_ROOMS
      return shouldRecompute ? this.#sources.sum('room', network, nowMs) : gauges
    }

    // Once an hour, the history rolls its minutes up into hours. We then clean up other tables too.
    if (this.#history.rollUp(nowMs)) {
      this.#sources.deleteExpired(nowMs)
      pruneAttempts(this.#tables)
    }

    this.#history.add({ stepMs: MINUTE_MS, network }, nowMs, counts, updateGauges)
    this.#checkAlertsIfDue(counts, nowMs)
  }

  /** A report with errors always triggers a check, because the next one may be hours away. */
  #checkAlertsIfDue(counts: Metrics, nowMs: number): void {
    const hasErrors = Object.keys(counts).some((name) => name.startsWith('errors '))
    if (!hasErrors && nowMs - this.#alertsCheckedAtMs < ALERT_CHECK_MS) {
      return
    }

    this.#alertsCheckedAtMs = nowMs
    this.#alerting.check(nowMs)
  }
}
