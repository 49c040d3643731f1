// Keeps values in the cache of the data centre, which is nearer than any shard. A value is stored under its own
// digest, so it never changes. Signed records are never cached, because they may be replaced. Readers verify both.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { DHT_CACHE_ABSENT_MS } from '../../protocol/dht/limits.ts'
import type { CacheableRecord } from '../../protocol/dht/record-cache.ts'
import { VALUE_RECORD_BYTES_MAX, VALUE_TAG } from '../../protocol/dht/records/value.ts'
import type { Key } from '../../protocol/dht/types.ts'

const EXPIRES_AT = 'X-Expires-At'
/** A self-hosted workerd may have no cache, and throws. Then the cache is not used until this time. */
let absentUntilMs = 0

/** Returns the URL of a value in the cache. No server has this host name, so the cache never has other responses there. */
export function cachePlaceOf(network: string, key: Key): string {
  return `https://dht.waypost.invalid/${network}/${toBase64url(key)}`
}

export async function cachedValue(
  network: string,
  key: Key,
  nowMs: number,
): Promise<CacheableRecord | undefined> {
  if (nowMs < absentUntilMs) return undefined
  try {
    const response = await caches.default.match(cachePlaceOf(network, key))
    if (response === undefined) return undefined
    const expiresAtMs = Number(response.headers.get(EXPIRES_AT))
    const bytes = new Uint8Array(await response.arrayBuffer())
    const isGood = expiresAtMs > nowMs && bytes[0] === VALUE_TAG && bytes.length <= VALUE_RECORD_BYTES_MAX
    return isGood ? { kind: 'record', expiresAtMs, bytes } : undefined
  } catch {
    absentUntilMs = nowMs + DHT_CACHE_ABSENT_MS
    return undefined
  }
}

/** Returns a promise while the value is stored. Returns undefined for signed records, and for values that expire within a second. */
export function keepValue(
  network: string,
  key: Key,
  record: CacheableRecord,
  nowMs: number,
): Promise<void> | undefined {
  const secondsLeft = Math.floor((record.expiresAtMs - nowMs) / 1_000)
  if (record.bytes[0] !== VALUE_TAG || secondsLeft < 1 || nowMs < absentUntilMs) return undefined
  const headers = {
    'Cache-Control': `public, max-age=${secondsLeft}`,
    [EXPIRES_AT]: `${record.expiresAtMs}`,
  }
  const response = new Response(record.bytes.slice(), { headers })
  return caches.default.put(cachePlaceOf(network, key), response).catch(() => {
    absentUntilMs = nowMs + DHT_CACHE_ABSENT_MS
  })
}
