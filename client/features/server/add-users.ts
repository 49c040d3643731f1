// Publishes the keys of users who have never logged in, so that others can already write to them
// and share with them. The application's server can do that because it derives each user's keys
// from IDENTITY_SECRET. `backend.addUsers()`, `backend.send()` and the login handler call this.

import { accessProblem } from '../../../protocol/core/access/access.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type JobInput, USERS_PER_JOB_MAX } from '../../../protocol/features/server/jobs.ts'
import { createIdentitySecret } from '../../core/login/create-token.ts'
import { loadDeriveUser } from './load-derive-user.js'
import type { Transport } from './transport.ts'

/** What the application's server needs to reach the edge, and to derive its users' keys. */
export interface Server {
  readonly transport: Transport
  readonly identitySecret: string | undefined
}

export async function addUsers(server: Server, userIds: readonly string[]): Promise<void> {
  if (!Array.isArray(userIds)) {
    throw new TypeError('addUsers: pass a list of user ids')
  }

  for (const userId of userIds) {
    checkTokenUserId('addUsers', userId)
  }

  const distinct = [...new Set(userIds)]
  for (let start = 0; start < distinct.length; start += USERS_PER_JOB_MAX) {
    const batch = distinct.slice(start, start + USERS_PER_JOB_MAX)
    const unknownIds = await server.transport.runJob('findUnknownUsers', { userIds: batch })

    // The answer comes from the edge, so we ignore any id that we did not ask about.
    const newUserIds = batch.filter((userId) => unknownIds.includes(userId))
    if (newUserIds.length > 0) {
      await publishUserKeys(server, newUserIds)
    }
  }
}

/**
 * Publishes the keys of users who have never logged in. The secrets are derived here, so that they
 * are the ones that this server's logins get.
 */
export async function publishUserKeys(
  { transport, identitySecret }: Server,
  userIds: string[],
): Promise<void> {
  if (!identitySecret) {
    const problem = `the user '${userIds[0]}' has never logged in, and this server cannot derive their keys`
    throw new WaypostError('not-found', problem, {
      reason: 'user-unknown',
      hint: "Set IDENTITY_SECRET on this server, or wait for the user's first login.",
    })
  }

  const users = await Promise.all(
    userIds.map(async (userId) => ({
      userId,
      secret: await createIdentitySecret(identitySecret, { network: transport.network, userId }),
    })),
  )

  // Deriving the keys is slow. If the edge runs in this Worker, it has IDENTITY_SECRET anyway, so
  // we leave that to the backend's object, which has more CPU time than a request. An edge
  // elsewhere must never see a secret, so then we derive the keys here.
  if (transport.isLocal) {
    await transport.runJob('enrolUsers', { users })
  } else {
    await enrolFromSecrets(transport, { users })
  }
}

/** Throws unless a token could name this user. */
export function checkTokenUserId(call: string, userId: string): void {
  const problem = userId ? accessProblem({ userId }) : 'a user id must not be empty'
  if (problem !== undefined) {
    throw new TypeError(`${call}: ${problem}`)
  }
}

/** Only public keys are sent to the edge. */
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
