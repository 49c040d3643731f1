// Mutates valid frames at random, to simulate hostile room members and mailbox clients.

import type { Random } from '../../sim/random.ts'

export interface Spoiling {
  /** Frame types that may be substituted for the original type. */
  readonly types: readonly number[]
  /**
   * Limits mutations to this many leading bytes. Some frames end in ciphertext that the receiver
   * never reads.
   */
  readonly changesWithin?: number
}

export function mutatedFrame(random: Random, good: Uint8Array, spoiling: Spoiling): Uint8Array {
  const bytes = Uint8Array.from(good)
  switch (random.below(5)) {
    case 0:
      return bytes.subarray(0, random.below(bytes.length + 1))

    case 1:
      return Uint8Array.from([...bytes.subarray(0, 300), ...random.bytes(random.below(20))])

    case 2:
      bytes[0] = random.pick([random.below(256), random.pick(spoiling.types)])
      return bytes

    default: {
      const within = Math.min(bytes.length, spoiling.changesWithin ?? bytes.length)
      for (let flips = 1 + random.below(3); flips > 0 && bytes.length > 0; flips--) {
        bytes[random.below(within)] = random.below(256)
      }

      return bytes
    }
  }
}
