// Keeps `waypost.claims` up to date for a client that was connected with `auth`. The claims come
// with each *grant*, the login handler's answer. We store the latest ones with the user's identity,
// so that an offline start has them too, and signing out deletes them.
//
// Applications rely on the claims that their handler gives, so there is no offline start without
// them. If the handler gave none, we store `null`.

import type { LoginGrant } from '../protocol/core/access/login.ts'
import { utf8 } from '../protocol/core/base/bytes.ts'
import { keepTrying } from './core/base/keep-trying.ts'
import type { WaypostClient } from './core/client.ts'
import { getClientHandle } from './core/client-handle.ts'
import type { LoginSession } from './core/edge/login-session.ts'
import type { Storage } from './core/identity/storage.ts'

type Claims = LoginGrant['claims']

const STORAGE_KEY = 'login/claims'

/** Resolves once `waypost.claims` is set. Only an offline start waits for anything. */
export async function followClaims(client: WaypostClient, session: LoginSession): Promise<void> {
  const { api, parts } = client
  const storage = parts.storage as Storage // A user's identity is always persistent.
  const reportFailure = parts.failures.reporter("keeping the user's claims")

  let claims: Claims
  Object.defineProperty(api, 'claims', { get: () => claims, enumerable: true })

  // We write without first reading what is stored, so that a client that closes at once has saved.
  const save = () => {
    const record = utf8(JSON.stringify(claims ?? null))
    storage.commit(new Map([[STORAGE_KEY, record]])).catch(reportFailure)
  }

  if (session.grant === undefined) {
    const stored = await readClaims(storage)
    if (stored === undefined && session.grant === undefined) {
      const askHandler = () => session.request({ action: 'connect' })
      await keepTrying(askHandler, api.signal, (error) =>
        getClientHandle(api, 'auth').shared.setFailure(error),
      )
    }

    claims = stored ?? undefined
  }

  // A grant may also have arrived while we were reading.
  if (session.grant !== undefined) {
    claims = session.grant.claims
    save()
  }

  session.addGrantListener((grant) => {
    const hasChanged = JSON.stringify(grant.claims) !== JSON.stringify(claims)
    if (hasChanged) {
      claims = grant.claims
      save()
      client.listeners.emit('status', api.status())
    }
  })
}

/** Resolves to null if the handler gave no claims, and to undefined if nothing is stored. */
async function readClaims(storage: Storage): Promise<Claims | null> {
  const stored = await storage.get(STORAGE_KEY)
  return stored && JSON.parse(new TextDecoder().decode(stored))
}
