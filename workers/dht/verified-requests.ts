// Handles DHT requests on behalf of the routes. Writes are verified and then sent to the shards.
// Reads try the isolate's memory, then the data centre's cache, and finally the shards. Each step
// is about a hundred times slower than the previous step.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { MIB, NO_BYTES } from '../../protocol/core/base/units.ts'
import { encodeSource } from '../../protocol/dht/client-source.ts'
import { verifyWrite } from '../../protocol/dht/crypto/request-verification.ts'
import { type CacheableRecord, cacheKeyOf, RecordCache } from '../../protocol/dht/record-cache.ts'
import { VALUE_RECORD_BYTES_MAX, VALUE_TAG } from '../../protocol/dht/records/record.ts'
import type { DhtAnswer, DhtRequest, Key, ShardRequest } from '../../protocol/dht/types.ts'
import { refusal } from '../../protocol/dht/types.ts'
import { admissionContext } from '../core/admission-context.ts'
import type { EdgeContext } from '../core/feature.ts'
import { hashAddress } from '../core/middleware/client-address.ts'
import { regionOf } from '../core/region.ts'
import { queryShards } from './shard-client.ts'

/**
 * Size of each isolate's cache of recently read records. This is a sixteenth of the isolate's
 * memory.
 */
const DHT_HOT_BYTES_MAX = 8 * MIB
/** How long names and announcements stay in the isolate's cache. */
const DHT_FRESH_MS = 5_000
/**
 * After an error, the data centre's cache is bypassed for this long. Some deployments have no
 * cache, and trying it on every request would waste time.
 */
const DHT_CACHE_ABSENT_MS = 60_000

// ---- the data centre's cache
//
// Values are immutable, so they can be kept in Cloudflare's Cache API, which is closer than any
// shard. Signed records are never put there, because they can be replaced.

const EXPIRES_AT = 'X-Expires-At'
/**
 * If a self-hosted workerd has no cache, the Cache API throws. After such an error, the cache is
 * bypassed until this time.
 */
let absentUntilMs = 0

/**
 * Returns a value's cache URL. The host name is reserved, so it cannot collide with real responses.
 */
export function cacheUrlOf(network: string, key: Key): string {
  return `https://dht.waypost.invalid/${network}/${toBase64url(key)}`
}

async function cachedValue(
  network: string,
  key: Key,
  nowMs: number,
): Promise<CacheableRecord | undefined> {
  if (nowMs < absentUntilMs) {
    return undefined
  }

  try {
    const response = await caches.default.match(cacheUrlOf(network, key))
    if (response === undefined) {
      return undefined
    }

    const expiresAtMs = Number(response.headers.get(EXPIRES_AT))
    const bytes = new Uint8Array(await response.arrayBuffer())
    const isGood =
      expiresAtMs > nowMs && bytes[0] === VALUE_TAG && bytes.length <= VALUE_RECORD_BYTES_MAX

    return isGood ? { kind: 'record', expiresAtMs, bytes } : undefined
  } catch {
    absentUntilMs = nowMs + DHT_CACHE_ABSENT_MS
    return undefined
  }
}

/**
 * Stores a value in the cache. Returns undefined without doing anything for signed records and for
 * values that are about to expire.
 */
export function cacheValue(
  network: string,
  key: Key,
  record: CacheableRecord,
  nowMs: number,
): Promise<void> | undefined {
  const secondsLeft = Math.floor((record.expiresAtMs - nowMs) / 1_000)
  if (record.bytes[0] !== VALUE_TAG || secondsLeft < 1 || nowMs < absentUntilMs) {
    return undefined
  }

  const headers = {
    'Cache-Control': `public, max-age=${secondsLeft}`,
    [EXPIRES_AT]: `${record.expiresAtMs}`,
  }
  const response = new Response(record.bytes.slice(), { headers })

  return caches.default.put(cacheUrlOf(network, key), response).catch(() => {
    absentUntilMs = nowMs + DHT_CACHE_ABSENT_MS
  })
}

/** Shared by all requests of this isolate. */
const hot = new RecordCache(DHT_HOT_BYTES_MAX, DHT_FRESH_MS)

const FAILED: DhtAnswer = refusal('internal', 1_000)

/** Handles one request. `sender` is the authenticated peer, which is required only for writes. */
export async function handleRequest(
  c: EdgeContext,
  query: DhtRequest,
  sender: Uint8Array = NO_BYTES,
): Promise<DhtAnswer> {
  if (query.kind === 'get') {
    return get(c, query)
  }

  if (query.kind === 'closest' || query.kind === 'providers') {
    return queryShard(c, query)
  }

  const request = await verifyWrite(await admissionContext(c.env), query, sender, Date.now())
  if (typeof request === 'string') {
    return refusal(request)
  }

  const answer = await queryShard(c, await withSource(c, request))
  if (query.kind === 'put') {
    hot.forget(c.get('network'), query.key)
  }

  return answer
}

/**
 * Attaches the writer's hashed address and region, as observed by the edge. The address is used for
 * the quota, and the region overrides the region that the writer claims.
 */
export async function withSource(c: EdgeContext, request: ShardRequest): Promise<ShardRequest> {
  const region = regionOf(c.req.raw)
  if (request.kind === 'provide' && region !== '') {
    return { ...request, head: { ...request.head, region } }
  }

  if (request.kind !== 'put') {
    return request
  }

  const { kind } = request.record
  if (kind !== 'announcement' && kind !== 'ipns') {
    return request
  }

  const hash = await hashAddress(c.req.raw, c.env, `${kind} in ${c.get('network')}`)
  return { ...request, source: hash && encodeSource(hash, region) }
}

async function get(
  c: EdgeContext,
  query: DhtRequest & { readonly kind: 'get' },
): Promise<DhtAnswer> {
  const network = c.get('network')
  const [name, nowMs] = [cacheKeyOf(network, query), Date.now()]
  const known = hot.get(name, nowMs)
  if (known !== undefined) {
    return known
  }

  // Only a request that explicitly asks for a value can use the data centre's cache. For any other
  // request a signed record would take precedence, and signed records are never stored in that
  // cache.
  const cached = query.of === 'value' ? await cachedValue(network, query.key, nowMs) : undefined
  const answer = cached ?? (await queryShard(c, query))
  if (answer.kind !== 'record') {
    return answer
  }

  hot.keep(name, answer, Date.now())

  const caching =
    cached === undefined ? cacheValue(network, query.key, answer, Date.now()) : undefined
  if (caching !== undefined) {
    c.executionCtx.waitUntil(caching)
  }

  return answer
}

async function queryShard(c: EdgeContext, request: ShardRequest): Promise<DhtAnswer> {
  const [answer] = await queryShards(c, [request])
  return answer === undefined || answer.kind === 'moved' ? FAILED : answer
}
