// The optional part of the reports to the edge: changes in the client's health and backlog (its
// *condition*), its traces, and the links of its topics. lazy-telemetry.ts loads this file when a
// link first shows trouble, when the edge asks for traces, or when the client has opened a topic.

import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import { pairRank } from '../../protocol/monitoring/client-report.ts'
import { REPORT_LINKS_MAX } from '../../protocol/monitoring/limits.ts'
import { encodeTelemetry, type ReportedOutsideLink } from '../../protocol/monitoring/telemetry.ts'
import type { ReportSource } from '../core/internals.ts'
import { ConditionReports, type MessageCounts } from './condition-reports.ts'
import { Traces } from './traces.ts'

export interface ReportSettings {
  readonly reportEveryMs?: number
  readonly traceSample?: number
}

export class TelemetryCollector {
  readonly conditions: ConditionReports
  readonly #traces = new Traces()
  readonly #source: ReportSource

  constructor(source: ReportSource, reported: MessageCounts) {
    this.#source = source
    this.conditions = new ConditionReports(source, reported)
    source.setTracer(this.#traces)
  }

  /** Applies the edge's settings, which the client asks for in each period. */
  configure({ reportEveryMs = 0, traceSample = 0 }: ReportSettings = {}): void {
    this.#traces.setSampleFraction(traceSample)
    this.conditions.start(reportEveryMs)
  }

  /** Returns what the next report to this room should carry, if anything. */
  take(room: string): Uint8Array | undefined {
    // A group is a hidden room in which the peers of a topic meet. Links that leave our groups are
    // reported only once, to the first group.
    const firstGroup = this.#source.rooms.find(({ name }) => name.startsWith(GROUP_PREFIX))
    const outsideLinks = room === firstGroup?.name ? this.#outsideLinks() : []
    const spans = this.#traces.take()

    const isEmpty = spans.length === 0 && outsideLinks.length === 0
    return isEmpty ? undefined : encodeTelemetry({ spans, outsideLinks })
  }

  /**
   * Returns our links to subscribers of our topics with whom we share no room. The edge introduced
   * those peers to us, so reporting them reveals little. Other links outside rooms, such as those
   * of private routes, must stay unknown to the edge, and are never listed.
   */
  #outsideLinks(): ReportedOutsideLink[] {
    const { self, rooms, extensions } = this.#source
    const inRooms = new Set(rooms.flatMap(({ links }) => links.map(({ peer }) => peer)))
    const byPeer = new Map(extensions?.topicLinks?.().map((link) => [link.peer, link]))

    // If there are too many links, we choose by a rank that both ends compute alike, so that they
    // tend to report the same ones.
    return [...byPeer.values()]
      .filter(({ peer }) => !inRooms.has(peer))
      .map((link) => ({ link, rank: pairRank(self, parsePeerId(link.peer)) }))
      .sort((a, b) => a.rank - b.rank)
      .slice(0, REPORT_LINKS_MAX)
      .map(({ link }) => link)
  }
}
