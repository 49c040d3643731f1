// Limits of direct connections: their number, their messages, and the timeouts for making and repairing them.

import { KIB, MIB } from '../../base/units.ts'

/** Bytes of a datagram, which is not split. Above: `too-large`. */
export const DATAGRAM_BYTES_MAX = 16 * KIB

/** The client stops sending when this many bytes wait in a data channel, and goes on below the second value. */
export const CHANNEL_HIGH_BYTES = MIB
export const CHANNEL_LOW_BYTES = 256 * KIB

/**
 * A direct connection begins when the relay has brought the first messages, or after this time. Its code would compete with them for the
 * network and the processor.
 */
export const DIRECT_WAITS_MS = 2_000

/** In rooms up to this size, all members connect to each other. In larger ones, peers connect when they first exchange messages. */
export const SMALL_ROOM_PEERS_MAX = 10
/** Direct connections to peers of the application. Above: further peers are reached by the relay. */
export const CONNECTIONS_MAX = 20
/**
 * A client with more direct connections declines those that only a feature wants. Features close some of theirs before that, for newcomers.
 */
export const FEATURE_LINKS_MAX = 28
