// Limits of the DHT's shards: when they split, how many requests they answer, and how much one peer may store in them.

import { MIB } from '../../core/base/units.ts'

/** Length of the prefixes of root shards. Sixteen of them spread the load of a small network. They cost nothing until they are written. */
export const SHARD_ROOT_BITS = 4
/**
 * The longest prefix of a shard. It allows 65,536 shards, more than any network needs here. A shard of this length answers `busy` where
 * another one would split.
 */
export const SHARD_BITS_MAX = 16
/**
 * A shard splits above this number of rows, of bytes, or of requests per second: a quarter of the load that one object bears on a bad day.
 */
export const SHARD_SPLIT_RECORDS = 500_000
export const SHARD_SPLIT_BYTES = 2_000_000_000
export const SHARD_SPLIT_PER_SECOND = 300
/** Requests are averaged over this time before they cause a split. A split is permanent, but a burst is over in seconds. */
export const SHARD_RATE_MS = 60_000
/**
 * Requests that one shard answers per second, and in a burst. An object that also writes can do this many. Above:
 * `busy`.
 */
export const SHARD_REQUESTS_PER_SECOND = 1_000
export const SHARD_REQUESTS_BURST = 2_000
/**
 * Requests in one call. Their answers have at most 16 MiB, half the limit of a call. Above: RangeError, because only our own code calls
 * shards.
 */
export const SHARD_CALL_REQUESTS_MAX = 256
/** Requests that wait for an answer of the parent, a few KiB each. Above: `busy`. */
export const SHARD_HELD_MAX = 1_024
/** How often one call asks the parent. It asks again only if a record expired meanwhile, which can happen once. Above: `busy`. */
export const SHARD_ROUNDS_MAX = 3
/** `retryAfterMs` of requests that fail because of the parent, and of writes to a full shard that cannot split. */
export const SHARD_RETRY_MS = 250
export const SHARD_FULL_RETRY_MS = 60_000
/**
 * A shard reports a split to its parent again after this time, which doubles up to the maximum. Until then, callers need one more request.
 */
export const SHARD_TELL_BASE_MS = 2_000
export const SHARD_TELL_MAX_MS = 300_000
/**
 * Quota of one peer in one shard: sixteen full lists of provided keys, or 256 values of 64 KiB. Above:
 * `over-quota`.
 */
export const SHARD_PEER_RECORDS = 16_384
export const SHARD_PEER_BYTES = 16 * MIB
/**
 * Announcements from one address in one shard, and as many IPNS records. With sixteen shards, a school
 * behind one address has room for several hundred peers. Above: `over-quota`.
 */
export const SHARD_ADDRESS_RECORDS = 64
/** A local edge sees no addresses. All its IPNS records together may use the quota of this many peers. Above: `over-quota`. */
export const SHARD_NOBODY_SHARES = 16
/** Overhead of a row that counts against the quota: keys, times, and its place in the index. */
export const SHARD_ROW_BYTES = 160
/** Providers of one key: more than any client tries. Above this, a new one replaces another. */
export const SHARD_PROVIDERS_MAX = 64
/** Announcements in one answer to `closest`: the size of a Kademlia bucket. */
export const SHARD_CLOSEST_MAX = 20
/** Rows in one page of a sweep. A page takes some milliseconds, in which no request is answered. */
export const SHARD_SWEEP_ROWS = 1_000
/** Pages of a sweep in one alarm. Requests are answered between two pages. Another alarm continues the sweep, and costs one row. */
export const SHARD_SWEEP_PAGES = 100
/**
 * Time between two sweeps. Expired records are never served, so a sweep can wait. It reads rows, and a read costs a thousandth of a write.
 */
export const SHARD_SWEEP_REST_MS = 900_000
