// A hibernating object cannot fetch the blacklist, so a new ban has to be brought to it. The user
// directory knows where its users have sockets. For all other peers, the visit index lists the
// objects that they have recently connected to.
//
// Most of those peers never return, so their visits expire, which the directory's lists never do.

import type { ObjectAddress } from '../../../core/access/revocation.ts'
import { HOUR_MS, NO_BYTES } from '../../../core/base/units.ts'
import type { Payer } from '../../../core/edge/allowance/payer.ts'
import { type ServiceEnv, serviceClient } from '../../../core/edge/service-object.ts'

/** A visit lasts until the end of the period that follows its report. */
export const VISIT_PERIOD_MS = 6 * HOUR_MS

/**
 * All networks share the shards. Each one that is in use costs an alarm a day. After a change of
 * this number, the restarted objects report their visits again.
 */
export const VISIT_SHARDS = 32

/**
 * A visit of this peer brings every ban to its object. Otherwise a peer could delay its own ban by
 * using up its allowance.
 */
export const ANY_PEER = NO_BYTES

export interface Visitor {
  readonly peer: Uint8Array
  readonly payer: Payer
}

export interface VisitReceipt {
  /** True if the index will bring the bans of all these visitors for at least one period. */
  readonly isCovered: boolean
  /** The time since the shard's latest ban. An older copy of a list may lack that ban. */
  readonly sinceBanMs: number
}

export interface VisitService {
  /** A peer may be listed with several payers, of whom the first with some allowance left pays. */
  add(object: ObjectAddress, visitors: readonly Visitor[]): Promise<VisitReceipt>
  /** Makes the peer's objects fetch the blacklist. Resolves to the number that have failed to. */
  announceBan(network: string, peer: Uint8Array): Promise<number>
}

export function visitShardOf(peer: Uint8Array): number {
  return (peer.at(-1) ?? 0) % VISIT_SHARDS
}

export function visitsClient(env: ServiceEnv, shard: number) {
  return serviceClient<VisitService>(env, 'visits', `${shard}`)
}
