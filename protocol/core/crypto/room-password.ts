// Derives the key with which a client proves that it knows a room's password. Anyone who sees a
// proof or the room's address can test guesses against it, so the key is deliberately slow to
// derive, unless the password is unguessable.

import { concat, utf8 } from '../base/formats/bytes.ts'
import { passphraseKey } from './passphrase-key.ts'
import type { Subtle } from './subtle-crypto.ts'

/**
 * This label is combined with the network and the room, so that each guess at a password tests only
 * one room.
 */
const ROOM_PASSWORD_LABEL = utf8('waypost/1 room password')

export function roomPasswordKey(
  subtle: Subtle,
  password: string,
  network: string,
  room: string,
): Promise<Uint8Array> {
  const salt = concat([ROOM_PASSWORD_LABEL, utf8(JSON.stringify([network, room]))])
  return passphraseKey(subtle, password, salt)
}
