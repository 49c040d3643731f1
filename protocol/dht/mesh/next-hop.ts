// Chooses the neighbour to which the mesh's router (router.ts) sends a request next, and works out
// what remains of the request's budget of time, hops and detours.
//
// A request may take only a few *detours*. It spends one on a hop that leads away from the key, and
// on a retry after a neighbour has let us down. To *hedge* is to ask a second neighbour while
// waiting for the first.

import { compareDistance } from '../key-space.ts'
import {
  MESH_DETOURS,
  MESH_HOP_MARGIN_MS,
  MESH_SILENCE_MS,
  MESH_TIME_LEFT_MIN_MS,
  MESH_TRIES_MAX,
} from './limits.ts'
import type { NodeState } from './node-state.ts'
import { isPut } from './request-kinds.ts'
import { isExcludedHop, type RoutedRequest } from './routed-request.ts'
import type { RoutingEntry } from './routing-entry.ts'

/** Why a request can go no further. */
export type PathEnd = 'dead-end' | 'out-of-time'

export interface NextHop {
  readonly to: RoutingEntry
  /** What the request has left when it reaches the neighbour. */
  readonly budget: { readonly hops: number; readonly detours: number; readonly withinMs: number }
  /** When to hedge if the neighbour stays silent, or undefined if the request may not. */
  readonly hedgeAtMs: number | undefined
}

export function chooseNextHop(
  request: RoutedRequest,
  { self, routingTable, nowMs }: NodeState,
): NextHop | PathEnd {
  const { message, origin, tried } = request

  const withinMs = Math.floor(request.deadlineMs - nowMs - MESH_HOP_MARGIN_MS)
  if (withinMs < MESH_TIME_LEFT_MIN_MS) {
    return 'out-of-time'
  }

  if (message.hops === 0 || tried.length >= MESH_TRIES_MAX) {
    return 'dead-end'
  }

  const to = routingTable.bestHop(message.key, (entry) => isExcludedHop(request, entry.neighbour))
  if (to === undefined) {
    return 'dead-end'
  }

  // Our own paths may begin anywhere for free, because each needs a different first hop.
  const isForwarded = origin.kind === 'neighbour'
  const leadsAway = isForwarded && compareDistance(to.node, self, message.key) >= 0

  // The router has counted the retries that cost a detour. If one of them also leads away from the
  // key, that costs nothing extra.
  const detoursSpent = Math.max(request.paidRetries, leadsAway ? 1 : 0)
  const detoursLeft = message.detours - detoursSpent
  if (detoursLeft < 0) {
    return 'dead-end'
  }

  // We have tried a neighbour already, and the next one leads away from the key, so we are near the
  // key. A neighbour there usually refuses because another path of this lookup has reached it, and
  // a search would find nothing new farther away.
  const isSearch = !isPut(message.kind)
  if (isSearch && leadsAway && tried.length > 0) {
    return 'dead-end'
  }

  // Our own lookups start another path instead of hedging.
  const mayHedge = isSearch && isForwarded && detoursLeft > 0

  // The wait shrinks with the hops that are left, so that nodes near the end of a path hedge first.
  const hedgeAfterMs = message.hops * MESH_SILENCE_MS

  return {
    to,
    budget: { hops: message.hops - 1, detours: detoursLeft, withinMs },
    hedgeAtMs: mayHedge ? nowMs + hedgeAfterMs : undefined,
  }
}

/**
 * True if a search has more detours left than a normal one starts with. The router spends those on
 * asking another neighbour when one has found nothing.
 */
export function isThorough({ message, paidRetries }: RoutedRequest): boolean {
  return message.detours - paidRetries > MESH_DETOURS
}
