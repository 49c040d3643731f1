// Builds and sends the reports of one period, when index.ts says that they are due. In each room,
// the client reports its links to that room's members. What concerns the client as a whole goes
// only into the first report that is sent.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import {
  encodeReport,
  pairRank,
  type ReportedLink,
} from '../../protocol/monitoring/client-report.ts'
import { REPORT_LINKS_MAX, REPORT_SILENT_PERIODS } from '../../protocol/monitoring/limits.ts'
import type { ReportSource, RoomLink } from '../core/internals.ts'
import { ClientCounters } from './client-counters.ts'
import type { MessageCounts } from './condition-reports.ts'
import { LazyTelemetry } from './lazy-telemetry.ts'
import type { ReportSettings } from './telemetry.ts'

const NO_MESSAGES: MessageCounts = { delivered: 0, failed: 0 }

export class Reports {
  readonly #source: ReportSource
  readonly #counters: ClientCounters
  /** Adds traces and the client's health, with code that is downloaded only when needed. */
  readonly #telemetry: LazyTelemetry
  #periodNumber = 0
  #reportedMessageTotals = NO_MESSAGES

  constructor(source: ReportSource) {
    this.#source = source
    this.#counters = new ClientCounters(source)
    this.#telemetry = new LazyTelemetry(source, () => this.#reportedMessageTotals)
  }

  /** Starts to measure the client's links. Calls `onConnected` whenever a link gets a path. */
  watchLinks({ onConnected }: { onConnected: () => void }): void {
    this.#source.setWatcher({
      sampleLink: this.#telemetry.sampleLink,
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
    this.#telemetry.configure(settings)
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
      const telemetry = this.#telemetry.take(room.name)
      const hasNews = links.length > 0 || telemetry !== undefined || (isFirstReport && hasMessages)
      if (hasNews || isEmptyReportDue) {
        const aboutClient = isFirstReport
          ? { ...messageCounts, counts: this.#counters.take() }
          : NO_MESSAGES
        room.sendToEdge(encodeReport({ native, ...aboutClient, telemetry, links }))
        isFirstReport = false
      }
    }

    this.#telemetry.endPeriod()
  }

  /** Returns the number of messages that were delivered or failed since the last call. */
  #takeMessageCounts(): MessageCounts {
    const { delivered, failed } = this.#source.counts
    const before = this.#reportedMessageTotals
    this.#reportedMessageTotals = { delivered, failed }

    return { delivered: delivered - before.delivered, failed: failed - before.failed }
  }

  /**
   * Returns the rooms, each with the links to report there. While it visits the links, it also lets
   * `#telemetry` check each one for trouble.
   *
   * Each link is reported only in the first room that has it. Rooms are sorted by name, so that
   * both ends choose the same one. The hidden rooms of topics (groups) come last, so that the
   * application's rooms get all their links.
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
        this.#telemetry.sampleLink(link)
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
