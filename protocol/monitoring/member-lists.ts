// Describes a room's members and their links, for the summary that the room sends to the metrics
// service. The lists are bounded, so that the summary always fits into one database row.

import { PRIORITIES } from '../core/base/priority-queue.ts'
import { addMetric, type Metrics } from '../core/edge/metrics.ts'
import { peerIdText } from '../core/identity/peer-id.ts'
import type { MemberReports } from './member-reports.ts'
import { mergeLinks } from './merge-links.ts'
import type {
  ListedLink,
  OutsideLink,
  PeerFacts,
  RegionName,
  ReportedMember,
} from './room-detail.ts'

/** Maximum number of links to peers in other rooms. */
const OUTSIDE_LINKS_MAX = 2_000
/**
 * The total length of the user ids in a summary, as JSON. It is enough for 2,000 UUIDs. Further
 * members are listed without their user ids.
 */
const USER_IDS_LENGTH_MAX = 80_000

export interface MonitoredMember {
  /** The number that identifies the member within the room. */
  readonly address: number
  readonly peer: Uint8Array
  readonly joinedAtMs: number
  readonly region: RegionName
  readonly userId?: string | undefined
}

/** Each member becomes a tuple, which is much shorter in JSON than an object. */
export function listMembers(
  members: readonly MonitoredMember[],
  reports: MemberReports,
  nowMs: number,
): ReportedMember[] {
  let userIdsLength = 0

  return members.map(({ address, peer, region, joinedAtMs, userId }) => {
    const { native: usesNativeCrypto = null, traffic } = reports.lastReport(address) ?? {}
    const condition = reports.currentCondition(address, joinedAtMs, nowMs)
    const facts: PeerFacts = traffic === undefined ? condition : { traffic, ...condition }

    userIdsLength += JSON.stringify(userId ?? '').length
    if (userId !== undefined && userIdsLength <= USER_IDS_LENGTH_MAX) {
      facts.userId = userId
    }

    return [peerIdText(peer), region, joinedAtMs, usesNativeCrypto, facts]
  })
}

/** Lists the links between the members. */
export function listLinks(
  members: readonly MonitoredMember[],
  reports: MemberReports,
  nowMs: number,
): ListedLink[] {
  const linksOfEach = members.map(({ address }) => {
    return { address, links: reports.currentReport(address, nowMs)?.links ?? [] }
  })

  return mergeLinks(linksOfEach)
}

/**
 * Lists the members' links to peers in other rooms. We see only one end of each, so the metrics
 * service has to match it with the other room's summary.
 */
export function listOutsideLinks(
  members: readonly MonitoredMember[],
  reports: MemberReports,
  nowMs: number,
): OutsideLink[] {
  const links: OutsideLink[] = []

  for (const [memberIndex, { address }] of members.entries()) {
    const reported = reports.currentReport(address, nowMs)?.outsideLinks ?? []
    for (const { peer, direct, roundTripMs = null } of reported) {
      const path = direct ? 'direct' : 'relay'
      links.push({ member: memberIndex, peer, path, rttMs: roundTripMs })
    }
  }

  return links.slice(0, OUTSIDE_LINKS_MAX)
}

/** Counts the members that have messages waiting, and those messages by priority. */
export function sumQueues(
  members: readonly MonitoredMember[],
  reports: MemberReports,
  nowMs: number,
): Metrics {
  const gauges: Metrics = {}
  for (const { address, joinedAtMs } of members) {
    const { queueDepth } = reports.currentCondition(address, joinedAtMs, nowMs)
    if (queueDepth === undefined) {
      continue
    }

    addMetric(gauges, 'backlogged')

    for (const priority of PRIORITIES) {
      addMetric(gauges, `queued ${priority}`, queueDepth[priority])
    }
  }

  return gauges
}
