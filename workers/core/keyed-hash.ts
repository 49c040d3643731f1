// Hashes text under the edge's secret, the one that also signs passes. Nobody outside the edge can
// compute or predict such a hash.

import { passSecret } from '../../protocol/core/admission/pass-secret.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { cachedHmacKeys, nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import type { Env } from './feature.ts'

/** Only the current secret is ever used. */
const CACHED_KEYS = 1

const subtle = crypto.subtle as unknown as Subtle
const hash = nativeHash(subtle, cachedHmacKeys(subtle, CACHED_KEYS))

/** The text must start with its purpose, so that hashes for different uses never collide. */
export async function keyedHash(env: Env, text: string): Promise<Uint8Array> {
  const secret = await passSecret(env)
  return hash.hmac(utf8(secret), utf8(`waypost/1 ${text}`))
}
