// Arranges the peers that average a vector in rows. A member exchanges values mostly within its
// row, which limits its number of links. A small group is a single row.
//
// The peer that forms the group puts the members in order (`orderMembers`), and each member then
// derives the same grid from that order (`arrangeGrid`).

import { clusterByRoundTrip } from '../../../features/connections/clustering.ts'
import { ROUND_TRIP_MS_MAX } from '../limits.ts'
import type { ReadyPeer } from './types.ts'

/** A group of up to this size is a single row. */
export const ROW_PEERS_MAX = 16

interface Grid<Member> {
  readonly rows: readonly Member[][]
  /** The length of the shortest row. Other rows may have one extra member. */
  readonly columnCount: number
}

/** Fills the grid column by column. */
export function arrangeGrid<Member>(members: readonly Member[]): Grid<Member> {
  const rowCount = members.length <= ROW_PEERS_MAX ? 1 : Math.floor(Math.sqrt(members.length))
  const rows = Array.from({ length: rowCount }, (_, row) =>
    members.filter((_, i) => i % rowCount === row),
  )

  return { rows, columnCount: Math.floor(members.length / rowCount) }
}

/** The inverse of `arrangeGrid`. */
function listByColumn<Member>(rows: readonly Member[][]): Member[] {
  const members: Member[] = []
  const longest = Math.max(...rows.map((row) => row.length))

  for (let column = 0; column < longest; column++) {
    members.push(...rows.filter((row) => column < row.length).map((row) => row[column]!))
  }

  return members
}

/**
 * Orders the members for a round. A member's position decides which segment of the vector it
 * averages, so the order rotates in every round, and no peer controls the same segment for long. If
 * there are several rows, and members have reported their round trips, nearby peers share a row.
 */
export function orderMembers(members: readonly ReadyPeer[], round: number): ReadyPeer[] {
  const reporterCount = members.filter(({ roundTrips }) => roundTrips.length > 0).length
  if (members.length <= ROW_PEERS_MAX || reporterCount < 2) {
    return rotate(members, round)
  }

  const rowLengths = arrangeGrid(members).rows.map((row) => row.length)
  const rows = splitInto(sortByProximity(members), rowLengths)

  return listByColumn(rows.map((row) => rotate(row, round)))
}

/** Puts nearby peers next to each other. A pair is near only if neither peer reports otherwise. */
function sortByProximity(members: readonly ReadyPeer[]): ReadyPeer[] {
  const reports = new Map<ReadyPeer, Map<string, number>>()
  for (const member of members) {
    reports.set(member, new Map(member.roundTrips.map(({ peer, ms }) => [peer, ms])))
  }

  const reportedMs = (from: ReadyPeer, to: ReadyPeer) =>
    reports.get(from)!.get(to.peer) ?? ROUND_TRIP_MS_MAX
  const roundTripMs = (a: ReadyPeer, b: ReadyPeer) => Math.max(reportedMs(a, b), reportedMs(b, a))

  return clusterByRoundTrip(members, roundTripMs, Number.POSITIVE_INFINITY).flat()
}

function splitInto<Item>(items: readonly Item[], lengths: readonly number[]): Item[][] {
  const chunks: Item[][] = []
  let start = 0

  for (const length of lengths) {
    chunks.push(items.slice(start, start + length))
    start += length
  }

  return chunks
}

function rotate<Item>(items: readonly Item[], by: number): Item[] {
  return items.map((_, i) => items[(i + by) % items.length]!)
}
