// Plans a round of averaging. It chooses the schedule, estimates the duration, arranges a large
// group in a grid, and assigns each owner its segment.
//
// There are two schedules. In a *butterfly*, each member owns a segment of the vector, and averages
// that segment for everyone. In a *ring*, segments travel from neighbour to neighbour. A round is
// *exact* if its values are not compressed.

import { clusterByRoundTrip } from '../../connections/clustering.ts'
import type { Frame } from '../frames.ts'
import { RING_PEERS_MAX, ROUND_TRIP_MS_MAX } from '../limits.ts'
import type { Context } from './types.ts'
import { median } from './vectors.ts'

/**
 * Maximum size of a group in which every peer exchanges values with every other. Larger groups form
 * a grid, which limits the number of links per peer.
 */
const ROW_PEERS_MAX = 16
/**
 * Minimum stall timeout. A step counts as stalled if no data arrives for four times the estimated
 * round time, or for this minimum if that is longer.
 */
const STALL_MS_MIN = 10_000
/**
 * Maximum duration of a step, as a multiple of the stall timeout. It applies even if data keeps
 * trickling in.
 */
const STALLS_MAX = 30
/**
 * The rates that we assume until streams have been measured for a second. The first is typical of a
 * home connection, and the second of a busy relay.
 */
const UPLINK_KBPS_ASSUMED = 20_000
const RELAY_KBPS_ASSUMED = 2_500
/**
 * Lower bound for measured rates. Short rounds leave a link idle most of the time, so measurements
 * underestimate its rate.
 */
const KBPS_MIN = 500
/** A grid needs three steps, whereas a single row needs two. */
const GRID_SLOWDOWN = 3 / 2

/** Stands in for the hash of a group's previous average, as long as the group has none. */
export const NO_BASE_HASH = ''

/** A peer that is ready to average, with what it has reported about its vector and links. */
export type Candidate = Frame<'ready'> & { readonly peer: string }

export interface Plan {
  readonly isRing: boolean
  readonly timeMs: number
  /** The members in ring order, or in the order of the segments that they own. */
  readonly members: readonly Candidate[]
}

/**
 * Returns the faster schedule. The estimated time is the number of steps times the highest latency,
 * plus the transfer time of the busiest link.
 */
export function planRound(members: readonly Candidate[]): Plan {
  const count = members.length
  const isExact = members.every((member) => member.isExact)

  // Each peer reports its own measurements, and may lie. We use medians and bounds, so that one
  // false report cannot slow the group down much.
  const bitsPerValue = isExact ? 32 : 8
  const bits = median(members.map(({ length }) => length)) * bitsPerValue
  const roundTrips = members.map(({ roundTripMs }) => roundTripMs)
  const longestRoundTripMs = Math.min(Math.max(...roundTrips), 4 * median(roundTrips))
  const latencyMs = longestRoundTripMs / 2

  // Each member uploads all segments but one, twice: to be averaged, and as the result.
  const uploadedBits = (2 * bits * (count - 1)) / count
  const slowestUplinkKbps = Math.min(...estimateUplinks(members))
  const uplinkMs = uploadedBits / slowestUplinkKbps

  // A relayed link carries one segment in each of those two steps. A rate of 0 is unmeasured.
  const names = new Set(members.map(({ peer }) => peer))
  const relayedLinks = members.flatMap(({ relayed }) =>
    relayed.filter(({ peer }) => names.has(peer)),
  )
  const relayRates = relayedLinks.map(({ kbps }) => kbps || RELAY_KBPS_ASSUMED)
  const relayKbps = Math.max(KBPS_MIN, median(relayRates))
  const relayMs = relayedLinks.length === 0 ? 0 : (2 * bits) / count / relayKbps

  // A butterfly uses the links between all members. A ring takes more steps, but can avoid relays.
  const rowMs = 2 * latencyMs + Math.max(uplinkMs, relayMs)
  const butterflyMs = count > ROW_PEERS_MAX ? GRID_SLOWDOWN * rowMs : rowMs
  const ringMs = 2 * (count - 1) * latencyMs + uplinkMs

  const allowsRing = isExact && count > 2 && count <= RING_PEERS_MAX
  const prefersRing = allowsRing && ringMs < butterflyMs
  const ring = prefersRing ? findDirectRing(members.slice(0, 1), members.slice(1)) : undefined

  return {
    isRing: ring !== undefined,
    timeMs: Math.ceil(ring ? ringMs : butterflyMs),
    members: ring ?? members,
  }
}

/**
 * Extends the path to a ring in which all adjacent members have direct links. Returns undefined if
 * there is no such ring.
 */
function findDirectRing(
  path: readonly Candidate[],
  others: readonly Candidate[],
): readonly Candidate[] | undefined {
  const last = path.at(-1)!
  if (others.length === 0) {
    return isDirect(last, path[0]!) ? path : undefined
  }

  for (const [i, next] of others.entries()) {
    if (!isDirect(last, next)) {
      continue
    }

    const ring = findDirectRing([...path, next], others.toSpliced(i, 1))
    if (ring !== undefined) {
      return ring
    }
  }

  return undefined
}

