// The timing of a drain.

import { DRAIN_CHECK_MS } from '../../core/failover/limits.ts'

/** How long an isolate caches the drain state. A single object serves the whole deployment, so it must not be called for every request. */
export const DRAIN_CACHE_MS = 3_000
/** Clients leave this long after the command. By then all of them have heard about it, so the members of a room move together. */
export const DRAIN_NOTICE_MS = DRAIN_CHECK_MS + DRAIN_CACHE_MS + 2_000
