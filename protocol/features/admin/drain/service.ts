// The interface between the Worker's drain routes and the Durable Object that stores whether the
// edge is drained. Draining moves an edge's clients to other edges.

import { DRAIN_CHECK_MS } from '../../../core/failover/limits.ts'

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

/** Each method returns the time until clients leave, or undefined if the edge is not drained. */
export interface DrainService {
  leaveInMs(): number | undefined
  /** Starts draining. Calling this again does not postpone the time at which clients leave. */
  drain(): number | undefined
  /** Stops draining. */
  undo(): undefined
}
