// Settings of a closed edge, and clients with tokens for it.

import { type Access, createToken } from '../../../client/core/login/create-token.ts'

export const TOKEN_SECRET = 'a secret of tests that no deployment has'
/** Yields the backend's keys. `LocalEdge`, `startCloudEdge()` and simulated teams have it. */
export const BACKEND_SECRET = 'a secret of tests, from which the backend is derived'
/**
 * The lease is short, so that tests see several renewals. A client has half of this time to renew
 * its lease.
 */
export const ACCESS_LEASE_MS = 6_000
export const CLOSED = { TOKEN_SECRET, ACCESS_LEASE_MS }

export const withAccess = (access: Access) => ({ token: () => createToken(TOKEN_SECRET, access) })

export const withAccessFor = (ms: number) => withAccess({ expiresAt: new Date(Date.now() + ms) })

/** An application's token endpoint, which a test can break and repair. */
export class TokenEndpoint {
  status: number | 'hangs' | 'throws'
  requests = 0

  constructor(status: TokenEndpoint['status']) {
    this.status = status
  }

  readonly token = async (): Promise<Response> => {
    const { status } = this
    this.requests++

    if (status === 'throws') {
      throw new TypeError('Failed to fetch')
    }

    if (status === 'hangs') {
      return new Promise(() => {})
    }

    return new Response(status === 200 ? await createToken(TOKEN_SECRET, {}) : 'an error page', {
      status,
    })
  }
}
