// Mutates valid frames at random, to simulate hostile room members and mailbox clients.

import type { Random } from '../../sim/random.ts'

export interface MutationOptions {
  /** Frame types that may be substituted for the original type. */
  readonly types: readonly number[]
  /**
   * Limits mutations to this many leading bytes. Some frames end in ciphertext that the receiver
   * never reads.
   */
  readonly changesWithin?: number
}

export function mutatedFrame(
  random: Random,
  valid: Uint8Array,
  options: MutationOptions,
): Uint8Array {
  const bytes = Uint8Array.from(valid)
  switch (random.below(5)) {
    case 0: // Cut the frame short.
      return bytes.subarray(0, random.below(bytes.length + 1))

    case 1: // Append random bytes.
      return Uint8Array.from([...bytes.subarray(0, 300), ...random.bytes(random.below(20))])

    case 2: // Change the frame's type.
      bytes[0] = random.pick([random.below(256), random.pick(options.types)])
      return bytes

    default: {
      const within = Math.min(bytes.length, options.changesWithin ?? bytes.length)
      for (let flips = 1 + random.below(3); flips > 0 && bytes.length > 0; flips--) {
        bytes[random.below(within)] = random.below(256)
      }

      return bytes
    }
  }
}
