// Sends the client's periodic reports, which provide the data for the edge's dashboard and health
// API. The edge sets the period.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import {
  type ClientCountName,
  type ClientCounts,
  COUNTED_ERRORS,
  encodeReport,
  pairRank,
  type ReportedLink,
  TRAFFIC_COUNTS,
} from '../../../protocol/features/monitoring/client-report.ts'
import {
  BACKLOG_MIN,
  LOSS_HEALTHY,
  REPORT_LINKS_MAX,
  REPORT_SILENT_PERIODS,
  ROUND_TRIP_HEALTHY_MS,
} from '../../../protocol/features/monitoring/limits.ts'
import { GROUP_PREFIX } from '../../../protocol/rooms/origin.ts'
import { loadCode, type Waypost } from '../../core/index.ts'
import { createReportSource, type ReportSource, type RoomLink } from '../../core/internals.ts'
import type { MessageCounts, ReportSettings, TelemetryCollector } from './telemetry.ts'

/**
 * Reports are jittered by up to this fraction of the period, so that clients that joined together
 * do not report together.
 */
const REPORT_SPREAD = 0.25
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
/** How long to wait before asking again, if the edge has not told us the period. */
const RETRY_MS = 60_000
/** The name of the code in a room's Durable Object that receives the reports. */
const EDGE_HANDLER = 'network'

export function startReports(waypost: Waypost): void {
  const source = createReportSource(waypost, EDGE_HANDLER)
  const reports = new Reports(source)

  const firstConnection = Promise.withResolvers<void>()
  reports.watchLinks({ onConnected: firstConnection.resolve })

  const aloneForAWhile = pause(START_WHEN_ALONE_MS, source.signal)
  void Promise.race([firstConnection.promise, aloneForAWhile]).then(() =>
    reportPeriodically(source, reports),
  )
}

/** Sends reports until the client closes, or the edge wants no more. */
async function reportPeriodically(source: ReportSource, reports: Reports): Promise<void> {
  const { signal } = source
  let isFirst = true

  while (!signal.aborted) {
    // The edge may change the period at any time, so we look it up for each report.
    const settings: ReportSettings | undefined = await source.edgeInfo()
    if (settings === undefined) {
      await pause(RETRY_MS, signal)
      continue
    }

    // A period of 0 turns reports off.
    const { reportEveryMs = 0 } = settings
    if (reportEveryMs === 0 || signal.aborted) {
      return
    }

    reports.configure(settings)
    await pause(isFirst ? firstDelayMs(reportEveryMs) : nextDelayMs(reportEveryMs), signal)
    isFirst = false

    if (!signal.aborted) {
      reports.send()
    }
  }
}

/** The first report comes at a random time, so that clients that started together spread out. */
function firstDelayMs(periodMs: number): number {
  const fraction = REPORT_SPREAD + (1 - REPORT_SPREAD) * Math.random()
  return Math.min(periodMs, FIRST_REPORT_MS_MAX) * fraction
}

function nextDelayMs(periodMs: number): number {
  const jitter = REPORT_SPREAD * (2 * Math.random() - 1)
  return periodMs * (1 + jitter)
}

/** Resolves after the delay, or as soon as the signal is aborted. */
function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer)
      signal.removeEventListener('abort', end)
      resolve()
    }

    const timer = setTimeout(end, signal.aborted ? 0 : ms)
    signal.addEventListener('abort', end)

    // Reports must not keep a Node process alive.
    const nodeTimer = timer as { unref?: () => void }
    nodeTimer.unref?.()
  })
}

// ---- the reports of one period ------------------------------------------------------------------

// In each room, the client reports its links to that room's members. What concerns the client as a
// whole goes only into the first report that is sent.

/** The measurements of a link that can reveal trouble. */
interface LinkMeasurements {
  readonly roundTripMs?: number | undefined
  readonly loss?: number | undefined
  readonly waitingMessages?: number | undefined
}

const NO_MESSAGES: MessageCounts = { delivered: 0, failed: 0 }

class Reports {
  readonly #source: ReportSource
  readonly #counters: ClientCounters
  #periodNumber = 0
  #reportedMessageTotals = NO_MESSAGES
  /** Undefined until the edge has asked for reports. */
  #settings: ReportSettings | undefined

