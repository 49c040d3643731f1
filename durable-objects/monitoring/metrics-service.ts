// The metrics service. There is one for the whole deployment: rooms, mailboxes, shards, topics and
// isolates report to it, and the routes below /network/ read from it. It never calls another
// object. docs/decisions/0023-metrics-and-backups.md describes the costs.
//
// A report has *gauges*, which describe its source's current state, and may have *counts* of events
// since the last one. The database rows that it writes are charged to a *payer*, the client that
// caused it. If that payer has no allowance left, the report is not lost. It waits in a single
// shared row (state-row.ts), which is saved within a minute.

import { HOUR_MS, MINUTE_MS } from '../../protocol/core/base/units.ts'
import { readScales, type ScaleSettings } from '../../protocol/core/edge/budget/limits.ts'
import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import type {
  Metrics,
  SourceId,
  SourceKind,
  SourceService,
  SourceState,
} from '../../protocol/core/edge/metrics.ts'
import { type ReportSettings, reportEveryMs } from '../../protocol/core/edge/report-period.ts'
import type { RaisedAlert } from '../../protocol/monitoring/alerts.ts'
import type { Attempt, PairKey } from '../../protocol/monitoring/attempts.ts'
import { computeHealth } from '../../protocol/monitoring/health.ts'
import { RANGES, type RangeName } from '../../protocol/monitoring/limits.ts'
import { countMembers, countSources } from '../../protocol/monitoring/metrics.ts'
import { findPeer } from '../../protocol/monitoring/peer-detail.ts'
import { distinctPeers, findPeerRooms } from '../../protocol/monitoring/peers.ts'
import { computeClientQueues, computeMailStats } from '../../protocol/monitoring/queue-stats.ts'
import type { ReportedRoom } from '../../protocol/monitoring/room-detail.ts'
import type { MetricsApi } from '../../protocol/monitoring/service.ts'
import { buildTopology } from '../../protocol/monitoring/topology.ts'
import { rangeView } from '../../protocol/monitoring/view.ts'
import { Tables } from '../core/tables.ts'
import { Alerting } from './alerting.ts'
import { Allowances } from './allowances.ts'
import { listRarelyWorking, recordAttempts } from './attempt-table.ts'
import { BufferedRows } from './buffered-rows.ts'
import { HistoryTable, startOfStep } from './history-table.ts'
import { HistoryWriter } from './history-writer.ts'
import { migrations } from './migrations/index.ts'
import { SourceTable } from './source-table.ts'
import { StateRow } from './state-row.ts'
import { SumCache, sumCacheLifetimeMs } from './sum-cache.ts'
import { type NetworkCounts, NO_NETWORK, WaitingCounts } from './waiting-counts.ts'

/** The rows charged for storing a source's gauges. */
const ROWS_PER_SOURCE = 1
/**
 * The rows charged for a batch of counts or an attempt: one to insert it, and one to delete it
 * later.
 */
const ROWS_PER_ENTRY = 2

interface Settings extends ReportSettings, ScaleSettings {
  readonly ALERT_URL?: string
}

export class MetricsService implements SourceService, MetricsApi {
  readonly #env: Settings
  readonly #tables: Tables
  readonly #stateRow: StateRow
  readonly #allowances: Allowances
  readonly #waitingCounts: WaitingCounts
  readonly #sources: SourceTable
  readonly #history: HistoryTable
  readonly #alerting: Alerting
  readonly #sumCache: SumCache
  readonly #historyWriter: HistoryWriter

  constructor(ctx: DurableObjectState, env: Settings) {
    const tables = new Tables(ctx.storage, migrations)
    const stateRow = new StateRow(ctx.storage.kv)
    const bufferedRows = new BufferedRows(stateRow)

    this.#env = env
    this.#tables = tables
    this.#stateRow = stateRow
    this.#allowances = new Allowances(stateRow, readScales(env).payer)
    this.#waitingCounts = new WaitingCounts(stateRow)
    this.#sources = new SourceTable(tables, bufferedRows, stateRow)
    this.#sumCache = new SumCache(this.#sources, bufferedRows, stateRow)
    this.#history = new HistoryTable(tables)
    this.#alerting = new Alerting(ctx, stateRow, this.#history, env.ALERT_URL)
    this.#historyWriter = new HistoryWriter(tables, this.#history, this.#sources, this.#alerting)
  }

  // ---- reports ----------------------------------------------------------------------------------

