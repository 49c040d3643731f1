// The result of a handshake: common secrets, and the identity of the peer.

import type { Hash } from '../../crypto/suite.ts'
import { linkSecrets, wipe } from './key-schedule.ts'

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

export type Role = 'initiator' | 'responder'

export const other = (role: Role): Role => (role === 'initiator' ? 'responder' : 'initiator')

/** The record layer, key updates and path joins take the secrets, each once. */
export interface Session {
  readonly role: Role
  readonly peer: Uint8Array
  /** Identifies the session. Not secret. */
  readonly link: Uint8Array
  /** The first traffic secrets, for protocol/core/session/records/. */
  readonly send: Uint8Array
  readonly receive: Uint8Array
  /** For key updates, and for joining further paths. */
  readonly root: Uint8Array
  readonly paths: Uint8Array
}

/** Erases the master secret. */
export async function makeSession(
  hash: Hash,
  master: Uint8Array,
  h4: Uint8Array,
  who: Pick<Session, 'role' | 'peer'>,
): Promise<Session> {
  const secrets = await linkSecrets(hash, master, h4)
  wipe(master)
  return {
    ...who,
    link: secrets.id,
    send: secrets[who.role],
    receive: secrets[other(who.role)],
    root: secrets.root,
    paths: secrets.paths,
  }
}

/** Erases the secrets that were not taken. */
export function eraseSession({ send, receive, root, paths }: Session): void {
  wipe(send, receive, root, paths)
}
