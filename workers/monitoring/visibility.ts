// Answers two questions about a caller of the monitoring routes: whether it may see a network's
// individual peers or only its totals, and whether it may also see the peers' user ids.
//
// An edge that requires access tokens from its users is *closed*. There, the routes' access check
// refuses callers that may not see the peers before these functions run.

import { readBearer } from '../core/access/credentials.ts'
import {
  isAdminToken,
  isViewOpen,
  recordAdminRequest,
  refuseUnlessAdmin,
} from '../core/admin-token.ts'
import type { EdgeContext } from '../core/feature.ts'

export const WHO_SEES = [
  'Callers with the ADMIN_TOKEN see everything.',
  'If NETWORK_VIEW is `open`, others see everything except user ids.',
  'Otherwise, callers without a token see only totals, or nothing on a closed edge.',
  'A request with a wrong token is then refused.',
].join('\n')

/** `peers` includes the individual peers, their rooms and the blacklist. */
export type Visibility = 'peers' | 'totals'

/** Resolves to what the caller may see, or to a refusal if it has sent a wrong token. */
export async function findVisibility(c: EdgeContext): Promise<Visibility | Response> {
  if (isViewOpen(c)) {
    return 'peers'
  }

  if (c.req.header('Authorization') === undefined) {
    return 'totals'
  }

  const refusal = await refuseUnlessAdmin(c)
  return refusal ?? 'peers'
}

/**
 * Resolves to true if the caller may see user ids, and makes sure that this is in the audit log, so
 * call it once per request. User ids are often names or email addresses, so they need the admin
 * token even if NETWORK_VIEW is `open`.
 */
export async function authorizeUserIds(c: EdgeContext): Promise<boolean> {
  const token = readBearer(c.req.raw)
  if (token === undefined || !(await isAdminToken(c, token))) {
    return false
  }

  // Each use of the admin token must appear in the audit log. The route's access check normally
  // records it, but that check ignores the token if NETWORK_VIEW is `open`.
  if (isViewOpen(c)) {
    await recordAdminRequest(c)
  }

  return true
}
