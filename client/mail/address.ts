// Names one device of a peer. Sessions, access keys and mailboxes belong to an address.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'

/** `<peer>.<device>`, or `<peer>` for an owner that names no device. A device id is random, and written like a PeerId. */
export type DeviceAddress = string

export function deviceAddress(peer: PeerId, device: PeerId): DeviceAddress {
  return device === peer ? peer : `${peer}.${device}`
}

export function splitAddress(address: DeviceAddress): { readonly peer: PeerId; readonly device: PeerId } {
  const [peer, device = peer] = address.split('.') as [PeerId, PeerId?]
  return { peer, device }
}
