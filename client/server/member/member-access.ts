// The interface through which a job uses the backend's client, storage and alarm.

import type { Job } from '../../../protocol/server/jobs.ts'
import type { MemberHost } from '../../../protocol/server/member.ts'
import type { Session } from './session.ts'

export interface MemberAccess {
  readonly host: MemberHost
  /** Opens the client if necessary, and keeps it open until `work` has settled. */
  withSession<Result>(work: (session: Session) => Promise<Result>): Promise<Result>
  /**
   * Has the alarm run an idempotent job at this time, and repeat it until it succeeds. Only one job
   * of each name is stored, with the latest input and the earliest time.
   */
  runLater(job: Job, atMs: number): void
}
