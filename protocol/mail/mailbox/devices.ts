// The devices of an identity. A device's index in the list is its slot, and each slot has its own mailbox
// object. The mailbox in slot 0 stores the list, and handles requests that do not name a device.

import { isNetworkName } from '../../core/base/names.ts'
import { isPeerId, type PeerId, parsePeerId, peerIdText } from '../../core/identity/peer-id.ts'
import { MAIL_DEVICE_IDLE_MS, MAIL_DEVICES_MAX } from '../limits.ts'

// The name of a mailbox object consists of the network and the owner's id, so the object can read both from its own name. For every
// device but the first, the slot number is appended.

export interface MailboxAddress {
  readonly network: string
  /** The id of the mailbox, 32 bytes. */
  readonly id: Uint8Array
}

/** Network names cannot contain a slash, so the name can be split unambiguously. */
export function mailboxObjectName(network: string, id: Uint8Array | PeerId, slot = 0): string {
  return `${network}/${typeof id === 'string' ? id : peerIdText(id)}${slot === 0 ? '' : `#${slot}`}`
}

/** Returns undefined if the name is not a mailbox's name, as is the case for the health check's object. */
export function parseMailboxName(name: string | null | undefined): MailboxAddress | undefined {
  const [network = '', id = '', ...more] = (name ?? '').replace(/#\d+$/, '').split('/')
  if (!isNetworkName(network) || !isPeerId(id) || more.length > 0) return undefined
  return { network, id: parsePeerId(id) }
}

export interface ListedDevice {
  readonly id: string
  readonly seenAtMs: number
}

/**
 * Returns a device's slot. A new device gets a free slot. If none is free, it takes over the slot of the least recently seen device.
 */
export function slotFor(devices: readonly ListedDevice[], id: string): number {
  const known = devices.findIndex((device) => device.id === id)
  if (known >= 0) return known
  if (devices.length < MAIL_DEVICES_MAX) return devices.length
  const times = devices.map(({ seenAtMs }) => seenAtMs)
  return times.indexOf(Math.min(...times))
}

/** Returns the devices that should receive mail. The most recently seen device is always included. */
export function activeDevices(devices: readonly ListedDevice[]): string[] {
  const latestMs = Math.max(...devices.map(({ seenAtMs }) => seenAtMs))
  return devices.filter(({ seenAtMs }) => latestMs - seenAtMs <= MAIL_DEVICE_IDLE_MS).map(({ id }) => id)
}

/**
 * Identifies one device of a peer as `<peer>.<device>`, or as just `<peer>` if the peer has no device id. A device id is random, and is
 * formatted like a PeerId.
 */
export type DeviceAddress = string

export function deviceAddress(peer: PeerId, device: PeerId): DeviceAddress {
  return device === peer ? peer : `${peer}.${device}`
}

export function splitAddress(address: DeviceAddress): { readonly peer: PeerId; readonly device: PeerId } {
  const [peer, device = peer] = address.split('.') as [PeerId, PeerId?]
  return { peer, device }
}
