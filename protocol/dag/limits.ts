// The limits of a DAG, a graph of signed changes that its members make final by voting.
//
// Each change is a vertex. One decision of the validators makes a *batch* of vertices final, and
// the state after it is a *checkpoint*. The tips of a batch are its vertices without children.

import { KIB, MIB } from '../core/base/units.ts'

/**
 * Maximum encoded size of a value. Together with the parents, it fits into a proposal of the
 * agreement.
 */
export const VALUE_BYTES_MAX = 15 * KIB
/** Maximum number of parents. A vertex with more is malformed. */
export const PARENTS_MAX = 8
/**
 * Maximum number of tips in one decision, so that they fit into a proposal. Further vertices wait
 * for the next decision.
 */
export const TIPS_MAX = 280
/**
 * Maximum size of the vertices that one decision finalises. A vertex with a small value takes 5.4
 * kB, so this is about 1,500 of them.
 */
export const BATCH_BYTES_MAX = 8 * MIB
/**
 * Maximum size of one validator's messages that wait for verification: a burst of its own vertices,
 * and one batch. Further ones are dropped.
 */
const UNVERIFIED_BYTES_MAX = 3 * BATCH_BYTES_MAX
/**
 * Maximum encoded size of a DAG's data. If a batch would exceed it, the vertices of the authors who
 * cause that are declined.
 */
export const DATA_BYTES_MAX = 4 * MIB
/**
 * A vertex expires unless it becomes final within this many checkpoints. After that, nobody needs
 * to remember its id.
 */
export const LIFETIME_CHECKPOINTS = 32
/**
 * A member keeps the final vertices of the last `LIFETIME_CHECKPOINTS` checkpoints, up to this
 * size. Older ones are pruned.
 */
export const HISTORY_BYTES_MAX = 16 * MIB

/** Returns how many hostile validators an agreement tolerates. */
export const hostileMax = (validatorCount: number): number => Math.ceil(validatorCount / 3) - 1

/** Who may append to a DAG, and who of them votes. */
export interface Roles {
  members(): readonly string[]
  validators(): readonly string[]
}

/**
 * Returns how many bytes of one author's pending vertices a validator holds. Further ones are
 * dropped, and `append` rejects.
 *
 * The shares bound the memory that attackers can use. Fewer than a third of the validators are
 * hostile, and together they can fill one batch. The members who do not vote may all be hostile,
 * and together they can fill two.
 */
export function pendingBytesMax(author: string, roles: Roles): number {
  const validators = roles.validators()
  const validatorShare = BATCH_BYTES_MAX / Math.max(1, hostileMax(validators.length))

  if (validators.includes(author)) {
    return validatorShare
  }

  const nonValidatorCount = roles.members().length - validators.length
  return Math.min(validatorShare, (2 * BATCH_BYTES_MAX) / nonValidatorCount)
}

/** Returns how many bytes of one member's messages may wait for verification. */
export function unverifiedBytesMax(sender: string, roles: Roles): number {
  const isValidator = roles.validators().includes(sender)
  return isValidator ? UNVERIFIED_BYTES_MAX : 2 * pendingBytesMax(sender, roles)
}

/**
 * Returns the bytes per second with which we answer one member's requests. The members that do not
 * vote share a total, so that they cannot use up a validator's bandwidth or its budget at the edge.
 */
export function answerBytesPerSecond(member: string, roles: Roles): number {
  const validators = roles.validators()
  const nonValidatorCount = roles.members().length - validators.length
  return validators.includes(member) ? MIB : Math.min(MIB, (8 * MIB) / nonValidatorCount)
}