  /** Stores a report, or defers it if its payer has no allowance left. */
  report(source: SourceId, state: SourceState, payer: Payer): void {
    const nowMs = Date.now()
    const rows = ROWS_PER_SOURCE + (state.counts ? ROWS_PER_ENTRY : 0)

    if (this.#allowances.tryCharge(payer, rows, nowMs)) {
      this.#sources.put(source, state, nowMs)
      if (state.counts !== undefined) {
        const dueCounts = this.#waitingCounts.addPaid(source.network, state.counts, nowMs)
        this.#writeCounts(source, dueCounts)
      }
      return
    }

    this.#sources.defer(source, state, nowMs)
    if (state.counts !== undefined) {
      // Unpaid counts wait too. Now and then, all that are waiting become due together.
      const dueCounts = this.#waitingCounts.addUnpaid(source.network, state.counts, nowMs)
      this.#writeCounts(source, dueCounts)
    }

    this.#stateRow.saveSoon()
  }

  /** Adds counts to the history. They may include waiting counts of other networks. */
  #writeCounts(reporter: SourceId, dueCounts: readonly NetworkCounts[]): void {
    for (const due of dueCounts) {
      // The history also keeps a sample of the summed gauges of each network's rooms. We renew it
      // when one of those rooms has reported.
      const shouldSampleRooms = reporter.kind === 'room' && due.network === reporter.network
      this.#historyWriter.write(due, { shouldSampleRooms })
    }
  }

  /**
   * Stores an isolate's counts, and clients' attempts to connect directly. Returns the combinations
   * of internet providers and NAT types for which such attempts rarely work.
   */
  reportIsolate(counts: Metrics, attempts: readonly Attempt[], payer: Payer): PairKey[] {
    const nowMs = Date.now()
    const isPaid = this.#allowances.tryCharge(payer, ROWS_PER_ENTRY, nowMs)
    const dueCounts = isPaid
      ? this.#waitingCounts.addPaid(NO_NETWORK, counts, nowMs)
      : this.#waitingCounts.addUnpaid(NO_NETWORK, counts, nowMs)

    for (const due of dueCounts) {
      this.#historyWriter.write(due)
    }

    if (!isPaid) {
      this.#stateRow.saveSoon()
    }

    const paidAttempts = attempts.filter((attempt) =>
      this.#allowances.tryCharge(attempt.payer, ROWS_PER_ENTRY, nowMs),
    )
    recordAttempts(this.#tables, paidAttempts, nowMs)

    return listRarelyWorking(this.#tables, nowMs)
  }

  raiseAlert(alert: RaisedAlert): void {
    this.#alerting.raise([alert], Date.now())
  }

  alarm(): Promise<void> {
    return this.#alerting.sendDue()
  }

  // ---- queries ----------------------------------------------------------------------------------

  status(network: string) {
    const nowMs = Date.now()
    const untilMs = nowMs + 1 // The end is exclusive, and a minute may have begun just now.

    // There can be very many mailboxes and shards, so their sums come from a cache.
    const mailboxSum = this.#sumCache.getSum('mailbox', network, nowMs)
    const roomSum = this.#sources.sum('room', network, nowMs)
    const healthInputs = {
      rooms: this.#readRooms(network, nowMs),
      roomSum,
      mailboxSum,
      shardSum: this.#sumCache.getSum('shard', network, nowMs),
      minutes: this.#history.rows(MINUTE_MS, nowMs - HOUR_MS, untilMs, network),
    }

    // The response says how old the cached metrics of the mailboxes may be.
    const staleMsMax = sumCacheLifetimeMs(countSources(mailboxSum))
    const mail = { ...computeMailStats(mailboxSum, nowMs), staleMsMax }

    return {
      health: computeHealth(healthInputs, reportEveryMs(this.#env), nowMs),
      queues: { ...computeClientQueues(roomSum), mail },
    }
  }

  countRoomMembers(network: string): number {
    return countMembers(this.#sources.sum('room', network, Date.now()))
  }

  topology(network: string, peersMax: number) {
    const nowMs = Date.now()
    return buildTopology(() => this.#readRooms(network, nowMs), peersMax)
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
      peers += distinctPeers(this.#readRooms(network, nowMs), nowMs).count
    }

    return {
      ...rangeView({ range, fromMs, steps, peers }, reportEveryMs(this.#env), nowMs),
      ...this.#alerting.view(nowMs),
    }
  }

  #readRooms(network: string, nowMs: number) {
    return this.#sources.all('room', network, nowMs) as Iterable<ReportedRoom>
  }
}
