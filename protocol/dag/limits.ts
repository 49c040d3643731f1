// The limits of a DAG.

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
 * Maximum size of one member's messages that wait for verification: a burst of its own vertices,
 * and one batch. Further ones are dropped.
 */
export const UNCHECKED_BYTES_MAX = 3 * BATCH_BYTES_MAX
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

/** Returns how many hostile members an agreement tolerates. */
export const hostileMax = (members: number): number => Math.ceil(members / 3) - 1

/**
 * Returns how many bytes of one author's pending vertices a member holds. Further ones are dropped,
 * and `append` rejects. The hostile members together, who are fewer than a third, can fill no more
 * than one batch.
 */
export const pendingBytesMax = (members: number): number =>
  BATCH_BYTES_MAX / Math.max(1, hostileMax(members))
