// Settings of a closed edge, and clients with tokens for it.

import { type Access, createToken } from '../../client/token.ts'

export const TOKEN_SECRET = 'a secret of tests that no deployment has'
/** Short, so that tests see several renewals. A client has half of it to answer. */
export const ACCESS_LEASE_MS = 6_000
export const CLOSED = { TOKEN_SECRET, ACCESS_LEASE_MS }

export const withAccess = (access: Access) => ({ token: () => createToken(TOKEN_SECRET, access) })

export const withAccessFor = (ms: number) => withAccess({ expiresAt: new Date(Date.now() + ms) })
