// Checks the deployment's ADMIN_TOKEN in constant time. We do not block IP addresses after failed
// attempts, because a random token cannot be guessed and the administrator might share an address
// with the attacker.

import { equalMacs } from '../../protocol/core/crypto/equal-macs.ts'
import { hashText } from './admission-context.ts'
import { recordAdminRequest } from './audit.ts'
import { BEARER, readBearer } from './bearer.ts'
import type { EdgeContext } from './feature.ts'
import { findUnlistedNetwork } from './middleware/enabled.ts'
import { isPublicPageAtLocalEdge } from './middleware/own-origin.ts'
import { refuse } from './refusal.ts'

export async function refuseUnlessAdmin(c: EdgeContext): Promise<Response | undefined> {
  if (c.get('settings').ADMIN_TOKEN === undefined) {
    return refuse(c, 501, 'admin-off', 'the admin routes are disabled; set the secret ADMIN_TOKEN')
  }

  const presented = readBearer(c.req.raw)
  if (presented === undefined) {
    const message = 'only an administrator may do this; send Authorization: Bearer <ADMIN_TOKEN>'
    return refuse(c, 401, 'admin-missing', message, BEARER)
  }

  if (!(await isAdminToken(c, presented))) {
    return refuse(c, 403, 'admin-wrong', 'this is not the ADMIN_TOKEN of this edge')
  }

  await recordAdminRequest(c)
  return undefined
}

export async function isAdminToken(c: EdgeContext, presented: string): Promise<boolean> {
  const expected = c.get('settings').ADMIN_TOKEN
  if (expected === undefined) {
    return false
  }

  // Hashing gives both values the same length, so the comparison does not reveal the token's.
  return equalMacs(await hashText(presented), await hashText(expected))
}

/**
 * True if the caller may see peers and rooms without the admin token. A development edge allows
 * this access, except for requests from public websites that the developer happens to visit.
 *
 * It covers only the listed networks, because viewing a network creates objects for it.
 */
export function isViewOpen(c: EdgeContext): boolean {
  const isOpen = c.get('settings').NETWORK_VIEW === 'open' && !isPublicPageAtLocalEdge(c.req.raw)
  return isOpen && findUnlistedNetwork(c) === undefined
}
