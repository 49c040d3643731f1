// Chooses the *secret* from which a device derives a logged-in user's identity.
// The application's server issues it in a *grant*, which is its answer to a login request. The page
// that calls `createClient()` can instead pass a function for it in the option `secret`.

import type { LoginGrant } from '../../../protocol/core/access/login.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { ClientOptions, IdentitySecret } from '../api.ts'
import { type LoginSession, requireSecret } from './login-session.ts'

interface SecretChoice {
  readonly firstGrant: LoginGrant | undefined
  /** The option `secret` of `createClient()`. */
  readonly pageSecret: ClientOptions['secret']
  readonly isReplacing: boolean
}

/**
 * Returns the function that supplies the identity's secret, from the page or from the server. If
 * the identity is being replaced, this first begins the replacement on the server.
 */
export async function chooseSecret(
  session: LoginSession,
  { firstGrant, pageSecret, isReplacing }: SecretChoice,
): Promise<IdentitySecret> {
  const replacement = isReplacing
    ? await session.beginReplacement({ wantsSecret: pageSecret === undefined })
    : undefined

  if (pageSecret !== undefined) {
    return secretFromPage(session, pageSecret, { isReplacing })
  }

  return replacement?.getSecret ?? secretFromServer(session, firstGrant)
}

function secretFromServer(session: LoginSession, grant: LoginGrant | undefined): IdentitySecret {
  return async () =>
    grant?.secret ?? requireSecret(await session.request({ action: 'connect', wantsSecret: true }))
}

function secretFromPage(
  session: LoginSession,
  secret: NonNullable<ClientOptions['secret']>,
  { isReplacing }: { isReplacing: boolean },
): IdentitySecret {
  return async () => {
    // After an offline start, client/login.ts had no grant to check, so we check here too.
    const grant = session.grant ?? (await session.request({ action: 'connect' }))
    checkServerHasNoSecret(grant)
    return secret({ userId: session.userId, isNew: isReplacing || grant.id === undefined })
  }
}

/**
 * Called if the page passes its own `secret`, in which case the server must not issue secrets too.
 * Such a server can register a user before their first login, with keys that it derives from its
 * own secret. The page would derive different keys, which the edge would then refuse.
 */
export function checkServerHasNoSecret({ issuesSecrets }: LoginGrant): void {
  if (issuesSecrets) {
    const problem = 'the page passes its own `secret`, but the server has an IDENTITY_SECRET'
    throw new WaypostError('identity-locked', problem, {
      reason: 'secret-failed',
      hint: 'Use only one of them: leave out `secret`, or remove IDENTITY_SECRET from your server.',
    })
  }
}
