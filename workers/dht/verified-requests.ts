// Handles DHT requests on behalf of the routes. Writes are verified here, so that shards spend no
// time on signatures, and are then sent to the shards. Reads try the isolate's memory, then the
// data centre's cache, and finally the shards. Each step is about a hundred times slower than the
// previous step.

import { equalBytes } from '../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import { verifyProviderList } from '../../protocol/dht/crypto/provider-list.ts'
import { type VerifyingSuite, verifyRecord } from '../../protocol/dht/crypto/record-signature.ts'
import { type CacheableRecord, RecordCache, toCacheKey } from '../../protocol/dht/record-cache.ts'
import { VALUE_RECORD_BYTES_MAX, VALUE_TAG } from '../../protocol/dht/records/record.ts'
import { createAddressTag } from '../../protocol/dht/shard/quota.ts'
import {
  type DhtAnswer,
  type DhtRefusal,
  type DhtRequest,
  isDhtRefusal,
  type Key,
  refusal,
  type ShardRequest,
} from '../../protocol/dht/types.ts'
import { hashAddress } from '../core/client-address.ts'
import { admissionContext } from '../core/edge-keys.ts'
import type { EdgeContext } from '../core/feature.ts'
import { logFailure } from '../core/metrics/log.ts'
import { getRequestRegion } from '../routing/region.ts'
import { queryShard } from './shard-client.ts'

/**
 * Size of each isolate's cache of recently read records. This is a sixteenth of the isolate's
 * memory.
 */
const RECENT_BYTES_MAX = 8 * MIB
/** How long names and announcements stay in the isolate's cache. */
const RECENT_SIGNED_TTL_MS = 5_000
/** Shared by all requests of this isolate. */
const recentRecords = new RecordCache(RECENT_BYTES_MAX, RECENT_SIGNED_TTL_MS)

type GetRequest = Extract<DhtRequest, { kind: 'get' }>
export type WriteRequest = Extract<DhtRequest, { kind: 'put' | 'provide' }>

/** Looks up a record in the caches, and then in its shard. */
export async function readThroughCaches(c: EdgeContext, request: GetRequest): Promise<DhtAnswer> {
  const network = c.get('network')
  const cacheKey = toCacheKey(network, request)
  const nowMs = Date.now()

  const recent = recentRecords.get(cacheKey, nowMs)
  if (recent !== undefined) {
    return recent
  }

  // Only a request that explicitly asks for a value can use the data centre's cache. For any other
  // request a signed record would take precedence, and signed records are never stored in that
  // cache.
  const cacheUrl = valueCacheUrl(c.req.url, network, request.key)
  const cached = request.of === 'value' ? await readCachedValue(cacheUrl, nowMs) : undefined
  if (cached !== undefined) {
    recentRecords.set(cacheKey, cached, Date.now())
    return cached
  }

  const answer = await queryShard(c, request)
  if (answer.kind !== 'record') {
    return answer
  }

  recentRecords.set(cacheKey, answer, Date.now())

  const caching = cacheIfValue(cacheUrl, answer, Date.now())
  if (caching !== undefined) {
    c.executionCtx.waitUntil(caching)
  }

  return answer
}

/** Verifies a write from the authenticated peer `sender`, and stores it. */
export async function verifyAndWrite(
  c: EdgeContext,
  request: WriteRequest,
  sender: Uint8Array,
): Promise<DhtAnswer> {
  const context = await admissionContext(c.env)
  const verified = await verifyWrite(context, request, sender, Date.now())
  if (isDhtRefusal(verified)) {
    return refusal(verified)
  }

  const shardRequest = await withAddressTag(c, withObservedRegion(c, verified))
  const answer = await queryShard(c, shardRequest)
  if (request.kind === 'put') {
    recentRecords.forget(c.get('network'), request.key)
  }

  return answer
}

/** Replaces the region that a provider claims with the one that the edge sees, if it sees one. */
function withObservedRegion(c: EdgeContext, request: ShardRequest): ShardRequest {
  const region = getRequestRegion(c.req.raw)
  if (request.kind !== 'provide' || region === '') {
    return request
  }

  return { ...request, head: { ...request.head, region } }
}

/**
 * Announcements and IPNS records count against the quota of the writer's IP address, and other
 * writes against that of its peer. This adds the tag that stands for the address. It includes the
 * region, so that the shard can later tell readers where an announced peer is.
 */
export async function withAddressTag(c: EdgeContext, request: ShardRequest): Promise<ShardRequest> {
  if (request.kind !== 'put') {
    return request
  }

  const { kind } = request.record
  if (kind !== 'announcement' && kind !== 'ipns') {
    return request
  }

  // There is no hash for a request that is exempt from the limits per address.
  const addressHash = await hashAddress(c.req.raw, c.env, `${kind} in ${c.get('network')}`)
  if (addressHash === undefined) {
    return request
  }

  return { ...request, addressTag: createAddressTag(addressHash, getRequestRegion(c.req.raw)) }
}

/**
 * Verifies a write from `sender`, the peer that the edge has authenticated. A peer may store name
 * records that other peers signed, and these count against its own quota. Announcements and
 * provider lists must be signed by the sender itself.
 */
async function verifyWrite(
  suite: VerifyingSuite,
  request: WriteRequest,
  sender: Uint8Array,
  nowMs: number,
): Promise<ShardRequest | DhtRefusal> {
  switch (request.kind) {
    case 'put': {
      const record = await verifyRecord(suite, request.record, request.key, nowMs)
      if (isDhtRefusal(record)) {
        return record
      }

      if (record.kind === 'announcement' && !equalBytes(record.peer, sender)) {
        return 'wrong-key'
      }

      return { kind: 'put', record, owner: sender }
    }

    case 'provide': {
      const verified = await verifyProviderList(suite, request.list, nowMs)
      if (isDhtRefusal(verified)) {
        return verified
      }

      if (!equalBytes(verified.head.peer, sender)) {
        return 'wrong-key'
      }

      return { kind: 'provide', head: verified.head, keys: verified.keys }
    }
  }
}

// ---- the data centre's cache, which holds only values, because signed records can be replaced ---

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

/** The zone serves its visitors from the default cache, where they would skip the access check. */
export const VALUE_CACHE = 'waypost-dht'

/** A URL with a foreign host would make Cloudflare look that host up in the DNS. */
export function valueCacheUrl(requestUrl: string, network: string, key: Key): URL {
  return new URL(`/v1/dht/cached/${network}/${toBase64url(key)}`, requestUrl)
}

async function readCachedValue(url: URL, nowMs: number): Promise<CacheableRecord | undefined> {
  if (nowMs < bypassUntilMs) {
    return undefined
  }

  try {
    const response = await (await caches.open(VALUE_CACHE)).match(url)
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
  url: URL,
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

  return caches
    .open(VALUE_CACHE)
    .then((cache) => cache.put(url, response))
    .catch((error) => bypassAfterError(error, nowMs))
}

function bypassAfterError(error: unknown, nowMs: number): void {
  bypassUntilMs = nowMs + BYPASS_MS
  logFailure("using the data centre's cache for the DHT")(error)
}
