// Reads the credentials that a request presents, and recognizes the requests that need none.

import type { Access } from '../../../protocol/core/access/access.ts'
import { offeredPass } from '../../../protocol/rooms/upgrade-headers.ts'
import type { RefusalOptions } from '../refusal.ts'

/** The options of a refusal with status 401. */
export const BEARER: RefusalOptions = { headers: { 'WWW-Authenticate': 'Bearer' } }

/** Returns the credentials in a request's `Authorization: Bearer` header. */
export function readBearer(request: Request): string | undefined {
  return /^Bearer (\S.*)$/i.exec(request.headers.get('Authorization') ?? '')?.[1]
}

/** Returns a peer's pass, which may be followed by a token. A socket offers it as a subprotocol. */
export function readPeerCredentials(request: Request): string | undefined {
  return offeredPass(request.headers.get('Sec-WebSocket-Protocol')) ?? readBearer(request)
}

// ---- local requests -----------------------------------------------------------------------------

// The requests that the application's server makes from within this Worker are known by the
// identity of the `Request` object, which nothing that arrives over a network can imitate.

const accessByRequest = new WeakMap<Request, Access>()

export function markLocal(request: Request, access: Access): void {
  accessByRequest.set(request, access)
}

/** Returns the access that a local request acts with, or undefined for any other request. */
export function getLocalAccess(request: Request): Access | undefined {
  return accessByRequest.get(request)
}
