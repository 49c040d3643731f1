// A hibernating object cannot fetch the blacklist, so a new ban has to be brought to it. The visit
// index knows where: it lists the objects that each peer has recently connected to.
//
// Objects do not report that a peer has left, because a visit simply expires. Many visits share a
// row, and adding one drops those that have expired. A visit therefore costs one call and one row.

import type { ObjectAddress } from '../../../core/access/grant.ts'
import { toBase64url } from '../../../core/base/formats/encoding.ts'
import { HOUR_MS, NEVER, NO_BYTES } from '../../../core/base/units.ts'
import { type ServiceEnv, serviceClient } from '../../../core/edge/service-object.ts'

export const VISIT_MS = 6 * HOUR_MS
/** Reporting a visit again extends it only if less than this remains, and is otherwise free. */
const EXTEND_WITHIN_MS = HOUR_MS

/**
 * How many visits one payer may have, which `USER_BUDGET_SCALE` multiplies. It can thus cause at
 * most 1,000 rows a day.
 */
export const PAYER_VISITS_MAX = 200
/** A ban reads all rows. */
const ROW_COUNT = 256
/** Even with the longest names, this many fit into Cloudflare's 2 MB. */
const ROW_VISITS_MAX = 3_200
/** This much of an id tells peers apart. A collision would only cause a needless call. */
const PEER_PREFIX_BYTES = 6

/**
 * A visit of this peer brings every ban to its object. Otherwise a peer could delay its own ban by
 * using up its allowance.
 */
export const ANY_PEER = NO_BYTES

export interface Visitor {
  readonly peer: Uint8Array
  /** The budget account whose allowance the visit uses. */
  readonly account: number
}

export interface Visit extends ObjectAddress {
  readonly peerPrefix: string
  readonly account: number
  readonly untilMs: number
}

export interface VisitReceipt {
  /** For how long the index brings all these visitors' bans. It is 0 if it has refused a visit. */
  readonly coveredForMs: number
  /** The time since the deployment's latest ban. An older copy of a list may lack that ban. */
  readonly sinceBanMs: number
}

export interface VisitService {
  add(object: ObjectAddress, visitors: readonly Visitor[]): VisitReceipt
  /** Makes the peer's objects fetch the blacklist. Resolves to the number that have failed to. */
  announceBan(network: string, peer: Uint8Array): Promise<number>
}

/** All networks share the index, or a stranger could get a new allowance with each name. */
export const visitsClient = (env: ServiceEnv) => serviceClient<VisitService>(env, 'visits')

export function toPeerPrefix(peer: Uint8Array): string {
  return toBase64url(peer.subarray(0, PEER_PREFIX_BYTES))
}

/** All visits of a payer are in one row, where they can be counted. */
export function rowOf(visitor: Visitor): number {
  return visitor.account % ROW_COUNT
}

/** Adds visits to their row. The returned `row` is undefined if it need not be written. */
export function addVisits(
  stored: readonly Visit[],
  { binding, name }: ObjectAddress,
  visitors: readonly Visitor[],
  { payerScale, nowMs }: { readonly payerScale: number; readonly nowMs: number },
): { readonly row: Visit[] | undefined; readonly coveredForMs: number } {
  let row = stored.filter(({ untilMs }) => untilMs > nowMs)
  let hasChanged = false
  let coveredForMs = NEVER

  for (const visitor of visitors) {
    const peerPrefix = toPeerPrefix(visitor.peer)
    const known = row.find(
      (visit) =>
        visit.peerPrefix === peerPrefix && visit.name === name && visit.binding === binding,
    )

    if (known !== undefined && known.untilMs - nowMs > EXTEND_WITHIN_MS) {
      coveredForMs = Math.min(coveredForMs, known.untilMs - nowMs)
      continue
    }

    const { account } = visitor
    const others = row.filter((visit) => visit !== known)
    const ownCount = others.filter((visit) => visit.account === account).length
    if (ownCount >= PAYER_VISITS_MAX * payerScale || others.length >= ROW_VISITS_MAX) {
      coveredForMs = 0
      continue
    }

    row = [...others, { binding, name, peerPrefix, account, untilMs: nowMs + VISIT_MS }]
    hasChanged = true
    coveredForMs = Math.min(coveredForMs, VISIT_MS)
  }

  return { row: hasChanged ? row : undefined, coveredForMs }
}
