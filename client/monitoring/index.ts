// Sends the edge periodic reports, which provide the data for the dashboard and the health API. In
// each room, the client reports its links to that room's members. In each period, one of these
// reports also carries the client's message counts, offline time and errors.
//
// `startReports` schedules the reports at the period that the edge sets, `Reports` builds them, and
// `ClientCounters` counts in between. telemetry.ts is loaded only when needed. It adds traces, and
// reports a change in the client's health or backlog without waiting for the next period.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import {
  type ClientCountName,
  type ClientCounts,
  COUNTED_ERRORS,
  encodeReport,
  pairRank,
  type ReportedLink,
  TRAFFIC_COUNTS,
} from '../../protocol/monitoring/client-report.ts'
import {
  BACKLOG_MIN,
  LOSS_HEALTHY,
  REPORT_LINKS_MAX,
  REPORT_SILENT_PERIODS,
  ROUND_TRIP_HEALTHY_MS,
} from '../../protocol/monitoring/limits.ts'
import { loadCode, type Waypost } from '../core/index.ts'
import { createReportSource, type ReportSource, type RoomLink } from '../core/internals.ts'
import type { ReportSettings, TelemetryCollector } from './telemetry.ts'

/**
 * Reports are jittered by up to this fraction of the period, so that clients that joined together
 * do not report together.
 */
const REPORT_SPREAD = 0.25
/**
 * A link's time on a path is counted only if it lasted at least this long, because every link
 * briefly uses the relay at first.
 */
const PATH_SECONDS_MIN = 5

/** Error counts for all clients on this page, accumulated since the last report by any of them. */
let errors: Record<string, number> = {}

/** Counts a client's offline time, its errors, and how long its links stay on each path. */
class ClientCounters {
  readonly #source: ReportSource
  /** The current path of each link, keyed by connection id. */
  readonly #paths = new Map<
    string,
    { readonly path: 'direct' | 'relay'; readonly sinceMs: number }
  >()
  #counts: ClientCounts = {}
  #sinceMs = performance.now()
  #offlineSinceMs: number | undefined
  #trafficAtLastReport: ClientCounts = {}

  constructor(source: ReportSource) {
    this.#source = source
    WaypostError.onError = (code) => {
      errors[code] = (errors[code] ?? 0) + 1
    }
    source.onEdge('online', (isOnline, hadFailed) => this.#onlineChanged(isOnline, hadFailed))
  }

  /** Returns the counts and resets them. */
  take(): ClientCounts {
    this.#add('watchedMs', performance.now() - this.#sinceMs)

    for (const code of COUNTED_ERRORS) {
      this.#add(code, errors[code] ?? 0)
    }

    const traffic = this.#source.counts
    for (const name of TRAFFIC_COUNTS) {
      this.#add(name, traffic[name] - (this.#trafficAtLastReport[name] ?? 0))
    }

    this.#trafficAtLastReport = traffic
    const counts = { ...this.#counts, ...this.#source.extensions?.takeConsensusCounts?.() }
    errors = {}
    this.#counts = {}
    this.#sinceMs = performance.now()

    return counts
  }

  /**
   * Offline time is counted only if a connection to the edge failed while the device believed that
   * it had a network.
   */
  #onlineChanged(isOnline: boolean, hadFailed: boolean): void {
    if (!isOnline && globalThis.navigator?.onLine !== false) {
      this.#offlineSinceMs = performance.now()
    }

    if (!isOnline || this.#offlineSinceMs === undefined) {
      return
    }

    if (hadFailed) {
      this.#add('offlineMs', performance.now() - this.#offlineSinceMs)
    }

    this.#offlineSinceMs = undefined
  }

  /** Counts the time that a link has spent on its previous path. A closed link has no `path`. */
  pathChanged(connectionId: string, path: 'direct' | 'relay' | undefined): void {
    const before = this.#paths.get(connectionId)
    if (before?.path === path) {
      return
    }

    if (path === undefined) {
      this.#paths.delete(connectionId)
    } else {
      this.#paths.set(connectionId, { path, sinceMs: performance.now() })
    }

    if (before === undefined) {
      return
    }

    const seconds = (performance.now() - before.sinceMs) / 1_000
    if (seconds < PATH_SECONDS_MIN) {
      return
    }

    this.#add(`${before.path}Ended`, 1)
    this.#add(`${before.path}Seconds`, seconds)
  }

  #add(name: ClientCountName, amount: number): void {
    if (amount > 0) {
      this.#counts[name] = (this.#counts[name] ?? 0) + Math.round(amount)
    }
  }
}

/**
 * Reporting starts when the first peer connects. If none does, it starts after this delay, so that
 * rooms with a single member are reported too. Reporting does not start immediately, because
 * fetching the reporting period from the edge would delay the client's first message.
 */
const START_WHEN_ALONE_MS = 5_000
/**
 * The first report comes within this time, even if the period is longer, so that short sessions are
 * reported too.
 */
const FIRST_REPORT_MS_MAX = 60_000