function isDirect(a: Candidate, b: Candidate): boolean {
  const isRelayed = (from: Candidate, to: Candidate) =>
    from.relayed.some(({ peer }) => peer === to.peer)

  return !isRelayed(a, b) && !isRelayed(b, a)
}

/**
 * An unmeasured uplink is assumed to equal the median, and no uplink counts as less than a quarter
 * of the median.
 */
function estimateUplinks(members: readonly { readonly uplinkKbps: number }[]): number[] {
  const rates = members.map(({ uplinkKbps }) => uplinkKbps || UPLINK_KBPS_ASSUMED)
  const medianKbps = Math.max(KBPS_MIN, median(rates))

  return members.map(({ uplinkKbps }) => Math.max(medianKbps / 4, uplinkKbps || medianKbps))
}

/**
 * Returns when to give up waiting for data that should take `timeMs`. `factor` multiplies the
 * timeout, so that later steps can wait longer.
 */
export function stallsAtMs(
  { progressAtMs }: Context,
  beganAtMs: number,
  timeMs: number,
  factor = 1,
): number {
  const stallMs = factor * Math.max(STALL_MS_MIN, 4 * timeMs)
  const lastProgressMs = Math.max(beganAtMs, progressAtMs())

  return Math.min(beganAtMs + STALLS_MAX * stallMs, lastProgressMs + stallMs)
}

/** Returns twice the expected time for a new peer to download the previous average. */
export function baseDownloadMs(length: number): number {
  const bits = 32 * length
  return (2 * bits) / UPLINK_KBPS_ASSUMED
}

/**
 * Arranges a group in rows. The first `columns` members of each row own a segment, and a row may
 * have one extra member that owns none.
 */
export function arrangeGrid<Member>(members: readonly Member[]): {
  rows: Member[][]
  columns: number
} {
  const rowCount = members.length <= ROW_PEERS_MAX ? 1 : Math.floor(Math.sqrt(members.length))
  const rows = Array.from({ length: rowCount }, (_, row) =>
    members.filter((_, i) => i % rowCount === row),
  )

  return { rows, columns: Math.floor(members.length / rowCount) }
}

export function rotate<Member>(members: readonly Member[], by: number): Member[] {
  return members.map((_, i) => members[(i + by) % members.length]!)
}

/**
 * Orders the members so that `arrangeGrid` puts peers with short round trips into the same row,
 * because two of a grid's three steps stay within a row. Returns undefined if the group forms no
 * grid, or no pair was measured. A pair counts as near only if neither peer reports otherwise.
 */
export function orderByLatency(
  members: readonly Candidate[],
  round: number,
): Candidate[] | undefined {
  const reporting = members.filter(({ roundTrips }) => roundTrips.length > 0)
  if (members.length <= ROW_PEERS_MAX || reporting.length < 2) {
    return undefined
  }

  const reports = new Map<Candidate, Map<string, number>>()
  for (const member of members) {
    reports.set(member, new Map(member.roundTrips.map(({ peer, ms }) => [peer, ms])))
  }

  const reported = (from: Candidate, to: Candidate) =>
    reports.get(from)!.get(to.peer) ?? ROUND_TRIP_MS_MAX
  const roundTripBetween = (a: Candidate, b: Candidate) => Math.max(reported(a, b), reported(b, a))
  const clustered = clusterByRoundTrip(members, roundTripBetween, Number.POSITIVE_INFINITY).flat()

  // Cut the clustered list into rows. Each round shifts the members within their row.
  const rowLengths = arrangeGrid(members).rows.map((row) => row.length)
  const rows = rowLengths.map((length) => rotate(clustered.splice(0, length), round))

  // `arrangeGrid` deals the members out to the rows like cards, so we collect them in that order.
  return members.map((_, i) => rows[i % rows.length]![Math.floor(i / rows.length)]!)
}

/**
 * Returns the boundaries of the owners' segments. Each segment is proportional to its owner's
 * upload rate, but at most twice the average size.
 */
export function segmentBounds(
  owners: readonly { readonly uplinkKbps: number }[],
  length: number,
): number[] {
  const sum = (values: readonly number[]) => values.reduce((total, value) => total + value, 0)
  let weights = estimateUplinks(owners)

  // No weight may exceed twice the average, but capping a weight lowers the average too. We cap at
  // 1.9 times the average instead of 2, so that the loop ends.
  while (Math.max(...weights) * owners.length > 2 * sum(weights)) {
    const limit = (1.9 * sum(weights)) / owners.length
    weights = weights.map((weight) => Math.min(weight, limit))
  }

  const ends = weights.map((_, i) =>
    Math.round((length * sum(weights.slice(0, i + 1))) / sum(weights)),
  )
  return [0, ...ends]
}
