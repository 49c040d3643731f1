// The interface through which a job uses the backend's client, storage and alarm.

import type { BackendHost } from '../../../protocol/server/backend-host.ts'
import type { Job } from '../../../protocol/server/jobs.ts'
import type { BackendSession } from './session.ts'

export interface JobContext {
  readonly host: BackendHost
  /** Opens the client if necessary, and keeps it open until `work` has settled. */
  withSession<Result>(work: (session: BackendSession) => Promise<Result>): Promise<Result>
  /**
   * Has the alarm run an idempotent job at this time, and repeat it until it succeeds. Only one job
   * of each name is stored, with the latest input and the earliest time.
   */
  runLater(job: Job, atMs: number): void
}
