// The devices of an identity. The index of a device in the list is its slot, and each slot is a mailbox object. Slot 0 is the
// mailbox that requests without a device address. It also stores the list.

import { MAIL_DEVICE_IDLE_MS, MAIL_DEVICES_MAX } from '../limits.ts'

export interface ListedDevice {
  readonly id: string
  readonly seenAtMs: number
}

/** Returns the slot of the device. A new device gets a free slot, or that of the least recently seen device. */
export function slotFor(devices: readonly ListedDevice[], id: string): number {
  const known = devices.findIndex((device) => device.id === id)
  if (known >= 0) return known
  if (devices.length < MAIL_DEVICES_MAX) return devices.length
  const times = devices.map(({ seenAtMs }) => seenAtMs)
  return times.indexOf(Math.min(...times))
}

/** Returns the devices that get mail. The last seen device is always one of them. */
export function activeDevices(devices: readonly ListedDevice[]): string[] {
  const latestMs = Math.max(...devices.map(({ seenAtMs }) => seenAtMs))
  return devices.filter(({ seenAtMs }) => latestMs - seenAtMs <= MAIL_DEVICE_IDLE_MS).map(({ id }) => id)
}
