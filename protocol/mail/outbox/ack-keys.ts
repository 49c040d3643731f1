// Manages the keys with which a recipient's devices authenticate their acknowledgements of a
// *stream* (our numbered messages to that recipient at one priority). Each device gets its own key
// along with the messages. A key can only confirm the messages that were sent with it, and its
// `through` is the number of the last of those.

import type { PeerId } from '../../core/identity/peer-id.ts'
import type { DeviceProgress } from './device.ts'
import type { AckKey, OutboxOptions, StreamRecord } from './types.ts'

/** Each incoming acknowledgement is tried with every key, so the oldest beyond this are dropped. */
const ACK_KEYS_MAX = 64
const ACK_KEY_BYTES = 32

type KeyedStream = Pick<StreamRecord, 'keys' | 'listedThrough'>

/** Returns the number of the last message that any device could acknowledge. */
export function lastTransmitted({ keys }: KeyedStream): number {
  return Math.max(0, ...keys.map(({ through }) => through))
}

/**
 * Returns a device's current key. Adding one also drops the retired keys that cannot confirm
 * `oldestNumber`, the oldest message in the stream, or any later one.
 */
export function findOrAddAckKey(
  stream: KeyedStream,
  device: PeerId,
  oldestNumber: number,
  options: Pick<OutboxOptions, 'newSecret'>,
): AckKey {
  const current = stream.keys.find((key) => key.device === device && !key.isRetired)
  if (current !== undefined) {
    return current
  }

  const created = { key: options.newSecret(ACK_KEY_BYTES), device, through: 0, isRetired: false }
  const stillUseful = stream.keys.filter((key) => !key.isRetired || key.through >= oldestNumber)
  stream.keys = [created, ...stillUseful].slice(0, ACK_KEYS_MAX)

  return created
}

/**
 * Retires all keys, so that new messages are sent with new ones. This is called when a device has
 * left the recipient's device list, because a stolen device may have learned the keys of the others
 * by posing as them.
 *
 * A retired key can still confirm the messages that its device has acknowledged, and those that
 * were added before we last checked the device list (up to `listedThrough`). It cannot confirm
 * newer ones, which may never have been sent.
 */
export function retireAckKeys(
  stream: KeyedStream,
  devices: ReadonlyMap<PeerId, DeviceProgress>,
): void {
  for (const key of stream.keys.filter(({ isRetired }) => !isRetired)) {
    const device = devices.get(key.device)
    const acknowledged = device?.cursor.acknowledged ?? 0
    const confirmableThrough = Math.max(stream.listedThrough, acknowledged)
    key.through = Math.min(key.through, confirmableThrough)
    key.isRetired = true

    // A newer message may be in the device's mailbox already, or on its way there. The retired key
    // cannot confirm it, so we send it again with a new key.
    const storedThrough = device?.cursor.stored ?? 0
    const inFlightThrough = device?.put?.through ?? 0
    if (Math.max(storedThrough, inFlightThrough) > key.through) {
      device?.rewind()
    }
  }
}
