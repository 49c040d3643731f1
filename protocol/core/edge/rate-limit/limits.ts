// Request limits that the Worker and Durable Objects share.

import { KIB } from '../../base/units.ts'
import { integer } from '../settings/setting-types.ts'

/**
 * How many requests one isolate accepts from a peer and for a network. The operator chooses the
 * corresponding limit for an IP address, with the setting `RATE_ADDRESS_PER_SECOND`.
 */
export const REQUEST_LIMITS = {
  RATE_PEER_PER_SECOND: 50,
  RATE_NETWORK_PER_SECOND: 2_000,
}

/**
 * An office of 200 needs twice as many sockets after its Wi-Fi has failed, because the edge has not
 * yet noticed that the old ones are dead. One address still cannot fill a room or a document.
 */
const SOCKETS_PER_ADDRESS_DEFAULT = 500

/** Declares the deployment's setting `SOCKETS_PER_ADDRESS_MAX`. */
export const SOCKETS_PER_ADDRESS_SETTING = integer(
  'Open sockets per IP address in one room, document or mailbox. Further ones get `edge-busy`. 0 disables the limit',
  { default: SOCKETS_PER_ADDRESS_DEFAULT, min: 0, max: 1_000_000 },
)

export interface SocketLimitSettings {
  readonly SOCKETS_PER_ADDRESS_MAX?: string | number
}

/**
 * Returns the limit on sockets per address, or 0 if there is none. Throws a RangeError if the
 * setting is invalid.
 */
export function getSocketsPerAddressMax(settings: SocketLimitSettings): number {
  const name = 'SOCKETS_PER_ADDRESS_MAX'
  return SOCKETS_PER_ADDRESS_SETTING.read(name, settings[name])
}

/**
 * How many addresses, peers or networks one rate limit keeps track of in an isolate. Each has a
 * token bucket, which takes about 100 bytes.
 */
export const RATE_BUCKETS_MAX = 16_384

/**
 * The default limit on request bodies, large enough for a mailbox message. Larger bodies are
 * refused without being read.
 */
export const REQUEST_BYTES_MAX = 257 * KIB
