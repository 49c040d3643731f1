// Limits of requests at the Worker that deployments cannot change.

import { KIB } from '../../base/units.ts'
import { integer } from '../settings/setting-types.ts'

/** Open sockets from one address in one room or mailbox. Also the number of new ones at once, and in a minute. Above: `edge-busy`. */
export const ADDRESS_CONNECTIONS_MAX = 100

export const SOCKETS_PER_ADDRESS_MAX = integer(
  'open sockets from one address in one room or mailbox, and new ones in a minute. Above: `edge-busy`. 0: no limit',
  { default: ADDRESS_CONNECTIONS_MAX, min: 0, max: 1_000_000 },
)

export interface ProtectionSettings {
  readonly SOCKETS_PER_ADDRESS_MAX?: string | number
}

/** Returns 0 if there is no limit. Throws RangeError naming the setting if it is invalid. */
export function connectionsMax(settings: ProtectionSettings): number {
  return SOCKETS_PER_ADDRESS_MAX.read('SOCKETS_PER_ADDRESS_MAX', settings.SOCKETS_PER_ADDRESS_MAX)
}

/** Returns the extra bits for a bucket that is `used` from 0 to 1: none up to a quarter, then one for each eighth. */
export function extraWorkBits(used: number): number {
  return Math.min(EXTRA_WORK_BITS_MAX, Math.max(0, Math.ceil((used - 0.25) * 8 - 1e-9)))
}

/**
 * Buckets that an isolate keeps for addresses, for peers and for networks: 3 × 16,384 × 100 bytes. Above: full buckets are deleted, then
 * the least recently used.
 */
export const RATE_BUCKETS_MAX = 16_384

/** Refused requests of one peer before it is reported as `flooding`: at once, and per second. */
export const REQUEST_REFUSALS_BURST = 500

/** Extra bits of proof of work for an address that sends many requests: at most 16 times the work. */
export const EXTRA_WORK_BITS_MAX = 4

/** The largest body that a route accepts: a message to a mailbox. Above: `too-large`, and the body is not read. */
export const REQUEST_BYTES_MAX = 257 * KIB
