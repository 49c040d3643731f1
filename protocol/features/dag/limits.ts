// The limits of a DAG. Each change to the application's data is an *append*, and an author signs
// one or more of them as a *vertex* of the graph.
//
// A received vertex first waits for its signature to be verified, and is then pending. The members
// who vote, the *validators*, make pending vertices final in batches. The state of the data after
// each batch is a *checkpoint*.

import { KIB, MIB } from '../../core/base/units.ts'

/**
 * Maximum encoded size of a value, and of all appends that share a vertex. A vertex is signed in a
 * format that holds 16 KiB, which leaves 1 KiB for the ids of its parents.
 */
export const VALUE_BYTES_MAX = 15 * KIB
/** Maximum number of appends in a vertex. One with more, or with none, is malformed. */
export const APPENDS_MAX = 512
/** Maximum number of parents. A vertex with more is malformed. */
export const PARENTS_MAX = 8
/**
 * Maximum number of a batch's tips, which are its vertices without children. The validators vote on
 * a list of them, at up to 55 bytes each, which must fit into 16 KiB. Vertices that do not fit
 * wait for a later batch.
 */
export const TIPS_MAX = 280
/**
 * Maximum weight of a batch, which is 8,192 appends, or about 1,500 vertices. Each of those takes
 * at least 5.4 kB, because of its post-quantum public key and signature.
 */
export const BATCH_BYTES_MAX = 8 * MIB
/** Maximum encoded size of the application's data. Appends that would exceed it are declined. */
export const DATA_BYTES_MAX = 4 * MIB
/**
 * A vertex expires unless it becomes final within this many checkpoints. After that, nobody needs
 * to remember its id.
 */
export const LIFETIME_CHECKPOINTS = 32
/**
 * A member keeps the final vertices of the last `LIFETIME_CHECKPOINTS` checkpoints, up to this
 * weight. Older ones are pruned.
 */
export const HISTORY_BYTES_MAX = 16 * MIB

/**
 * Returns a vertex's *weight*, which is what it counts against the limits on batches, the history
 * and pending vertices. That is its size, but at least 1 KiB for each append, because even a tiny
 * one takes time, memory and a place in the checkpoint.
 */
export const weigh = (bytes: number, appendCount: number): number =>
  Math.max(bytes, appendCount * KIB)

/** Returns how many hostile validators an agreement tolerates. */
export const hostileMax = (validatorCount: number): number => Math.ceil(validatorCount / 3) - 1

/** Who may append to a DAG, and who of them votes. */
export interface Roles {
  members(): readonly string[]
  validators(): readonly string[]
}

/** Maximum weight of the pending vertices of all members who do not vote, taken together. */
const NON_VALIDATORS_PENDING_BYTES_MAX = 2 * BATCH_BYTES_MAX

/**
 * Returns the weight of one author's pending vertices that a validator holds. Further ones are
 * dropped, and `append` rejects.
 *
 * This limit bounds the memory that attackers can use. Fewer than a third of the validators are
 * hostile, and together they can fill one batch. The members who do not vote may all be hostile,
 * so they share a total.
 */
export function pendingBytesMax(author: string, roles: Roles): number {
  const validators = roles.validators()
  const validatorShare = BATCH_BYTES_MAX / Math.max(1, hostileMax(validators.length))

  if (validators.includes(author)) {
    return validatorShare
  }

  const nonValidatorCount = roles.members().length - validators.length
  return Math.min(validatorShare, NON_VALIDATORS_PENDING_BYTES_MAX / nonValidatorCount)
}

/**
 * Maximum size of one validator's messages that wait for verification. We allow one batch's worth
 * each for a burst of its own vertices, for a batch that it sends us, and as a margin.
 */
const UNVERIFIED_BYTES_MAX = 3 * BATCH_BYTES_MAX

/**
 * Returns how many bytes of one member's messages may wait for verification. Further ones are
 * dropped.
 */
export function unverifiedBytesMax(sender: string, roles: Roles): number {
  const isValidator = roles.validators().includes(sender)
  return isValidator ? UNVERIFIED_BYTES_MAX : 2 * pendingBytesMax(sender, roles)
}

/** Maximum bytes per second for our answers to any one member. */
const MEMBER_ANSWER_RATE = MIB
/** Maximum bytes per second for our answers to all members who do not vote, taken together. */
const NON_VALIDATORS_ANSWER_RATE = 8 * MIB

/**
 * Returns the bytes per second with which we answer one member's requests. The members that do not
 * vote share a total, so that they cannot use up a validator's bandwidth or its budget at the edge.
 */
export function answerBytesPerSecond(member: string, roles: Roles): number {
  const validators = roles.validators()
  const nonValidatorCount = roles.members().length - validators.length
  return validators.includes(member)
    ? MEMBER_ANSWER_RATE
    : Math.min(MEMBER_ANSWER_RATE, NON_VALIDATORS_ANSWER_RATE / nonValidatorCount)
}
