// The limits of a DAG.

import { MIB } from '../core/base/units.ts'

/** Maximum number of parents. A vertex with more is malformed. */
export const PARENTS_MAX = 8
/** Maximum number of tips in one decision, so that they fit into a proposal. Further vertices wait for the next decision. */
export const TIPS_MAX = 400
/** Maximum size of the vertices that one decision finalises. A vertex with a small value takes 5.4 kB, so this is about 1,500 of them. */
export const BATCH_BYTES_MAX = 8 * MIB
/** Maximum encoded size of a DAG's data. If a batch would exceed it, none of its vertices is accepted. */
export const DATA_BYTES_MAX = 4 * MIB
/** A vertex expires unless it becomes final within this many checkpoints. After that, nobody needs to remember its id. */
export const LIFETIME_CHECKPOINTS = 32
/** A member keeps the final vertices of the last `LIFETIME_CHECKPOINTS` checkpoints, up to this size. Older ones are pruned. */
export const HISTORY_BYTES_MAX = 16 * MIB

/** Returns how many bytes of one author's pending vertices a member holds. Further ones are dropped, and `append` rejects. */
export const pendingBytesMax = (members: number): number => Math.min(BATCH_BYTES_MAX, (64 * MIB) / members)
