// The parts of adding users that take more CPU time than a Worker's request has.

import type { JobInput } from '../../../protocol/server/jobs.ts'
import { enrolFromSecrets } from '../enrolment.ts'
import { Transport } from '../transport.ts'
import type { JobContext } from './job-context.ts'

const connectToEdge = ({ host }: JobContext) => new Transport(host.env, { network: host.network })

export function findUnknownUsers(
  context: JobContext,
  { userIds }: JobInput<'findUnknownUsers'>,
): Promise<string[]> {
  return connectToEdge(context).callRoute('users/unknown', { userIds })
}

export function enrolUsers(context: JobContext, input: JobInput<'enrolUsers'>): Promise<void> {
  return enrolFromSecrets(connectToEdge(context), input)
}
