// The parts of adding users that take more CPU time than a Worker's request has.

import type { JobInput } from '../../../protocol/server/jobs.ts'
import { enrolFromSecrets } from '../enrolment.ts'
import { Transport } from '../transport.ts'
import type { MemberAccess } from './member-access.ts'

const connectToEdge = ({ host }: MemberAccess) => new Transport(host.env, { network: host.network })

export function findUnknownUsers(
  member: MemberAccess,
  { userIds }: JobInput<'findUnknownUsers'>,
): Promise<string[]> {
  return connectToEdge(member).call('users/unknown', { userIds })
}

export function enrolUsers(
  member: MemberAccess,
  input: JobInput<'enrolUsers'>,
): Promise<undefined> {
  return enrolFromSecrets(connectToEdge(member), input)
}
