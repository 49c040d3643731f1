// Estimates the storage cost of DHT writes for the edge's budget
// (protocol/core/edge/budget/machine.ts), including the cost of deleting the records when they
// expire. A *shard* is the Durable Object that stores one range of keys.

import type { Cost } from '../core/edge/budget/machine.ts'
import { rootPrefix } from './key-space.ts'
import { DHT_TTL_SECONDS_MAX } from './limits.ts'
import type { ShardRequest } from './types.ts'

/** A record is written once and deleted once. */
const ROWS_PER_RECORD = 2
/**
 * Extra rows written in each shard that a request touches. The shard updates the owner's usage,
 * sets an alarm and reports metrics, both when it stores a record and when it deletes it. The
 * number was measured with isolated writes, which is the worst case.
 */
const ROWS_PER_SHARD = 8
/** Space taken by a row's keys and timestamps. */
const ROW_BYTES = 160
/**
 * On disk, a table without row ids takes 1.7 times the size of its rows
 * (durable-objects/dht/schema.ts).
 */
const DISK_FACTOR = 1.7
/** Maximum lifetime of any record, in days. */
const RETENTION_DAYS = DHT_TTL_SECONDS_MAX.value / 86_400

/**
 * Returns the cost of the requests when each record is stored in `copies` regions. Reads are not
 * charged to the budget.
 */
export function costOfRequests(requests: readonly ShardRequest[], copies: number): Cost {
  let rows = 0
  let bytes = 0

  for (const request of requests) {
    if (request.kind === 'put') {
      rows += ROWS_PER_RECORD + ROWS_PER_SHARD
      bytes += ROW_BYTES + request.record.bytes.length
    } else if (request.kind === 'provide') {
      for (const { path } of request.keys) {
        rows += ROWS_PER_RECORD
        bytes += ROW_BYTES + path.length
      }

      // A provider list has a signed header, its *head*, of which each shard stores its own copy.
      const shardCount = new Set(request.keys.map(({ key }) => rootPrefix(key))).size
      rows += shardCount * (ROWS_PER_RECORD + ROWS_PER_SHARD)
      bytes += shardCount * (ROW_BYTES + request.head.bytes.length)
    }
  }

  return {
    rows: rows * copies,
    bytes: Math.ceil(bytes * DISK_FACTOR) * copies,
    retentionDays: RETENTION_DAYS,
  }
}
