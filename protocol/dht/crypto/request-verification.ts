// Verifies incoming DHT requests and converts them to shard requests. This happens in the Worker, so that shards spend no time
// on signatures.

import { equalBytes } from '../../core/base/bytes.ts'
import { DHT_CLOSEST_MAX, DHT_PROVIDERS_ANSWERED_MAX } from '../limits.ts'
import type { DhtRefusal, DhtRequest, ShardRequest } from '../types.ts'
import { verifyProvided } from './provider-list.ts'
import { type VerifyingSuite, verifyRecord } from './record-signature.ts'

/** Converts a read, which needs no verification, to a shard request. Returns undefined for a write. */
export function asRead(query: DhtRequest): ShardRequest | undefined {
  switch (query.kind) {
    case 'get':
      return query
    case 'closest':
      return { ...query, limit: within(query.limit, DHT_CLOSEST_MAX) }
    case 'providers':
      return { ...query, limit: within(query.limit, DHT_PROVIDERS_ANSWERED_MAX) }
    default:
      return undefined
  }
}

/**
 * Verifies a request from `sender`, the peer that the pass was issued to. A peer may store other peers' names, which then count
 * against its own quota, but it can only announce or provide keys for itself.
 */
export async function verifyRequest(
  suite: VerifyingSuite,
  query: DhtRequest,
  sender: Uint8Array,
  nowMs: number,
): Promise<ShardRequest | DhtRefusal> {
  switch (query.kind) {
    case 'get':
    case 'closest':
    case 'providers':
      return asRead(query) ?? 'malformed'
    case 'put': {
      const record = await verifyRecord(suite, query.record, query.key, nowMs)
      if (typeof record === 'string') return record
      if (record.kind === 'announcement' && !equalBytes(record.peer, sender)) return 'wrong-key'
      return { kind: 'put', record, owner: sender }
    }
    case 'provide': {
      const verified = await verifyProvided(suite, query.announcement, nowMs)
      if (typeof verified === 'string') return verified
      if (!equalBytes(verified.head.peer, sender)) return 'wrong-key'
      return { kind: 'provide', head: verified.head, keys: verified.keys }
    }
  }
}

function within(limit: number, max: number): number {
  return Math.max(1, Math.min(limit, max))
}
