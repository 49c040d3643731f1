// Sends the client's reports, which provide the data for the edge's dashboard and health API. The
// edge sets the period, and protocol/features/monitoring/README.md says when a report is sent.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import {
  type ClientCountName,
  type ClientCounts,
  type ClientReport,
  COUNTED_ERRORS,
  encodeReport,
  pairRank,
  type ReportedLink,
  TRAFFIC_COUNTS,
} from '../../../protocol/features/monitoring/client-report.ts'
import {
  BACKLOG_MIN,
  HEARTBEAT_PERIODS,
  LOSS_HEALTHY,
  NEWS_MESSAGES_MIN,
  REPORT_LINKS_MAX,
  ROUND_TRIP_HEALTHY_MS,
} from '../../../protocol/features/monitoring/limits.ts'
import {
  type ObservedLink,
  type Occasion,
  ReportSchedule,
} from '../../../protocol/features/monitoring/report-schedule.ts'
import type { ReportedOutsideLink } from '../../../protocol/features/monitoring/telemetry.ts'
import { GROUP_PREFIX } from '../../../protocol/rooms/origin.ts'
import {
  type BaseWaypost,
  createReportSource,
  loadCode,
  nowMs,
  type ReportSource,
  type RoomLink,
  type RoomLinks,
} from '../../host/index.ts'
import type { MessageCounts, ReportSettings, TelemetryCollector } from './telemetry.ts'

/** First reports are delayed by up to this fraction, so that a crowd does not report at once. */
const FIRST_REPORT_SPREAD = 0.25
/** A page can announce its end twice. Without messages, less time than this is not reported. */
const UNREPORTED_MS_MIN = 1_000
/**
 * Reporting starts when the first peer connects. If none does, it starts after this delay, so that
 * rooms with a single member are reported too. Reporting does not start immediately, because
 * fetching the reporting period from the edge would delay the client's first message.
 */
const START_WHEN_ALONE_MS = 5_000
/** How long to wait before asking again, if the edge has not told us the period. */
const RETRY_MS = 60_000
/** The name of the code in a room's Durable Object that receives the reports. */
const EDGE_HANDLER = 'network'

export function startReports(waypost: BaseWaypost): void {
  const source = createReportSource(waypost, EDGE_HANDLER)
  const reports = new Reports(source)

  const firstConnection = Promise.withResolvers<void>()
  reports.watchLinks({ onConnected: firstConnection.resolve })
  reports.watchPage()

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

    reports.configure(settings)

    // A period of 0 turns reports off.
    const { reportEveryMs = 0 } = settings
    if (reportEveryMs === 0 || signal.aborted) {
      return
    }

    await pause(isFirst ? firstDelayMs(reportEveryMs) : reportEveryMs, signal)
    isFirst = false

    if (!signal.aborted) {
      reports.endPeriod()
    }
  }
}

const LINKS_SETTLE_MS = 30_000

