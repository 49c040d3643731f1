// Verifies incoming DHT writes and converts them to requests for the *shards*, the Durable Objects
// that each store one range of keys. This happens in the Worker, so that shards spend no time on
// signatures.

import { equalBytes } from '../../core/base/bytes.ts'
import { type DhtRefusal, type DhtRequest, isDhtRefusal, type ShardRequest } from '../types.ts'
import { verifyProviderList } from './provider-list.ts'
import { type VerifyingSuite, verifyRecord } from './record-signature.ts'

/**
 * Verifies a write from `sender`, the peer that the edge has authenticated. A peer may store name
 * records that other peers signed, and these count against its own quota. Announcements and
 * provider lists must be signed by the sender itself.
 */
export async function verifyWrite(
  suite: VerifyingSuite,
  request: Extract<DhtRequest, { kind: 'put' | 'provide' }>,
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
