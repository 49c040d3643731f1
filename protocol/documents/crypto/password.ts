// Turns a room's password into the *seed*, the secret from which all users of that password derive
// the id and the keys of the room's document.

import { utf8 } from '../../core/base/bytes.ts'
import { passphraseKey } from '../../core/crypto/passphrase-key.ts'
import type { Subtle } from '../../core/crypto/subtle-crypto.ts'

/** The result of `crypto.randomUUID()`, by itself or as `location.hash`. */
const RANDOM_UUID = /^#?[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/

/** This is slow on purpose, so that each guess of the password is expensive. */
export function passwordSeed(
  subtle: Subtle,
  network: string,
  room: string,
  password: string,
): Promise<Uint8Array> {
  const salt = utf8(`waypost/1 document password${JSON.stringify([network, { room }])}`)
  return passphraseKey(subtle, password, salt)
}

/** True if the password has 122 random bits, which nobody can guess, however cheap a guess is. */
export function isUnguessable(password: string): boolean {
  return RANDOM_UUID.test(password)
}
