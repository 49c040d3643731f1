// Proofs that a tab knows the password of a room. An eavesdropper can test guesses against a proof,
// so the key is slow to derive.

import { utf8 } from '../base/bytes.ts'
import { ROOM_PASSWORD_LABEL } from './contexts.ts'
import { passphraseKey } from './passphrase-key.ts'
import type { Subtle } from './subtle-crypto.ts'
import { concat, type Hash } from './suite.ts'

/** First bytes of two signals. A challenge goes on with a nonce, a proof with an HMAC and the nonce that it answers. */
export const PASSWORD_SIGNAL = { challenge: 0x44, proof: 0x45 } as const
export const PASSWORD_NONCE_BYTES = 16

/** Rounds of PBKDF2, as OWASP recommends. Clients with different numbers refuse each other. */
const ROUNDS = 600_000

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
  return passphraseKey(subtle, password, salt, ROUNDS)
}

/** Names both tabs and the receiver's nonce, so a proof cannot be copied, reflected or replayed. */
export function passwordProof(
  hash: Hash,
  key: Uint8Array,
  from: ProvingEndpoint,
  to: ProvingEndpoint,
  nonce: Uint8Array,
): Promise<Uint8Array> {
  return hash.hmac(key, utf8(JSON.stringify([from.id, from.connectionId, to.id, to.connectionId])), nonce)
}
