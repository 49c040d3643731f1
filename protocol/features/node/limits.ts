// Limits that several parts of a Node peer share.

import { KIB, MIB } from '../../core/base/units.ts'

/**
 * A connection is closed if more than this many bytes are waiting to be sent. A link's flow control
 * keeps at most half this amount in flight, so normal traffic never reaches the limit.
 */
export const UNSENT_BYTES_MAX = 16 * MIB
/** A datagram is dropped if this many bytes are already queued ahead of it. */
export const DATAGRAM_QUEUE_BYTES_MAX = 256 * KIB
/**
 * Maximum number of sockets that may be open without having sent their first frame. Beyond the
 * limit, we close the oldest such socket from the address that has the most.
 */
export const SILENT_SOCKETS_MAX = 128

/**
 * Maximum number of addresses that a peer can make us dial in one attempt. The rest are ignored.
 */
export const ADDRESSES_MAX = 8

/**
 * Requested lifetime of a port mapping. The mapping is renewed halfway through the lifetime that
 * the router grants.
 */
export const LEASE_SECONDS = 3_600

/** How often peer sources are queried. */
export const SOURCE_PERIOD_MS = 30_000
/** Maximum number of addresses taken from one source. The rest are ignored. */
export const SOURCE_ADDRESSES_MAX = 64
/**
 * Initial backoff before redialling an address at which no peer was found. It doubles up to
 * SOURCE_PERIOD_MS.
 */
export const REDIAL_MS = 1_000
/** A peer must prove its identity and its knowledge of the group's name within this time. */
export const VERIFY_MS = 10_000
