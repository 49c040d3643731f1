// Lets a client prove that it knows a room's password. An eavesdropper can test guesses against a
// proof, so the key is deliberately slow to derive.

import { concat, utf8 } from '../base/bytes.ts'
import { passphraseKey } from './passphrase-key.ts'
import type { Subtle } from './subtle-crypto.ts'
import type { Hash } from './suite.ts'

/**
 * This label is combined with the network and the room, so that each guess at a password tests only
 * one room.
 */
const ROOM_PASSWORD_LABEL = utf8('waypost/1 room password')

/**
 * The type bytes of the two signals with which peers verify a password. A challenge carries a
 * nonce. A proof carries an HMAC and the nonce that it answers.
 */
export const PASSWORD_SIGNAL = { challenge: 0x44, proof: 0x45 } as const
export const PASSWORD_NONCE_BYTES = 16

interface ProvingEndpoint {
  readonly id: string
  readonly connectionId: string
}

export function roomPasswordKey(
  subtle: Subtle,
  password: string,
  network: string,
  room: string,
): Promise<Uint8Array> {
  const salt = concat([ROOM_PASSWORD_LABEL, utf8(JSON.stringify([network, room]))])
  return passphraseKey(subtle, password, salt)
}

/**
 * The proof covers both endpoints and the receiver's nonce, so it cannot be copied, reflected or
 * replayed.
 */
export function passwordProof(
  hash: Hash,
  key: Uint8Array,
  from: ProvingEndpoint,
  to: ProvingEndpoint,
  nonce: Uint8Array,
): Promise<Uint8Array> {
  return hash.hmac(
    key,
    utf8(JSON.stringify([from.id, from.connectionId, to.id, to.connectionId])),
    nonce,
  )
}
