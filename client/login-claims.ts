// Keeps `waypost.claims` up to date for a client that was connected with `auth`. The claims come
// with each *grant*, the login handler's answer. We store the latest ones with the user's identity,
// so that an offline start has them too, and signing out deletes them.

import type { LoginGrant } from '../protocol/core/access/login.ts'
import { utf8 } from '../protocol/core/base/bytes.ts'
import type { WaypostClient } from './core/client.ts'
import type { LoginSession } from './core/edge/login-session.ts'
import type { Storage } from './core/identity/storage.ts'

type Claims = LoginGrant['claims']

const STORAGE_KEY = 'login/claims'

/** Resolves once `waypost.claims` is set. Only an offline start has to wait for the storage. */
export async function followClaims(client: WaypostClient, session: LoginSession): Promise<void> {
  const { api, parts } = client
  const storage = parts.storage as Storage // A user's identity is always persistent.
  const reportFailure = parts.failures.reporter("keeping the user's claims")

  let claims: Claims
  Object.defineProperty(api, 'claims', { get: () => claims, enumerable: true })

  const save = async () => {
    if (!isSame(await readClaims(storage), claims)) {
      await storage.commit(new Map([[STORAGE_KEY, claims && utf8(JSON.stringify(claims))]]))
    }
  }

  const adopt = (grant: LoginGrant) => {
    if (!isSame(grant.claims, claims)) {
      claims = grant.claims
      client.listeners.emit('status', api.status())
    }

    save().catch(reportFailure)
  }

  if (session.grant === undefined) {
    try {
      claims = await readClaims(storage)
    } catch (error) {
      reportFailure(error)
    }
  }

  // A grant may also have arrived while we were reading.
  if (session.grant !== undefined) {
    adopt(session.grant)
  }

  session.setGrantListener(adopt)
}

async function readClaims(storage: Storage): Promise<Claims> {
  const stored = await storage.get(STORAGE_KEY)
  return stored && JSON.parse(new TextDecoder().decode(stored))
}

function isSame(one: Claims, other: Claims): boolean {
  return JSON.stringify(one) === JSON.stringify(other)
}
