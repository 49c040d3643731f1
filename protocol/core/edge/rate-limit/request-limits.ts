// Limits of requests at the Worker that deployments cannot change.

import { KIB } from '../../base/units.ts'

/**
 * The part of a burst that each priority can use. So a flood of reads leaves half of an address's burst to peers behind it that join rooms
 * or fetch mail.
 */
export const RATE_SHARES = { critical: 1, high: 0.9, normal: 0.75, low: 0.5 } as const

/**
 * Buckets that an isolate keeps for addresses, for peers and for networks: 3 × 16,384 × 100 bytes. Above: full buckets are deleted, then
 * the least recently used.
 */
export const RATE_BUCKETS_MAX = 16_384

/** Refused requests of one peer before it is reported as `flooding`: at once, and per second. */
export const REQUEST_REFUSALS_BURST = 500
export const REQUEST_REFUSALS_PER_SECOND = 5

/** Requests from one address while the isolate is overloaded: five pages open at once, then one every four seconds. */
export const PRESSED_ADDRESS_BURST = 20
export const PRESSED_ADDRESS_PER_SECOND = 1
/** The same for a peer with a valid pass. It only needs to reconnect, and to write a little. */
export const PRESSED_PEER_BURST = 10
export const PRESSED_PEER_PER_SECOND = 1
/** The overload ends this long after the last second with too many requests. */
export const PRESSED_FOR_MS = 5_000

/** Extra bits of proof of work for an address that sends many requests: at most 16 times the work. */
export const PRESSURE_BITS_MAX = 4

/** The largest body that a route accepts: a message to a mailbox. Above: `too-large`, and the body is not read. */
export const REQUEST_BYTES_MAX = 257 * KIB

/** An address that used up its new sockets has all of them again after this time. */
export const CONNECTIONS_REFILL_SECONDS = 60
