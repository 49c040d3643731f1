// Reads the credentials in a request's `Authorization` header, and asks for them when they are
// missing.

import type { RefusalOptions } from './refusal.ts'

/** The options of a refusal with status 401. */
export const BEARER: RefusalOptions = { headers: { 'WWW-Authenticate': 'Bearer' } }

/** Returns the credentials in a request's `Authorization: Bearer` header. */
export function readBearer(request: Request): string | undefined {
  return /^Bearer (\S.*)$/i.exec(request.headers.get('Authorization') ?? '')?.[1]
}
