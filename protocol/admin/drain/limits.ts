// Timing constants for draining an edge, which moves its clients to other edges.

import { DRAIN_CHECK_MS } from '../../core/failover/limits.ts'

/**
 * How long an isolate caches the drain state. A single object holds that state for the whole
 * deployment, so the Worker must not call it for every request.
 */
export const DRAIN_CACHE_MS = 3_000
/**
 * Delay between the drain command and the moment clients leave. All clients have been notified by
 * then, so the members of a room move together.
 */
export const DRAIN_NOTICE_MS = DRAIN_CHECK_MS + DRAIN_CACHE_MS + 2_000
