// Computes the safety number of two users. If both see the same one, nobody has swapped either key.

import { parsePeerId } from '../../core/identity/peer-id-codec.ts'

/**
 * Returns the number that two users compare to verify each other's identities. Each identity
 * contributes 20 digits (66 bits) of its id, which is a hash of its key. One hash over both ids
 * would need twice the digits, because an attacker in the middle chooses two keys.
 */
export function safetyNumber(one: string, other: string): string {
  const digits = [toSafetyDigits(one), toSafetyDigits(other)].sort().join('')

  // Put a space after every group of five digits, except the last.
  return digits.replace(/\d{5}(?!$)/g, '$& ')
}

/** Returns the last 20 decimal digits of a peer id, read as one big-endian number. */
function toSafetyDigits(id: string): string {
  let remainder = 0n
  for (const byte of parsePeerId(id)) {
    remainder = (remainder * 256n + BigInt(byte)) % 10n ** 20n
  }

  return remainder.toString().padStart(20, '0')
}
