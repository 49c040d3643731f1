// Caches each shard's answer to `closest`, the request for the announced peers that are closest to
// a key. A shard with few peers returns all of them for any key, so shard-client.ts can reuse that
// answer. Otherwise, each search in a small network would cost a request to every shard.

import { DHT_CLOSEST_MAX } from '../../protocol/dht/limits.ts'
import type { ClosestRequest, ShardAnswer, ShardRequest } from '../../protocol/dht/types.ts'
import { SharedLoads } from '../core/shared-loads.ts'

/**
 * Maximum delay before a peer that announced itself through another isolate appears in the result
 * of `closest`.
 */
const PEER_LIST_CACHE_MS = 60_000
const PEER_LISTS_CACHED_MAX = 64

interface PeerList {
  /** The request that the shard was asked. */
  readonly request: ClosestRequest
  readonly answer: ShardAnswer | undefined
}

/** Caches each shard's last answer to `closest`, by the shard's object name. */
const peerLists = new SharedLoads<PeerList>('a shard of the DHT', PEER_LISTS_CACHED_MAX)

/**
 * Answers from the cache if possible, and otherwise asks the shard through `send`. The peers may be
 * in any order and exceed the request's limit, because `ShardQuery` sorts and trims them.
 */
export async function queryClosest(
  shardName: string,
  request: ClosestRequest,
  send: (requests: readonly ShardRequest[]) => Promise<readonly ShardAnswer[]>,
): Promise<readonly ShardAnswer[]> {
  const load = async () => {
    const [answer] = await send([{ ...request, limit: DHT_CLOSEST_MAX }])
    return { atMs: Date.now(), value: { request, answer } }
  }

  const cached = await peerLists
    .get(shardName, PEER_LIST_CACHE_MS, load)
    .catch((error: unknown) => {
      // The query retries a failed call, which must then reach the shard.
      peerLists.delete(shardName)
      throw error
    })

  const { answer } = cached
  if (answer === undefined) {
    return send([request])
  }

  const wasLoadedForThisRequest = cached.request === request
  const listsAllPeers = answer.kind === 'closest' && answer.records.length < DHT_CLOSEST_MAX
  if (wasLoadedForThisRequest || listsAllPeers) {
    return [answer]
  }

  // The cached answer is for another search, and may lack the peers closest to our key.
  return send([request])
}

export function forgetClosestPeers(shardName: string): void {
  peerLists.delete(shardName)
}
