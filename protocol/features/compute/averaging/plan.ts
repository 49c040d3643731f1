// Chooses the schedule by which a group of peers averages a vector, and estimates how long that
// will take. Both schedules cut the vector into one segment per member.
//
// In a *butterfly*, each member receives one segment from all others, and sends its mean back,
// which takes two steps. In a *ring*, the segments travel twice from neighbour to neighbour. That
// takes more steps, but needs fewer links, and so can avoid those that go through the slow relay.
//
// Each member reports its own measurements, and may lie. We use medians and bounds, so that one
// false report cannot slow the group down much.

import { RING_PEERS_MAX } from '../limits.ts'
import { ROW_PEERS_MAX } from './grid.ts'
import type { ReadyPeer } from './types.ts'
import { estimateUplinks, MEDIAN_KBPS_MIN } from './uplinks.ts'
import { median } from './vectors.ts'

/** The rate of a busy relay, which we assume for a relayed link until it has been measured. */
const RELAY_KBPS_ASSUMED = 2_500
/** No reported round trip counts as longer than this multiple of the median. */
const ROUND_TRIP_MEDIANS_MAX = 4

const BUTTERFLY_STEPS = 2
/** A large group runs several butterflies, and needs a third step to combine their results. */
const LARGE_GROUP_SLOWDOWN = 3 / BUTTERFLY_STEPS

export interface Plan {
  readonly isRing: boolean
  readonly estimatedMs: number
  /** For a ring, in the order of the ring. Otherwise in the order in which they were given. */
  readonly members: readonly ReadyPeer[]
}

/**
 * Returns the faster schedule. The estimated time is the number of steps times the highest latency,
 * plus the transfer time of the busiest link.
 */
export function planRound(members: readonly ReadyPeer[]): Plan {
  const count = members.length
  const isExact = members.every((member) => member.isExact)
  const bitsPerValue = isExact ? 32 : 8
  const vectorBits = median(members.map(({ vectorLength }) => vectorLength)) * bitsPerValue

  const latencyMs = estimateLatencyMs(members)
  const uploadMs = estimateUploadMs(members, vectorBits)
  const relayMs = estimateRelayMs(members, vectorBits)

  const slowdown = count > ROW_PEERS_MAX ? LARGE_GROUP_SLOWDOWN : 1
  const butterflyMs = slowdown * (BUTTERFLY_STEPS * latencyMs + Math.max(uploadMs, relayMs))
  const ringSteps = 2 * (count - 1)
  const ringMs = ringSteps * latencyMs + uploadMs

  const allowsRing = isExact && count > 2 && count <= RING_PEERS_MAX
  if (allowsRing && ringMs < butterflyMs) {
    const ring = findDirectRing(members.slice(0, 1), members.slice(1))
    if (ring !== undefined) {
      return { isRing: true, estimatedMs: Math.ceil(ringMs), members: ring }
    }
  }

  return { isRing: false, estimatedMs: Math.ceil(butterflyMs), members }
}

/** Returns the one-way latency of the slowest link. */
function estimateLatencyMs(members: readonly ReadyPeer[]): number {
  const reportedMs = members.map(({ slowestRoundTripMs }) => slowestRoundTripMs)
  const credibleMs = ROUND_TRIP_MEDIANS_MAX * median(reportedMs)

  return Math.min(Math.max(...reportedMs), credibleMs) / 2
}

/** Each member uploads all segments but one, twice: to be averaged, and as the result. */
function estimateUploadMs(members: readonly ReadyPeer[], vectorBits: number): number {
  const uploadedBits = (2 * vectorBits * (members.length - 1)) / members.length
  const uplinksKbps = estimateUplinks(members.map(({ uplinkKbps }) => uplinkKbps))

  return uploadedBits / Math.min(...uplinksKbps)
}

/** In a butterfly, a relayed link between two members carries one segment in each step. */
function estimateRelayMs(members: readonly ReadyPeer[], vectorBits: number): number {
  const memberIds = new Set(members.map(({ peer }) => peer))
  const links = members
    .flatMap(({ relayedLinks }) => relayedLinks)
    .filter(({ peer }) => memberIds.has(peer))
  if (links.length === 0) {
    return 0
  }

  const ratesKbps = links.map(({ kbps }) => kbps || RELAY_KBPS_ASSUMED)
  const relayedBits = (BUTTERFLY_STEPS * vectorBits) / members.length

  return relayedBits / Math.max(MEDIAN_KBPS_MIN, median(ratesKbps))
}

/**
 * Extends the path to a ring in which all adjacent members have direct links. Returns undefined if
 * there is no such ring.
 */
function findDirectRing(
  path: readonly ReadyPeer[],
  others: readonly ReadyPeer[],
): readonly ReadyPeer[] | undefined {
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

function isDirect(a: ReadyPeer, b: ReadyPeer): boolean {
  const isRelayed = (from: ReadyPeer, to: ReadyPeer) =>
    from.relayedLinks.some(({ peer }) => peer === to.peer)

  return !isRelayed(a, b) && !isRelayed(b, a)
}
