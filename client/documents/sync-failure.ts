// The error with which a step of syncing a document ends its connection to the edge.
// log-connector.ts catches it, records the problem, and connects again unless it is permanent.

import type { Interruption, SyncProblem } from '../../protocol/documents/sync-state.ts'

export class SyncFailure extends Error {
  readonly interruption: Interruption

  /** Ends the connection without showing the application a problem. `reason` is for debugging. */
  static reconnect(reason: string): SyncFailure {
    return Object.assign(new SyncFailure(), { message: reason })
  }

  /** `problem` is the code that the document's status shows until a later connection works. */
  constructor(problem?: SyncProblem, details?: Omit<Interruption, 'problem'>) {
    super(problem)
    this.interruption = { problem, ...details }
  }
}
