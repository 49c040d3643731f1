// How mail names the devices of a peer.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'

/**
 * Identifies one device of a peer as `<peer>.<device>`, or as just `<peer>` if the peer has no
 * device id. A device id is random, and is formatted like a PeerId.
 */
export type DeviceAddress = string

/** For a peer without a device id, pass the peer's own id as `device`. */
export function deviceAddress(peer: PeerId, device: PeerId): DeviceAddress {
  return device === peer ? peer : `${peer}.${device}`
}

export function splitAddress(address: DeviceAddress): {
  readonly peer: PeerId
  readonly device: PeerId
} {
  const [peer, device = peer] = address.split('.') as [PeerId, PeerId?]
  return { peer, device }
}
