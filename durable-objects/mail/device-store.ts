// Stores the device list of an identity, as one value.

import { type ListedDevice, slotFor } from '../../protocol/mail/mailbox/device-list.ts'

const KEY = 'devices'
/** A device that reconnects within this time writes no row. */
export const SEEN_PRECISION_MS = 3_600_000

export function storedDevices({ kv }: DurableObjectStorage): readonly ListedDevice[] {
  return kv.get<ListedDevice[]>(KEY) ?? []
}

/** Adds the device, or notes that it was seen. `hasEvicted`: the slot belonged to another device. */
export function storeDevice(storage: DurableObjectStorage, id: string, nowMs: number) {
  const devices = [...storedDevices(storage)]
  const slot = slotFor(devices, id)
  const before = devices[slot]
  devices[slot] = { id, seenAtMs: nowMs }
  storage.kv.put(KEY, devices)
  return { slot, hasEvicted: before !== undefined && before.id !== id }
}
