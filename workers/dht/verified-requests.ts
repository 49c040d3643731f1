// Handles DHT requests on behalf of the routes. Writes are verified and then sent to the shards.
// Reads try the isolate's memory, then the data centre's cache, and finally the shards. Each step
// is about a hundred times slower than the previous step.
//
// *Shards* are the Durable Objects that store the DHT. They hold immutable *values*, and *signed
// records* that their owners can replace, such as names and the announcements of peers' addresses.

import { MIB } from '../../protocol/core/base/units.ts'
import { createAddressTag } from '../../protocol/dht/address-tag.ts'
import { verifyWrite } from '../../protocol/dht/crypto/request-verification.ts'
import { RecordCache, toCacheKey } from '../../protocol/dht/record-cache.ts'
import {
  type DhtAnswer,
  type DhtRequest,
  isDhtRefusal,
  refusal,
  type ShardRequest,
} from '../../protocol/dht/types.ts'
import { admissionContext } from '../core/edge-keys.ts'
import type { EdgeContext } from '../core/feature.ts'
import { hashAddress } from '../core/client-address.ts'
import { getRequestRegion } from '../core/routing/region.ts'
import { queryShard } from './shard-client.ts'
import { cacheIfValue, readCachedValue } from './value-cache.ts'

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
  const cached =
    request.of === 'value' ? await readCachedValue(network, request.key, nowMs) : undefined
  if (cached !== undefined) {
    recentRecords.set(cacheKey, cached, Date.now())
    return cached
  }

  const answer = await queryShard(c, request)
  if (answer.kind !== 'record') {
    return answer
  }

  recentRecords.set(cacheKey, answer, Date.now())

  const caching = cacheIfValue(network, request.key, answer, Date.now())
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
