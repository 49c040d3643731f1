// The interface between the Worker's drain routes and the Durable Object that stores whether the
// edge is drained. Draining moves an edge's clients to other edges.

/** Each method returns the time until clients leave, or undefined if the edge is not drained. */
export interface DrainService {
  leaveInMs(): number | undefined
  /** Starts draining. Calling this again does not postpone the time at which clients leave. */
  drain(): number | undefined
  /** Stops draining. */
  undo(): undefined
}
