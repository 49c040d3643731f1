// Checks the deployment's ADMIN_TOKEN in constant time. Wrong tokens never lock an address out, because 32 random bytes cannot be guessed
// and the administrator might share that address.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { equalMacs } from '../../protocol/core/crypto/suite.ts'
import { nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { recordAdminRequest } from './audit.ts'
import type { EdgeContext } from './feature.ts'
import { isPublicPageAtLocalEdge } from './middleware/own-origin.ts'
import { refuse } from './refusal.ts'

const BEARER = { headers: { 'WWW-Authenticate': 'Bearer' } }

const { sha256 } = nativeHash(crypto.subtle as unknown as Subtle)

export async function refuseUnlessAdmin(c: EdgeContext): Promise<Response | undefined> {
  const wanted = c.get('settings').ADMIN_TOKEN
  if (wanted === undefined)
    return refuse(c, 501, 'admin-off', 'the admin routes are disabled; set the secret ADMIN_TOKEN')
  const [scheme, shown, ...more] = (c.req.header('Authorization') ?? '').split(' ')
  if (scheme?.toLowerCase() !== 'bearer' || shown === undefined || more.length > 0)
    return refuse(
      c,
      401,
      'admin-missing',
      'only an administrator may do this; send Authorization: Bearer <ADMIN_TOKEN>',
      BEARER,
    )
  if (!(await isAdminToken(c, shown)))
    return refuse(c, 403, 'admin-wrong', 'this is not the ADMIN_TOKEN of this edge')
  await recordAdminRequest(c)
  return undefined
}

export async function isAdminToken(c: EdgeContext, shown: string): Promise<boolean> {
  const wanted = c.get('settings').ADMIN_TOKEN
  if (wanted === undefined) return false
  const [is, should] = await Promise.all([sha256(utf8(shown)), sha256(utf8(wanted))])
  return equalMacs(is, should)
}

/**
 * True if the caller may see peers and rooms without the admin token. A development edge allows that, but not for public websites that the
 * developer happens to visit.
 */
export function isViewOpen(c: EdgeContext): boolean {
  return c.get('settings').NETWORK_VIEW === 'open' && !isPublicPageAtLocalEdge(c.req.raw)
}
