// Times of a drain at the edge.

import { DRAIN_CHECK_MS } from '../../core/failover/limits.ts'

/** An isolate asks the object at most once in this time, because one object serves the whole deployment. */
export const DRAIN_CACHE_MS = 3_000
/** Clients leave this long after the command. By then all know of it, so the members of a room leave together. */
export const DRAIN_NOTICE_MS = DRAIN_CHECK_MS + DRAIN_CACHE_MS + 2_000
