// Settings of the DHT's shards, with their defaults.

import type { Rate } from '../../core/base/token-bucket.ts'
import { KIB } from '../../core/base/units.ts'
import { type Given, integer, readSettings } from '../../core/edge/settings/setting-types.ts'
import * as limits from './limits.ts'

export interface ShardConfig {
  readonly splitRecords: number
  readonly splitBytes: number
  readonly splitPerSecond: number
  readonly requests: Rate
  readonly peerRecords: number
  readonly peerBytes: number
  readonly addressRecords: number
}

export const SHARD_SETTINGS = {
  DHT_SPLIT_RECORDS: integer('rows in one shard of the DHT. Above: it splits', {
    default: limits.SHARD_SPLIT_RECORDS,
    min: 16,
    max: 10_000_000,
  }),
  // A Durable Object stores ten billion bytes.
  DHT_SPLIT_BYTES: integer('bytes in one shard. Above: it splits', {
    default: limits.SHARD_SPLIT_BYTES,
    min: 64 * KIB,
    max: 8_000_000_000,
  }),
  DHT_SPLIT_PER_SECOND: integer('requests per second to one shard, over a minute. Above: it splits', {
    default: limits.SHARD_SPLIT_PER_SECOND,
    min: 1,
    max: 1_000_000,
  }),
  DHT_REQUESTS_PER_SECOND: integer(
    'requests per second that a shard answers, with a burst of two seconds. Above: `busy`',
    {
      default: limits.SHARD_REQUESTS_PER_SECOND,
      min: 1,
      max: 1_000_000,
    },
  ),
  DHT_PEER_RECORDS: integer('records of one peer in one shard. Above: `over-quota`', {
    default: limits.SHARD_PEER_RECORDS,
    min: 1,
    max: 10_000_000,
  }),
  DHT_PEER_BYTES: integer('bytes of one peer in one shard. Above: `over-quota`', {
    default: limits.SHARD_PEER_BYTES,
    min: 8 * KIB,
    max: 2 ** 32,
  }),
  DHT_ADDRESS_RECORDS: integer(
    'announcements from one address in one shard, and as many IPNS records. Above: `over-quota`',
    { default: limits.SHARD_ADDRESS_RECORDS, min: 1, max: 10_000_000 },
  ),
}

export type ShardSettings = Given<typeof SHARD_SETTINGS>

/** Throws RangeError naming the setting that is invalid. */
export function shardConfig(given: ShardSettings): ShardConfig {
  const settings = readSettings(SHARD_SETTINGS, given)
  const { DHT_REQUESTS_PER_SECOND: perSecond } = settings
  const burst = perSecond * (limits.SHARD_REQUESTS_BURST / limits.SHARD_REQUESTS_PER_SECOND)
  return {
    splitRecords: settings.DHT_SPLIT_RECORDS,
    splitBytes: settings.DHT_SPLIT_BYTES,
    splitPerSecond: settings.DHT_SPLIT_PER_SECOND,
    requests: { perSecond, burst },
    peerRecords: settings.DHT_PEER_RECORDS,
    peerBytes: settings.DHT_PEER_BYTES,
    addressRecords: settings.DHT_ADDRESS_RECORDS,
  }
}

export const DEFAULT_SHARD_CONFIG: ShardConfig = shardConfig({})
