// Why a message of a handshake or a join was dropped. Invalid messages never throw and never change
// the state, so an attacker that injects messages cannot end a handshake.

export const HANDSHAKE_DROPS = [
  'malformed', // wrong length, magic, type or flags, or something not zero that must be
  'unexpected', // a valid message, but not the expected one
  'rate-limited', // the host will not spend a key encapsulation now
  'not-a-key', // an invalid encapsulation key or ciphertext
  'unopened', // a box that cannot be decrypted: another transcript, or other keys
  'wrong-peer', // another peer answered
  'signature', // not made by this key over this transcript
  'mac', // a join with a wrong MAC
  'replayed', // a path number that was used before
] as const

export type HandshakeDrop = (typeof HANDSHAKE_DROPS)[number]

export interface Dropped {
  readonly kind: 'drop'
  readonly reason: HandshakeDrop
}

export function dropped(reason: HandshakeDrop): Dropped {
  return { kind: 'drop', reason }
}
