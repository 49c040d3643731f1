// Derives a key from text that a person types: the passphrase of an identity, or the password of a
// room.

import { utf8 } from '../base/formats/bytes.ts'
import type { Subtle } from './subtle-crypto.ts'
import { SIZES } from './suite.ts'

/**
 * The number of PBKDF2 rounds that OWASP recommends. Changing it changes every key that is derived
 * from a password, so clients with different values could not share a room, topic or document.
 */
export const PASSPHRASE_ROUNDS = 600_000

/** The result of `crypto.randomUUID()`, by itself or as `location.hash`. */
const RANDOM_UUID = /^#?[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/

/** True if the password has 122 random bits, which nobody can guess, however cheap a guess is. */
export function isUnguessable(password: string): boolean {
  return RANDOM_UUID.test(password)
}

/**
 * Derives a key with PBKDF2. A memory-hard function would resist guessing better, but WebCrypto has
 * none, and a JavaScript implementation would slow down the user more than it slows down an
 * attacker. An unguessable password gains nothing from more rounds, and so gets one.
 */
export async function passphraseKey(
  subtle: Subtle,
  passphrase: string,
  salt: Uint8Array,
  rounds = isUnguessable(passphrase) ? 1 : PASSPHRASE_ROUNDS,
): Promise<Uint8Array> {
  // Characters such as é have several Unicode encodings, and the passphrase must work whichever one
  // a keyboard produces.
  const secret = utf8(passphrase.normalize('NFKC'))
  const imported = await subtle.importKey('raw', secret, 'PBKDF2', false, ['deriveBits'])
  secret.fill(0)

  const algorithm = { name: 'PBKDF2', hash: 'SHA-256', salt, iterations: rounds }
  const bits = await subtle.deriveBits(algorithm, imported, SIZES.aeadKey * 8)
  return new Uint8Array(bits)
}
