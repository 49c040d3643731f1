// Limits of direct connections: how many there may be, the size of their messages, and their
// timeouts.

import { KIB } from '../../base/units.ts'

/**
 * Maximum size of a datagram. Datagrams are not fragmented, so a larger one fails with `too-large`.
 */
export const DATAGRAM_BYTES_MAX = 16 * KIB

/** A datagram is dropped if its channel has this much waiting to be sent. */
export const DATAGRAM_BACKLOG_BYTES_MAX = 256 * KIB

/** A spare connection that no peer has needed is closed after this time. */
export const SPARE_CONNECTION_MS = 15_000

/**
 * In rooms up to this size, all members connect to each other. In larger ones, peers connect when
 * they first exchange messages.
 */
export const SMALL_ROOM_PEERS_MAX = 10
/**
 * Maximum number of direct connections to the application's peers. A further peer takes the place
 * of an idle one (eviction.ts), or is reached through the relay.
 */
export const CONNECTIONS_MAX = 20
/** Maximum number of extra connections for large transfers, which is enough for four peers. */
export const EXTRA_CONNECTIONS_MAX = 12
/**
 * A client with more direct connections than this declines new connections that only a feature
 * needs. The connection pool has a lower limit by default, which leaves capacity for incoming
 * connections.
 */
export const FEATURE_LINKS_MAX = 28
