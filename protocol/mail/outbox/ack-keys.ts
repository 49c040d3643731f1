// The keys with which a recipient's devices authenticate their acknowledgements of our messages.
//
// Each device gets its own random key along with the messages. A key can confirm only the messages
// that were sent with it, so a device cannot confirm a message that it never got. Messages are
// numbered, and a name that ends in `Through` is the number of the last one that it covers.

import type { PeerId } from '../../core/identity/peer-id.ts'
import { ACK_KEY_BYTES } from '../limits.ts'

/** Each incoming acknowledgement is tried with every key, so the oldest beyond this are dropped. */
const ACK_KEYS_MAX = 64

export interface AckKey {
  /** Random bytes, in base64url. */
  readonly secret: string
  readonly device: PeerId
  confirmsThrough: number
  /** A retired key is sent with no new messages. */
  isRetired: boolean
}

interface KeyRequest {
  /** The last of the messages that are about to be sent. */
  readonly sendingThrough: number
  /** The oldest message that is still in the outbox. */
  readonly oldestNumber: number
}

export class AckKeys {
  /** The newest comes first. */
  #keys: readonly AckKey[]
  readonly #newSecret: (bytes: number) => string

  constructor(stored: readonly AckKey[], newSecret: (bytes: number) => string) {
    this.#keys = stored
    this.#newSecret = newSecret
  }

  get all(): readonly Readonly<AckKey>[] {
    return this.#keys
  }

  /** The last message for which we would accept an acknowledgement from any device. */
  get confirmableThrough(): number {
    return Math.max(0, ...this.#keys.map(({ confirmsThrough }) => confirmsThrough))
  }

  /** Returns the secret to send to a device, and lets it confirm the messages that go with it. */
  issue(device: PeerId, { sendingThrough, oldestNumber }: KeyRequest): string {
    const current = this.#keys.find((key) => key.device === device && !key.isRetired)
    if (current !== undefined) {
      current.confirmsThrough = Math.max(current.confirmsThrough, sendingThrough)
      return current.secret
    }

    const secret = this.#newSecret(ACK_KEY_BYTES)
    const created = { secret, device, confirmsThrough: sendingThrough, isRetired: false }
    const stillUseful = this.#keys.filter(
      (key) => !key.isRetired || key.confirmsThrough >= oldestNumber,
    )
    this.#keys = [created, ...stillUseful].slice(0, ACK_KEYS_MAX)

    return secret
  }

  /**
   * Retires all keys, so that new messages are sent with new ones. `trustedThrough` says how far
   * each device's old key may still confirm. Returns the keys that were in use until now.
   */
  retireAll(trustedThrough: (device: PeerId) => number): readonly Readonly<AckKey>[] {
    const inUse = this.#keys.filter(({ isRetired }) => !isRetired)

    for (const key of inUse) {
      key.confirmsThrough = Math.min(key.confirmsThrough, trustedThrough(key.device))
      key.isRetired = true
    }

    return inUse
  }
}
