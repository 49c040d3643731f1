// Turns a room's password into the seed, the secret from which all users of that password derive
// the id and the keys of the room's document.

import { utf8 } from '../../../core/base/formats/bytes.ts'
import { passphraseKey } from '../../../core/crypto/passphrase-key.ts'
import type { Subtle } from '../../../core/crypto/subtle-crypto.ts'

/** Unless the password is unguessable, this is slow on purpose, to make each guess expensive. */
export function passwordSeed(
  subtle: Subtle,
  network: string,
  room: string,
  password: string,
): Promise<Uint8Array> {
  const salt = utf8(`waypost/1 document password${JSON.stringify([network, { room }])}`)
  return passphraseKey(subtle, password, salt)
}
