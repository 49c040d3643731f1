// Enrols users before their first login, so that others can already write to them and share with
// them. This needs IDENTITY_SECRET, from which their devices will later derive the same identity.

import type { JobInput } from '../../../protocol/server/jobs.ts'
import { hostOf } from '../../core/index.ts'
import { identityFromSecret } from '../../hosted.ts'
import { publishedKeys } from '../../users/index.ts'
import { Transport } from '../transport.ts'
import { firstSecretOf } from './identities.ts'
import type { MemberAccess } from './member-access.ts'

export async function addUsers(
  member: MemberAccess,
  { userIds }: JobInput<'addUsers'>,
): Promise<undefined> {
  const { env, network } = member.host
  const edge = new Transport(env, { network })
  const unknown = await edge.call<string[]>('users/unknown', { userIds })

  for (const userId of unknown) {
    const identity = await identityFromSecret(await firstSecretOf(member.host, userId))
    const keys = await member.withSession(({ waypost }) =>
      publishedKeys(hostOf(waypost, 'users'), identity),
    )
    await edge.call('users', { userId, id: identity.id, keys })
  }
}