  /**
   * Adds traces to the reports, and reports a change in the client's health without waiting for the
   * next period. A client whose links are all healthy normally has no use for that, so this is
   * undefined until its code has been needed and has loaded.
   */
  #telemetry: TelemetryCollector | undefined
  #loadingTelemetry: Promise<void> | undefined
  #hasSeenTrouble = false

  constructor(source: ReportSource) {
    this.#source = source
    this.#counters = new ClientCounters(source)
  }

  /** Starts to measure the client's links. Calls `onConnected` whenever a link gets a path. */
  watchLinks({ onConnected }: { onConnected: () => void }): void {
    this.#source.setWatcher({
      sampleLink: (link, hasFailed) => this.#sampleLink(link, hasFailed),
      pathChanged: (connectionId, path) => {
        this.#counters.recordPath(connectionId, path)

        if (path !== undefined) {
          onConnected()
        }
      },
    })
  }

  /** Applies the edge's settings. Call this at the start of each period. */
  configure(settings: ReportSettings): void {
    this.#settings = settings
    this.#telemetry?.configure(settings)

    // The links of topics are reported by telemetry.ts too.
    const usesTopics = this.#source.extensions?.topicLinks !== undefined
    if (this.#hasSeenTrouble || settings.traceSample || usesTopics) {
      this.#loadTelemetry()
    }
  }

  /**
   * Looks at each link that is used or reported. The first sign of trouble loads the telemetry.
   * From then on, each call schedules a check of the client's health.
   */
  #sampleLink(link: LinkMeasurements, hasFailed = false): void {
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

    this.#loadingTelemetry ??= loadCode(() => import('./telemetry.ts'), { retryWhile }).then(
      (code) => {
        this.#telemetry = new code.TelemetryCollector(this.#source, this.#reportedMessageTotals)
        this.#telemetry.configure(this.#settings)
      },
      () => {}, // The download is given up only when the client has closed.
    )
  }

  /** Sends one report to each room that has something to report. */
  send(): void {
    const rooms = this.#assignLinksToRooms()
    if (rooms.length === 0) {
      return
    }

    const messageCounts = this.#takeMessageCounts()
    const hasMessages = messageCounts.delivered + messageCounts.failed > 0

    // An empty report would wake the room for nothing, so it is sent only every few periods.
    const isEmptyReportDue = this.#periodNumber % REPORT_SILENT_PERIODS === 0
    this.#periodNumber++

    // True if the platform provides all of our cryptographic algorithms itself.
    const native = Object.values(this.#source.suite.status).every((backend) => backend === 'native')
    let isFirstReport = true

    for (const { room, links } of rooms) {
      const telemetry = this.#telemetry?.take(room.name)
      const hasNews = links.length > 0 || telemetry !== undefined || (isFirstReport && hasMessages)
      if (hasNews || isEmptyReportDue) {
        const aboutClient = isFirstReport
          ? { ...messageCounts, counts: this.#counters.take() }
          : NO_MESSAGES
        room.sendToEdge(encodeReport({ native, ...aboutClient, telemetry, links }))
        isFirstReport = false
      }
    }

    this.#telemetry?.conditions.endPeriod()
  }

  /** Returns the number of messages that were delivered or failed since the last call. */
  #takeMessageCounts(): MessageCounts {
    const { delivered, failed } = this.#source.counts
    const before = this.#reportedMessageTotals
    this.#reportedMessageTotals = { delivered, failed }

    return { delivered: delivered - before.delivered, failed: failed - before.failed }
  }

  /**
   * Returns the rooms, each with the links to report there. While it visits the links, it also
   * checks each one for trouble.
   *
   * Each link is reported only in the first room that has it. Rooms are sorted by name, so that
   * both ends choose the same one. The groups of topics come last, so that the application's rooms
   * get all their links.
   */
  #assignLinksToRooms() {
    const isGroup = ({ name }: { name: string }) => name.startsWith(GROUP_PREFIX)
    const byName = [...this.#source.rooms].sort((a, b) => (a.name < b.name ? -1 : 1))
    const rooms = [...byName.filter((room) => !isGroup(room)), ...byName.filter(isGroup)]
    const peersInEarlierRooms = new Set<PeerId>()

    return rooms.map((room) => {
      const newLinks = room.links.filter(({ peer }) => !peersInEarlierRooms.has(peer))
      for (const link of room.links) {
        peersInEarlierRooms.add(link.peer)
        this.#sampleLink(link)
      }

      return { room, links: this.#chooseLinks(newLinks) }
    })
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

// ---- the client's own counts --------------------------------------------------------------------

// They cover the time from one report to the next: offline time, errors, traffic, votes in
// agreements, and how long links stay on each path.

/**
 * A link's time on a path is counted only if it lasted at least this long, because every link
 * briefly uses the relay at first.
 */
const PATH_SECONDS_MIN = 5

/** Error counts for all clients on this page, accumulated since the last report by any of them. */
let errorCounts: Record<string, number> = {}

/** For each path, the names of the counts for the number of stays on it and for their length. */
const PATH_COUNT_NAMES = {
  direct: { stays: 'directEnded', seconds: 'directSeconds' },
  relay: { stays: 'relayEnded', seconds: 'relaySeconds' },
} as const

/** Called whenever a `WaypostError` is constructed, whether or not it is thrown. */
function countError(code: string): void {
  errorCounts[code] = (errorCounts[code] ?? 0) + 1
}

class ClientCounters {
  readonly #source: ReportSource
  /** The current path of each link, keyed by connection id. */
  readonly #paths = new Map<
    string,
    { readonly path: 'direct' | 'relay'; readonly sinceMs: number }
  >()
  #counts: ClientCounts = {}
  #lastReportAtMs = performance.now()
  #offlineSinceMs: number | undefined
  #trafficAtLastReport: ClientCounts = {}

  constructor(source: ReportSource) {
    this.#source = source
    WaypostError.onError = countError
    source.onEdge('online', (isOnline, hadFailedToConnect) => {
      if (isOnline) {
        this.#onOnline(hadFailedToConnect)
      } else {
        this.#onOffline()
      }
    })
  }

  /** Returns the counts and resets them. */
  take(): ClientCounts {
    // This is the length of the period that the counts cover.
    this.#add('watchedMs', performance.now() - this.#lastReportAtMs)

    for (const code of COUNTED_ERRORS) {
      this.#add(code, errorCounts[code] ?? 0)
    }

    const traffic = this.#source.counts // This is a snapshot of the totals.
    for (const name of TRAFFIC_COUNTS) {
      this.#add(name, traffic[name] - (this.#trafficAtLastReport[name] ?? 0))
    }

    this.#trafficAtLastReport = traffic

    const consensusCounts = this.#source.extensions?.takeConsensusCounts?.()
    const counts = { ...this.#counts, ...consensusCounts }
    errorCounts = {}
    this.#counts = {}
    this.#lastReportAtMs = performance.now()

    return counts
  }

  /** Time without any network is not the edge's fault, so it is not counted. */
  #onOffline(): void {
    const hasNetwork = globalThis.navigator?.onLine ?? true
    if (hasNetwork) {
      this.#offlineSinceMs = performance.now()
    }
  }

  /** The time offline counts only if an attempt to connect to the edge has failed during it. */
  #onOnline(hadFailedToConnect: boolean): void {
    if (hadFailedToConnect && this.#offlineSinceMs !== undefined) {
      this.#add('offlineMs', performance.now() - this.#offlineSinceMs)
    }

    this.#offlineSinceMs = undefined
  }

  /** Counts the time that a link has spent on its previous path. A closed link has no `path`. */
  recordPath(connectionId: string, path: 'direct' | 'relay' | undefined): void {
    const previous = this.#paths.get(connectionId)
    if (previous?.path === path) {
      return
    }

    if (path === undefined) {
      this.#paths.delete(connectionId)
    } else {
      this.#paths.set(connectionId, { path, sinceMs: performance.now() })
    }

    if (previous === undefined) {
      return
    }

    const seconds = (performance.now() - previous.sinceMs) / 1_000
    if (seconds < PATH_SECONDS_MIN) {
      return
    }

    const names = PATH_COUNT_NAMES[previous.path]
    this.#add(names.stays, 1)
    this.#add(names.seconds, seconds)
  }

  #add(name: ClientCountName, amount: number): void {
    if (amount > 0) {
      this.#counts[name] = (this.#counts[name] ?? 0) + Math.round(amount)
    }
  }
}
