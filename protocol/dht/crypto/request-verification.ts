// Turns requests to the edge into requests to shards. Records are verified here, so shards spend no time on signatures.

import { equalBytes } from '../../core/base/bytes.ts'
import { DHT_CLOSEST_MAX, DHT_PROVIDERS_ANSWERED_MAX } from '../limits.ts'
import type { DhtQuestion, DhtRefusal, ShardRequest } from '../types.ts'
import { verifyProvided } from './provider-list.ts'
import { type VerifyingSuite, verifyRecord } from './record-signature.ts'

/** Returns the shard request of a read, which needs no verification. Returns undefined for a write. */
export function readingOf(question: DhtQuestion): ShardRequest | undefined {
  switch (question.kind) {
    case 'get':
      return question
    case 'closest':
      return { ...question, limit: within(question.limit, DHT_CLOSEST_MAX) }
    case 'providers':
      return { ...question, limit: within(question.limit, DHT_PROVIDERS_ANSWERED_MAX) }
    default:
      return undefined
  }
}

/**
 * `asker`: the peer whose pass was shown. It may store names of other peers, which count against its own quota.
 * It can announce, and provide keys, only in its own name.
 */
export async function verifyQuestion(
  suite: VerifyingSuite,
  question: DhtQuestion,
  asker: Uint8Array,
  nowMs: number,
): Promise<ShardRequest | DhtRefusal> {
  switch (question.kind) {
    case 'get':
    case 'closest':
    case 'providers':
      return readingOf(question) ?? 'malformed'
    case 'put': {
      const record = await verifyRecord(suite, question.record, question.key, nowMs)
      if (typeof record === 'string') return record
      if (record.kind === 'announcement' && !equalBytes(record.peer, asker)) return 'wrong-key'
      return { kind: 'put', record, owner: asker }
    }
    case 'provide': {
      const verified = await verifyProvided(suite, question.announcement, nowMs)
      if (typeof verified === 'string') return verified
      if (!equalBytes(verified.head.peer, asker)) return 'wrong-key'
      return { kind: 'provide', head: verified.head, keys: verified.keys }
    }
  }
}

function within(limit: number, most: number): number {
  return Math.max(1, Math.min(limit, most))
}
