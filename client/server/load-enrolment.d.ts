// The types of load-enrolment.js.

import type { JobInput } from '../../protocol/server/jobs.ts'
import type { Transport } from './transport.ts'

export declare function publishUsers(
  edge: Transport,
  users: JobInput<'enrolUsers'>['users'],
): Promise<void>