/** A room's first report comes when its links have settled, even if the period is longer. */
function firstDelayMs(periodMs: number): number {
  return Math.min(periodMs / 2, LINKS_SETTLE_MS) * (1 + FIRST_REPORT_SPREAD * Math.random())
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

// ---- the reports --------------------------------------------------------------------------------

// In each room, the client reports its links to that room's members. What concerns the client as a
// whole goes only to the first room.

/** The measurements of a link that can reveal trouble. */
interface LinkMeasurements {
  readonly roundTripMs?: number | undefined
  readonly loss?: number | undefined
  readonly waitingMessages?: number | undefined
}

/** A room, and what we report there. */
interface AssignedRoom {
  readonly room: RoomLinks
  readonly links: readonly (ReportedLink & ObservedLink)[]
  readonly outsideLinks: ReportedOutsideLink[]
  readonly isFirst: boolean
}

const NO_MESSAGES: MessageCounts = { delivered: 0, failed: 0 }

class Reports {
  readonly #source: ReportSource
  readonly #counters: ClientCounters
  /** The rooms that we report to, by name. Most internal rooms are not among them. */
  #schedules = new Map<string, ReportSchedule>()
  #heartbeatAtMs = nowMs()
  /** People switch tabs all the time, so that causes at most one report in each period. */
  #mayReportWhenHidden = true
  #totalsAtPeriodStart = NO_MESSAGES
  #reportedMessageTotals = NO_MESSAGES
  /** Undefined until the edge has told us its settings. */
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
      roomEntered: (name) => void this.#onRoomEntered(name),
      beforeLeaving: (room) => this.#beforeLeaving(room),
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

    // This also forgets the rooms that have ended.
    this.#schedules = new Map(this.#source.rooms.map(({ name }) => [name, this.#getSchedule(name)]))

    // The links of topics are reported by telemetry.ts too.
    const usesTopics = this.#source.extensions?.topicNeighbours !== undefined
    if (this.#everyMs > 0 && (this.#hasSeenTrouble || settings.traceSample || usesTopics)) {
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

    if (this.#hasSeenTrouble && this.#everyMs > 0) {
      this.#loadTelemetry()
    }
    this.#telemetry?.conditions.checkSoon()
  }

  #loadTelemetry(): void {
    const retryWhile = () => !this.#source.signal.aborted

    this.#loadingTelemetry ??= loadCode(() => import('./telemetry.ts'), { retryWhile }).then(
      (code) => {
        this.#telemetry = new code.TelemetryCollector(this.#source, this.#totalsAtPeriodStart)
        this.#telemetry.configure(this.#settings)
      },
      () => {}, // The download is given up only when the client has closed.
    )
  }

  get #everyMs(): number {
    return this.#settings?.reportEveryMs ?? 0
  }

  get #unreportedMessages(): number {
    const { delivered, failed } = this.#source.counts
    const reported = this.#reportedMessageTotals
    return delivered + failed - reported.delivered - reported.failed
  }

  get #hasUnreportedErrors(): boolean {
    const hasFailedMessages = this.#source.counts.failed > this.#reportedMessageTotals.failed
    return hasFailedMessages || this.#counters.hasErrors
  }

  /** Reports to each room for which there is news, or to all of them if a heartbeat is due. */
  endPeriod(): void {
    // Timers are late in a hidden tab, so we go by the clock instead of counting the periods.
    const periods = Math.round((nowMs() - this.#heartbeatAtMs) / this.#everyMs)
    const isHeartbeat = periods >= HEARTBEAT_PERIODS
    if (isHeartbeat) {
      this.#heartbeatAtMs = nowMs()
    }

    for (const room of this.#assignLinksToRooms()) {
      this.#report(room, isHeartbeat ? 'heartbeat' : 'check')
    }

    this.#totalsAtPeriodStart = this.#source.counts
    this.#mayReportWhenHidden = true
    this.#telemetry?.conditions.endPeriod()
  }

  /** The rooms that we enter before we know the period get their first report at its first end. */
  async #onRoomEntered(name: string): Promise<void> {
    if (this.#everyMs === 0 || !this.#source.rooms.some((room) => room.name === name)) {
      return
    }

    this.#getSchedule(name).onEntered()
    await pause(firstDelayMs(this.#everyMs), this.#source.signal)

    const entered = this.#assignLinksToRooms().find(({ room }) => room.name === name)
    if (entered !== undefined) {
      this.#report(entered, 'extra')
    }
  }

  /**
   * A phone may discard a hidden page without another event, and Firefox closes the sockets of a
   * navigating page before `pagehide`. We hand in our counts while we still can.
   */
  watchPage(): void {
    const { signal } = this.#source
    const onVisibilityChange = () => {
      const hasCounts = this.#unreportedMessages > 0 || this.#hasUnreportedErrors
      if (document.hidden && hasCounts && this.#mayReportWhenHidden) {
        this.#mayReportWhenHidden = false
        this.#reportCounts()
      }
    }

    globalThis.document?.addEventListener('visibilitychange', onVisibilityChange, { signal })
    globalThis.addEventListener?.('beforeunload', () => this.#reportCounts(), { signal })
  }

  #reportCounts(): void {
    const [first] = this.#assignLinksToRooms()
    if (first !== undefined && this.#everyMs > 0) {
      this.#report(first, 'extra')
    }
  }

  /** Completes the totals of the visit, if the page is ending or this is the last of our rooms. */
  #beforeLeaving(leaving: RoomLinks | undefined): void {
    const { rooms } = this.#source
    const room = leaving ?? rooms[0]
    const isLast = leaving === undefined || rooms.every(({ name }) => name === leaving.name)
    const hasCounts =
      this.#unreportedMessages > 0 ||
      this.#hasUnreportedErrors ||
      this.#counters.unreportedMs >= UNREPORTED_MS_MIN

    // The room sends a summary when we have left, so this report need not ask for one.
    if (room && this.#schedules.has(room.name) && isLast && hasCounts && this.#everyMs > 0) {
      this.#send({ room, links: [], outsideLinks: [], isFirst: true }, { isRoutine: true })
    }
  }

  #getSchedule(name: string): ReportSchedule {
    const schedule = this.#schedules.get(name) ?? new ReportSchedule()
    this.#schedules.set(name, schedule)
    return schedule
  }

  #report(assigned: AssignedRoom, occasion: Occasion): void {
    const { room, links, outsideLinks, isFirst } = assigned
    const isBusy = this.#unreportedMessages >= NEWS_MESSAGES_MIN
    const hasNews = isFirst && (isBusy || this.#hasUnreportedErrors || !!this.#telemetry?.hasSpans)

    const observed = { links: [...links, ...outsideLinks], hasNews, everyMs: this.#everyMs }
    const kind = this.#getSchedule(room.name).decide(occasion, observed, nowMs())
    if (kind !== undefined) {
      this.#send(assigned, { isRoutine: kind === 'routine', isHeartbeat: occasion === 'heartbeat' })
    }
  }

  #send(
    { room, links, outsideLinks, isFirst }: AssignedRoom,
    flags: Pick<ClientReport, 'isRoutine' | 'isHeartbeat'>,
  ): void {
    // True if the platform provides all of our cryptographic algorithms itself.
    const native = Object.values(this.#source.suite.status).every((backend) => backend === 'native')
    const telemetry = this.#telemetry?.take(outsideLinks)
    const aboutClient = isFirst
      ? { ...this.#takeMessageCounts(), counts: this.#counters.take() }
      : NO_MESSAGES

    room.sendToEdge(encodeReport({ native, ...flags, ...aboutClient, telemetry, links }))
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
  #assignLinksToRooms(): AssignedRoom[] {
    const isGroup = ({ name }: { name: string }) => name.startsWith(GROUP_PREFIX)
    const byName = [...this.#source.rooms].sort((a, b) => (a.name < b.name ? -1 : 1))
    const rooms = [...byName.filter((room) => !isGroup(room)), ...byName.filter(isGroup)]
    const peersInEarlierRooms = new Set<PeerId>()

    return rooms.map((room, index) => {
      const newLinks = room.links.filter(({ peer }) => !peersInEarlierRooms.has(peer))
      for (const link of room.links) {
        peersInEarlierRooms.add(link.peer)
        this.#sampleLink(link)
      }

      const outsideLinks = this.#telemetry?.listOutsideLinks(room.name) ?? []
      return { room, links: this.#chooseLinks(newLinks), outsideLinks, isFirst: index === 0 }
    })
  }

  /**
   * Returns the connected links, up to the limit for one report. Both ends of a link compute the
   * same rank for it, so they tend to report the same links.
   */
  #chooseLinks(links: readonly RoomLink[]): AssignedRoom['links'] {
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

  /** The time that the counts cover. */
  get unreportedMs(): number {
    return performance.now() - this.#lastReportAtMs
  }

  /** Time without an edge counts as an error too. */
  get hasErrors(): boolean {
    return 'offlineMs' in this.#counts || COUNTED_ERRORS.some((code) => code in errorCounts)
  }

  /** Returns the counts and resets them. */
  take(): ClientCounts {
    this.#add('watchedMs', this.unreportedMs)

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
