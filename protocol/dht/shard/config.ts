// Limits of the DHT's shards.

import { MIB } from '../../core/base/units.ts'

export const SHARD_LIMITS = {
  // A shard splits at any of these thresholds. Each is about a quarter of what one Durable Object
  // can handle under poor conditions. The request rate is averaged over a minute.
  DHT_SPLIT_RECORDS: 500_000,
  DHT_SPLIT_BYTES: 2_000_000_000,
  DHT_SPLIT_PER_SECOND: 300,

  // The rate that a Durable Object can sustain when some of the requests are writes. After a burst
  // of two seconds, further requests get `busy`.
  DHT_REQUESTS_PER_SECOND: 1_000,

  // In each shard, a peer can store sixteen full provider lists or 256 values of 64 KiB.
  DHT_PEER_RECORDS: 16_384,
  DHT_PEER_BYTES: 16 * MIB,

  // Announcements, and separately IPNS records, from one IP address. With sixteen shards, this
  // allows for several hundred peers behind one address, as in a school.
  DHT_ADDRESS_RECORDS: 64,
}

export type ShardConfig = Readonly<typeof SHARD_LIMITS>
