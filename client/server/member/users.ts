// Enrols users before their first login, so that others can already write to them and share with
// them. The application's server supplies the secret that their devices will get from it later.

import type { JobInput } from '../../../protocol/server/jobs.ts'
import { hostOf } from '../../core/index.ts'
import { identityFromSecret } from '../../hosted.ts'
import { publishedKeys } from '../../users/index.ts'
import { Transport } from '../transport.ts'
import type { MemberAccess } from './member-access.ts'

const edgeOf = ({ host }: MemberAccess) => new Transport(host.env, { network: host.network })

/** This needs no client, but a hundred lookups take more CPU time than a Worker's request has. */
export function findUnknownUsers(
  member: MemberAccess,
  { userIds }: JobInput<'findUnknownUsers'>,
): Promise<string[]> {
  return edgeOf(member).call('users/unknown', { userIds })
}

export function enrolUsers(
  member: MemberAccess,
  { users }: JobInput<'enrolUsers'>,
): Promise<undefined> {
  return member.withSession(async ({ waypost }) => {
    for (const { userId, secret } of users) {
      const identity = await identityFromSecret(secret)
      const keys = await publishedKeys(hostOf(waypost, 'users'), identity)
      await edgeOf(member).call('users', { userId, id: identity.id, keys })
    }
    return undefined
  })
}