export function startReports(waypost: Waypost): void {
  const source = createReportSource(waypost, 'network')
  const reports = new Reports(source)
  let timer: ReturnType<typeof setTimeout> | undefined
  const setTimer = (ms: number, next: () => void) => {
    clearTimeout(timer)
    timer = setTimeout(next, ms)
    // Reports must not keep a Node process alive.
    ;(timer as { unref?: () => void }).unref?.()
  }

  // Schedules the next report after this many periods. The edge may change the period at any time,
  // so we look it up for each report.
  const schedule = async (periods: number, periodMsMax = Number.POSITIVE_INFINITY) => {
    const settings: ReportSettings = (await source.edgeInfo()) ?? {}
    const { reportEveryMs = 0 } = settings
    if (reportEveryMs === 0 || source.signal.aborted) {
      return
    }

    reports.configure(settings)
    setTimer(Math.min(reportEveryMs, periodMsMax) * periods, () => {
      reports.send()
      void schedule(1 + REPORT_SPREAD * (2 * Math.random() - 1))
    })
  }

  // The first period is random, so that clients that started together do not report together.
  let isStarted = false
  const start = () => {
    if (!isStarted) {
      void schedule(REPORT_SPREAD + (1 - REPORT_SPREAD) * Math.random(), FIRST_REPORT_MS_MAX)
    }

    isStarted = true
  }

  setTimer(START_WHEN_ALONE_MS, start)
  source.watch({
    linkUsed: reports.observe,
    pathChanged(connectionId, path) {
      reports.counters.pathChanged(connectionId, path)
      if (path !== undefined) {
        start()
      }
    },
  })

  source.signal.addEventListener('abort', () => clearTimeout(timer), { once: true })
}

/** The measurements of a link that can reveal trouble. */
interface LinkSigns {
  readonly roundTripMs?: number | undefined
  readonly loss?: number | undefined
  readonly waitingMessages?: number | undefined
}

/** Builds and sends the reports, and loads the optional telemetry code once it is needed. */
class Reports {
  readonly #source: ReportSource
  readonly counters: ClientCounters
  #telemetry: TelemetryCollector | undefined
  #loading: Promise<void> | undefined
  /** Undefined unless the edge wants reports. */
  #settings: ReportSettings | undefined
  #hasSeenTrouble = false
  #periodNumber = 0
  /** The client's message totals at the last report. */
  #reported = { delivered: 0, failed: 0 }

  constructor(source: ReportSource) {
    this.#source = source
    this.counters = new ClientCounters(source)
  }

  configure(settings: ReportSettings): void {
    this.#settings = settings
    this.#telemetry?.configure(settings)

    if (this.#hasSeenTrouble || settings.traceSample || this.#source.extensions?.topicLinks) {
      this.#loadTelemetry()
    }
  }

  /**
   * Called for each link that is used or reported. A client whose links are all healthy has nothing
   * to report between periods, so we load the code for that only at the first sign of trouble.
   */
  readonly observe = (link: LinkSigns, hasFailed = false): void => {
    const { roundTripMs = 0, loss = 0, waitingMessages = 0 } = link
    const isPoor = roundTripMs > ROUND_TRIP_HEALTHY_MS || loss > LOSS_HEALTHY
    this.#hasSeenTrouble ||= hasFailed || isPoor || waitingMessages >= BACKLOG_MIN

    if (this.#hasSeenTrouble && this.#settings) {
      this.#loadTelemetry()
    }

    this.#telemetry?.conditions.checkSoon()
  }

  #loadTelemetry(): void {
    const retryWhile = () => !this.#source.signal.aborted
    this.#loading ??= loadCode(() => import('./telemetry.ts'), { retryWhile }).then(
      (code) => {
        this.#telemetry = new code.TelemetryCollector(this.#source, this.#reported)
        this.#telemetry.configure(this.#settings)
      },
      () => {}, // The download is given up only when the client has closed.
    )
  }

  /**
   * Sends one report to each room. Only the first report includes the message counts and the
   * client's own counters.
   */
  send(): void {
    const { counts, suite } = this.#source

    // Each link is reported only in the first room that has it. The hidden rooms in which a topic's
    // subscribers meet (groups) are sorted last, so that the application's rooms get all their
    // links.
    const sortKey = ({ name }: { name: string }) =>
      (name.startsWith(GROUP_PREFIX) ? '1' : '0') + name
    const rooms = [...this.#source.rooms].sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1))
    if (rooms.length === 0) {
      return
    }

    const { delivered, failed } = counts
    let messages = {
      delivered: delivered - this.#reported.delivered,
      failed: failed - this.#reported.failed,
    }
    this.#reported = { delivered, failed }

    // An empty report would wake the room for nothing, so it is sent only every few periods.
    const maySkipEmpty = this.#periodNumber % REPORT_SILENT_PERIODS !== 0
    this.#periodNumber++

    const native = Object.values(suite.status).every((backend) => backend === 'native')

    // Both ends of a link report it in the same room, which is their first shared room in this
    // order.
    const peersInEarlierRooms = new Set<PeerId>()
    let isFirst = true

    for (const room of rooms) {
      const newLinks = room.links.filter(({ peer }) => !peersInEarlierRooms.has(peer))
      const reportedLinks = this.#chooseLinks(newLinks)
      for (const link of room.links) {
        peersInEarlierRooms.add(link.peer)
        this.observe(link)
      }

      const telemetry = this.#telemetry?.take(room.name)
      const isEmpty = reportedLinks.length === 0 && messages.delivered + messages.failed === 0
      if (isEmpty && telemetry === undefined && maySkipEmpty) {
        continue
      }

      const counters = isFirst ? { counts: this.counters.take() } : {}
      room.sendToEdge(
        encodeReport({ native, ...messages, ...counters, telemetry, links: reportedLinks }),
      )

      isFirst = false
      messages = { delivered: 0, failed: 0 }
    }

    this.#telemetry?.conditions.periodEnded()
  }

  /**
   * Returns the connected links, up to the limit for one report. Both ends of a link compute the
   * same rank for it, so they tend to report the same links.
   */
  #chooseLinks(links: readonly RoomLink[]): ReportedLink[] {
    const { self } = this.#source
    return links
      .filter(({ via }) => via !== undefined)
      .map((link) => ({ rank: pairRank(self, parsePeerId(link.peer)), link }))
      .sort((a, b) => a.rank - b.rank)
      .slice(0, REPORT_LINKS_MAX)
      .map(({ link }) => ({ ...link, direct: link.via === 'direct' }))
  }
}
