// Reports of this client to the edge: in each room its links to members of that room, and how many messages arrived. The edge says how
// often it wants them. They are what the dashboard and the health API show.

import { type PeerId, parsePeerId } from '../../protocol/core/identity/peer-id.ts'
import { encodeReport, pairRank, type ReportedLink } from '../../protocol/monitoring/client-report.ts'
import { REPORT_LINKS_MAX, REPORT_SILENT_PERIODS, REPORT_SPREAD } from '../../protocol/monitoring/limits.ts'
import { type FeatureHost, hostOf, type RoomLink, type Waypost } from '../core/index.ts'
import { OwnCounts } from './own-counts.ts'

/**
 * Reports begin with the first peer, or after this time, so that the edge knows rooms with a single member too. They do not begin at once,
 * because a request for the period would delay the first message.
 */
const ALONE_MS = 5_000
/** The first report comes within this time, even if the period is longer, so that short visits are reported too. */
const FIRST_REPORT_MS_MAX = 60_000

export function openReports(waypost: Waypost): void {
  const host = hostOf(waypost, 'network')
  const reports = new Reports(host)
  let timer: ReturnType<typeof setTimeout> | undefined
  const wait = (ms: number, next: () => void) => {
    clearTimeout(timer)
    timer = setTimeout(next, ms)
    // A process in Node does not stay alive for reports.
    ;(timer as { unref?: () => void }).unref?.()
  }
  const schedule = async (periods: number, periodMsMax = Number.POSITIVE_INFINITY) => {
    const reportEveryMs = await host.edges.reportEveryMs()
    if (reportEveryMs === 0 || host.signal.aborted) return
    wait(Math.min(reportEveryMs, periodMsMax) * periods, () => {
      reports.send()
      void schedule(1 + REPORT_SPREAD * (2 * Math.random() - 1))
    })
  }
  // The first period is random, so that clients that started together do not report together.
  let isStarted = false
  const start = () => {
    if (!isStarted) void schedule(REPORT_SPREAD + (1 - REPORT_SPREAD) * Math.random(), FIRST_REPORT_MS_MAX)
    isStarted = true
  }
  wait(ALONE_MS, start)
  host.onPeer(start)
  host.signal.addEventListener('abort', () => clearTimeout(timer), { once: true })
}

class Reports {
  readonly #host: FeatureHost
  readonly #own: OwnCounts
  #period = 0
  #reported = { delivered: 0, failed: 0 }

  constructor(host: FeatureHost) {
    this.#host = host
    this.#own = new OwnCounts(host)
  }

  /** Sends one report to each room. The messages and the client's own counts are in the first only. */
  send(): void {
    const { links, suite } = this.#host
    const rooms = [...links.rooms].sort((a, b) => (a.name < b.name ? -1 : 1))
    if (rooms.length === 0) return
    const { delivered, failed } = links.activity
    let messages = { delivered: delivered - this.#reported.delivered, failed: failed - this.#reported.failed }
    this.#reported = { delivered, failed }
    const isSilentPeriod = this.#period++ % REPORT_SILENT_PERIODS !== 0
    const native = Object.values(suite.status).every((backend) => backend === 'native')
    // Both ends of a link report it in the same room: the first by name that they share.
    const known = new Set<PeerId>()
    let isFirst = true
    for (const room of rooms) {
      const reported = this.#choose(room.links.filter(({ peer }) => !known.has(peer)))
      for (const { peer } of room.links) known.add(peer)
      const isEmpty = reported.length === 0 && messages.delivered + messages.failed === 0
      if (isEmpty && isSilentPeriod) continue
      const own = isFirst && { counts: this.#own.take() }
      room.sendToEdge(encodeReport({ native, ...messages, ...own, links: reported }))
      isFirst = false
      messages = { delivered: 0, failed: 0 }
    }
  }

  /** Of too many links, both ends choose the same ones. */
  #choose(links: readonly RoomLink[]): ReportedLink[] {
    const { self } = this.#host
    return links
      .filter(({ via }) => via !== undefined)
      .map((link) => ({ rank: pairRank(self.bytes, parsePeerId(link.peer)), link }))
      .sort((a, b) => a.rank - b.rank)
      .slice(0, REPORT_LINKS_MAX)
      .map(({ link: { address, via, roundTripMs } }) => ({
        address,
        direct: via === 'direct',
        roundTripMs,
      }))
  }
}
