// Caches DHT values in the data centre. Values are immutable, so they can be kept in Cloudflare's
// Cache API, which is closer than any shard. Signed records are never put there, because they can
// be replaced.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { CacheableRecord } from '../../protocol/dht/record-cache.ts'
import { VALUE_RECORD_BYTES_MAX, VALUE_TAG } from '../../protocol/dht/records/record.ts'
import type { Key } from '../../protocol/dht/types.ts'
import { logFailure } from '../core/metrics/log.ts'

/**
 * After an error, the data centre's cache is bypassed for this long. Some deployments have no
 * cache, and trying it on every request would waste time.
 */
const BYPASS_MS = 60_000

const EXPIRES_AT_HEADER = 'X-Expires-At'
/**
 * If a self-hosted workerd has no cache, the Cache API throws. After such an error, the cache is
 * bypassed until this time.
 */
let bypassUntilMs = 0

/**
 * Returns a value's cache URL. The host name is reserved, so it cannot collide with real responses.
 */
export function valueCacheUrl(network: string, key: Key): string {
  return `https://dht.waypost.invalid/${network}/${toBase64url(key)}`
}

export async function readCachedValue(
  network: string,
  key: Key,
  nowMs: number,
): Promise<CacheableRecord | undefined> {
  if (nowMs < bypassUntilMs) {
    return undefined
  }

  try {
    const response = await caches.default.match(valueCacheUrl(network, key))
    if (response === undefined) {
      return undefined
    }

    const expiresAtMs = Number(response.headers.get(EXPIRES_AT_HEADER))
    const bytes = new Uint8Array(await response.arrayBuffer())
    const isValue = bytes[0] === VALUE_TAG && bytes.length <= VALUE_RECORD_BYTES_MAX
    const isUsable = isValue && expiresAtMs > nowMs

    return isUsable ? { kind: 'record', expiresAtMs, bytes } : undefined
  } catch (error) {
    bypassAfterError(error, nowMs)
    return undefined
  }
}

/**
 * Stores a value in the cache. Returns undefined without doing anything for signed records and for
 * values that are about to expire.
 */
export function cacheIfValue(
  network: string,
  key: Key,
  record: CacheableRecord,
  nowMs: number,
): Promise<void> | undefined {
  const secondsLeft = Math.floor((record.expiresAtMs - nowMs) / 1_000)
  const isValue = record.bytes[0] === VALUE_TAG
  if (!isValue || secondsLeft < 1 || nowMs < bypassUntilMs) {
    return undefined
  }

  // `public` is safe even on a closed edge. Only this Worker reads the entry, after its own access
  // check, and these headers never reach a client.
  const headers = {
    'Cache-Control': `public, max-age=${secondsLeft}`,
    [EXPIRES_AT_HEADER]: `${record.expiresAtMs}`,
  }
  const response = new Response(record.bytes.slice(), { headers })

  return caches.default
    .put(valueCacheUrl(network, key), response)
    .catch((error) => bypassAfterError(error, nowMs))
}

function bypassAfterError(error: unknown, nowMs: number): void {
  bypassUntilMs = nowMs + BYPASS_MS
  logFailure("using the data centre's cache for the DHT")(error)
}
