// The outcome of a handshake: either a session, which holds the shared secrets and the peer's identity, or the reason
// why a message was dropped. An invalid message never throws and never changes state, so an attacker cannot abort a
// handshake by injecting one.

import type { Hash } from '../../crypto/suite.ts'
import { linkSecrets, wipe } from './key-schedule.ts'

export const HANDSHAKE_DROPS = [
  'malformed', // wrong length, magic, type or flags
  'unexpected', // a valid message, but not the expected one
  'rate-limited', // the host's rate limit for key encapsulations is exceeded
  'not-a-key', // an invalid encapsulation key or ciphertext
  'unopened', // the box failed to decrypt, because the transcript or the keys differ
  'wrong-peer', // another peer answered
  'signature', // the signature does not match the key and the transcript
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

/** The record layer, the key updater and the path joiner each take ownership of their secrets, which can happen only once. */
export interface Session {
  readonly role: Role
  readonly peer: Uint8Array
  /** Identifies the session. It is not secret. */
  readonly link: Uint8Array
  /** The first traffic secrets, for protocol/core/session/records/. */
  readonly send: Uint8Array
  readonly receive: Uint8Array
  /** The secrets for key updates and for adding paths. */
  readonly root: Uint8Array
  readonly paths: Uint8Array
}

/** Derives the session's secrets, and erases the master secret. */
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

/** Erases the session's secrets whose ownership has not been transferred. */
export function eraseSession({ send, receive, root, paths }: Session): void {
  wipe(send, receive, root, paths)
}
