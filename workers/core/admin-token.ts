// Checks the deployment's ADMIN_TOKEN. The comparison takes as long for every wrong token, and an address has few guesses.

import { equalMacs } from '../../protocol/core/crypto/equal-macs.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { BucketTable } from '../../protocol/core/rate-limit/bucket-table.ts'
import {
  ADMIN_GUESSES_BURST,
  ADMIN_GUESSES_PER_SECOND,
} from '../../protocol/core/rate-limit/request-limits.ts'
import { utf8 } from '../../protocol/core/wire/bytes.ts'
import type { EdgeContext } from './feature.ts'
import { addressOf } from './middleware/client-address.ts'
import { refuse } from './refusal.ts'

const GUESSES = { perSecond: ADMIN_GUESSES_PER_SECOND, burst: ADMIN_GUESSES_BURST }
const GUESSERS_MAX = 1_024
const BEARER = { headers: { 'WWW-Authenticate': 'Bearer' } }

/** Shared by all requests of this isolate. */
const guessers = new BucketTable(GUESSERS_MAX)
const { sha256 } = nativeHash(crypto.subtle as unknown as Subtle)

/** Returns undefined if the request shows the token of the administrator. */
export async function refuseUnlessAdmin(c: EdgeContext): Promise<Response | undefined> {
  const wanted = c.get('settings').ADMIN_TOKEN
  if (wanted === undefined)
    return refuse(c, 501, 'admin-off', 'this edge has no administrator; set the secret ADMIN_TOKEN')
  const [scheme, shown, ...more] = (c.req.header('Authorization') ?? '').split(' ')
  if (scheme?.toLowerCase() !== 'bearer' || shown === undefined || more.length > 0)
    return refuse(
      c,
      401,
      'admin-missing',
      'only an administrator may do this; send Authorization: Bearer <ADMIN_TOKEN>',
      BEARER,
    )
  const nowMs = Date.now()
  const address = addressOf(c.req.raw) ?? ''
  const retryAfterMs = guessers.waitMs(address, GUESSES, nowMs)
  if (retryAfterMs > 0)
    return refuse(c, 429, 'rate-limited', 'too many wrong tokens from this address', { retryAfterMs })
  const [is, should] = await Promise.all([sha256(utf8(shown)), sha256(utf8(wanted))])
  if (equalMacs(is, should)) return undefined
  guessers.take(address, GUESSES, nowMs)
  return refuse(c, 403, 'admin-wrong', 'this is not the ADMIN_TOKEN of this edge')
}
