// Enrols users before their first login, so that others can already write to them and share with
// them. Only public keys are sent to the edge.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { JobInput } from '../../protocol/server/jobs.ts'
import { loadDeriveUser } from './load-derive-user.js'
import type { Transport } from './transport.ts'

export async function enrolFromSecrets(
  transport: Transport,
  { users }: JobInput<'enrolUsers'>,
): Promise<void> {
  // A server that adds no users should not have to evaluate the cryptography.
  const { derivePublicIdentity } = await loadDeriveUser()

  for (const { userId, secret } of users) {
    const identity = await derivePublicIdentity(secret, transport.network)
    const user = { userId, ...identity }

    const { isErased } = await transport.callRoute<{ isErased: boolean }>('users', user)
    if (isErased) {
      throw new WaypostError('not-found', `the user '${userId}' has been erased`, {
        reason: 'user-unknown',
        hint: 'An erased user can be reached again only after a new login.',
      })
    }
  }
}
