// The keys with which a recipient's devices authenticate their acknowledgements of our messages.
//
// Each device gets its own random key along with the messages. A key can confirm only the messages
// that were sent with it, so a device cannot confirm a message that it never got.

import type { PeerId } from '../../core/identity/peer-id.ts'
import type { DeviceProgress } from './device-progress.ts'
import type { AckKey, OutboxOptions } from './types.ts'

/** Each incoming acknowledgement is tried with every key, so the oldest beyond this are dropped. */
const ACK_KEYS_MAX = 64
const ACK_KEY_BYTES = 32

export class AckKeys {
  /** The newest comes first. */
  #keys: readonly AckKey[]
  readonly #newSecret: OutboxOptions['newSecret']

  constructor(stored: readonly AckKey[], newSecret: OutboxOptions['newSecret']) {
    this.#keys = stored
    this.#newSecret = newSecret
  }

  get all(): readonly Readonly<AckKey>[] {
    return this.#keys
  }

  /** The number of the last message that has been sent to any device. */
  get lastTransmitted(): number {
    return Math.max(0, ...this.#keys.map(({ through }) => through))
  }

  /**
   * Returns the key to send to a device, and lets it confirm the messages up to the number
   * `through`. `oldestNumber` is the oldest message that still waits for an acknowledgement.
   */
  issue(device: PeerId, { oldestNumber, through }: { oldestNumber: number; through: number }) {
    const current = this.#keys.find((key) => key.device === device && !key.isRetired)
    if (current !== undefined) {
      current.through = Math.max(current.through, through)
      return current.key
    }

    const created = { key: this.#newSecret(ACK_KEY_BYTES), device, through, isRetired: false }
    const stillUseful = this.#keys.filter((key) => !key.isRetired || key.through >= oldestNumber)
    this.#keys = [created, ...stillUseful].slice(0, ACK_KEYS_MAX)

    return created.key
  }

  /**
   * Retires all keys, so that new messages are sent with new ones. Call this when the recipient has
   * removed a device. That device may have been stolen, and may know the keys of the others.
   *
   * A retired key can confirm no message after `lastBeforeRemoval`, except those that its device
   * has already acknowledged. Returns the devices that can no longer confirm all that we have
   * mailed to them, and so need those messages again.
   */
  retireAll(
    devices: ReadonlyMap<PeerId, DeviceProgress>,
    lastBeforeRemoval: number,
  ): DeviceProgress[] {
    const needResend: DeviceProgress[] = []

    for (const key of this.#keys.filter(({ isRetired }) => !isRetired)) {
      const device = devices.get(key.device)
      const lastTrusted = Math.max(lastBeforeRemoval, device?.cursor.acknowledged ?? 0)
      key.through = Math.min(key.through, lastTrusted)
      key.isRetired = true

      if (device !== undefined && device.mailedThrough > key.through) {
        needResend.push(device)
      }
    }

    return needResend
  }
}
