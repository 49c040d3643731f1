// Derives the secrets of the backend and of its users from the edge's IDENTITY_SECRET.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { MemberHost } from '../../../protocol/server/member.ts'
import { type IdentitySecret, openSuite } from '../../core/index.ts'
import { createIdentitySecret } from '../../create-token.ts'

/**
 * Returns the source of the backend's own identity, or undefined if that has to be random. A
 * derived identity can be recovered without a backup of the object.
 */
export function backendSecret({ env, network }: MemberHost): IdentitySecret | undefined {
  const { IDENTITY_SECRET: secret } = env
  if (!secret) {
    return undefined
  }

  return async () => {
    const { hash } = await openSuite()
    return hash.hmac(utf8(secret), utf8(`waypost/1 backend identity ${network}`))
  }
}

/** Returns the secret that a user will get at the first login. */
export function firstSecretOf({ env }: MemberHost, userId: string): Promise<string> {
  if (!env.IDENTITY_SECRET) {
    const problem = `the user '${userId}' has never logged in, and the edge cannot derive their keys`
    throw new WaypostError('user-unknown', problem, {
      hint: "Set IDENTITY_SECRET in the edge's Worker, or wait for the user's first login.",
    })
  }
  return createIdentitySecret(env.IDENTITY_SECRET, { userId })
}
