// Builds and sends the reports of one period. In each room, the client reports its links to that
// room's members. The first report also says how many messages were delivered or failed, and
// carries the client's *counters*, such as its errors and its time offline.
//
// telemetry.ts is loaded only when needed. It adds traces, and reports a change in the client's
// *conditions* (its health and its backlog) without waiting for the next period.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import {
  encodeReport,
  pairRank,
  type ReportedLink,
} from '../../protocol/monitoring/client-report.ts'
import {
  BACKLOG_MIN,
  LOSS_HEALTHY,
  REPORT_LINKS_MAX,
  REPORT_SILENT_PERIODS,
  ROUND_TRIP_HEALTHY_MS,
} from '../../protocol/monitoring/limits.ts'
import { loadCode } from '../core/index.ts'
import type { ReportSource, RoomLink } from '../core/internals.ts'
import { ClientCounters } from './client-counters.ts'
import type { ReportSettings, TelemetryCollector } from './telemetry.ts'

/** The measurements of a link that can reveal trouble. */
interface LinkMeasurements {
  readonly roundTripMs?: number | undefined
  readonly loss?: number | undefined
  readonly waitingMessages?: number | undefined
}

export class Reports {
  readonly #source: ReportSource
  readonly counters: ClientCounters
  #telemetry: TelemetryCollector | undefined
  #telemetryLoading: Promise<void> | undefined
  /** Undefined unless the edge wants reports. */
  #settings: ReportSettings | undefined
  #hasSeenTrouble = false
  #periodNumber = 0
  /** The client's message totals at the last report. */
  #totalsAtLastReport = { delivered: 0, failed: 0 }

  constructor(source: ReportSource) {
    this.#source = source
    this.counters = new ClientCounters(source)
  }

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
   * Called for each link that is used or reported. A client whose links are all healthy has nothing
   * to report between periods, so we load telemetry.ts at the first sign of trouble.
   */
  readonly observe = (link: LinkMeasurements, hasFailed = false): void => {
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
    this.#telemetryLoading ??= loadCode(() => import('./telemetry.ts'), { retryWhile }).then(
      (code) => {
        this.#telemetry = new code.TelemetryCollector(this.#source, this.#totalsAtLastReport)
        this.#telemetry.configure(this.#settings)
      },
      () => {}, // The download is given up only when the client has closed.
    )
  }

  /** Sends one report to each room. */
  send(): void {
    const { counts: messageTotals, suite } = this.#source

    // A link is reported only in the first room that has it. We sort the rooms by name, so that
    // both of its ends choose the same room. The application's rooms come before *groups*, the
    // hidden rooms in which a topic's subscribers meet.
    const sortKey = ({ name }: { name: string }) =>
      (name.startsWith(GROUP_PREFIX) ? '1' : '0') + name
    const rooms = [...this.#source.rooms].sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1))
    if (rooms.length === 0) {
      return
    }

    const { delivered, failed } = messageTotals
    let unreported = {
      delivered: delivered - this.#totalsAtLastReport.delivered,
      failed: failed - this.#totalsAtLastReport.failed,
    }
    this.#totalsAtLastReport = { delivered, failed }

    // An empty report would wake the room for nothing, so it is sent only every few periods.
    const maySkipEmpty = this.#periodNumber % REPORT_SILENT_PERIODS !== 0
    this.#periodNumber++

    // True if the platform provides all of our cryptographic algorithms itself.
    const native = Object.values(suite.status).every((backend) => backend === 'native')

    const peersInEarlierRooms = new Set<PeerId>()
    let isFirstReport = true

    for (const room of rooms) {
      const newLinks = room.links.filter(({ peer }) => !peersInEarlierRooms.has(peer))
      const reportedLinks = this.#chooseLinks(newLinks)
      for (const link of room.links) {
        peersInEarlierRooms.add(link.peer)
        this.observe(link)
      }

      const telemetry = this.#telemetry?.take(room.name)
      const isEmpty = reportedLinks.length === 0 && unreported.delivered + unreported.failed === 0
      if (isEmpty && telemetry === undefined && maySkipEmpty) {
        continue
      }

      const counters = isFirstReport ? { counts: this.counters.take() } : {}
      room.sendToEdge(
        encodeReport({ native, ...unreported, ...counters, telemetry, links: reportedLinks }),
      )

      isFirstReport = false
      unreported = { delivered: 0, failed: 0 }
    }

    this.#telemetry?.conditions.endPeriod()
  }

  /**
   * Returns the connected links, up to the limit for one report. Both ends of a link compute the
   * same rank for it, so they tend to report the same links.
   */
  #chooseLinks(links: readonly RoomLink[]): ReportedLink[] {
    const { self } = this.#source
    return links
      .filter(({ via }) => via !== undefined) // A link without a path is not connected.
      .map((link) => ({ rank: pairRank(self, parsePeerId(link.peer)), link }))
      .sort((a, b) => a.rank - b.rank)
      .slice(0, REPORT_LINKS_MAX)
      .map(({ link }) => ({ ...link, direct: link.via === 'direct' }))
  }
}
