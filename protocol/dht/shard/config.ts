// Settings of the DHT's shards, with their defaults.

import { KIB, MIB } from '../../core/base/units.ts'
import { integer, type RawValuesOf, type ValuesOf } from '../../core/edge/settings/setting-types.ts'

export const SHARD_SETTINGS = {
  // Each split threshold is about a quarter of what one Durable Object can handle under poor
  // conditions.
  DHT_SPLIT_RECORDS: integer('Number of rows at which a DHT shard splits', {
    default: 500_000,
    min: 16,
    max: 10_000_000,
  }),
  // A Durable Object can store at most 10 GB.
  DHT_SPLIT_BYTES: integer('Size in bytes at which a DHT shard splits', {
    default: 2_000_000_000,
    min: 64 * KIB,
    max: 8_000_000_000,
  }),
  DHT_SPLIT_PER_SECOND: integer(
    'Requests per second, averaged over a minute, at which a DHT shard splits',
    {
      default: 300,
      min: 1,
      max: 1_000_000,
    },
  ),
  // The default is the request rate that a Durable Object can sustain when some of the requests are
  // writes.
  DHT_REQUESTS_PER_SECOND: integer(
    'Rate limit of a DHT shard, with a two-second burst. Excess requests get `busy`',
    { default: 1_000, min: 1, max: 1_000_000 },
  ),
  // With the default quotas, a peer can store sixteen full provider lists or 256 values of 64 KiB
  // in each shard.
  DHT_PEER_RECORDS: integer(
    'Maximum number of records that a peer may store in one shard. Further writes get `over-quota`',
    { default: 16_384, min: 1, max: 10_000_000 },
  ),
  DHT_PEER_BYTES: integer(
    'Maximum number of bytes that a peer may store in one shard. Further writes get `over-quota`',
    {
      default: 16 * MIB,
      min: 8 * KIB,
      max: 2 ** 32,
    },
  ),
  // With sixteen shards, the default allows for several hundred peers behind one IP address, as in
  // a school.
  DHT_ADDRESS_RECORDS: integer(
    'Maximum number of announcements, and separately IPNS records, from one IP address in one shard',
    { default: 64, min: 1, max: 10_000_000 },
  ),
}

export type ShardSettings = RawValuesOf<typeof SHARD_SETTINGS>

export type ShardConfig = ValuesOf<typeof SHARD_SETTINGS>
