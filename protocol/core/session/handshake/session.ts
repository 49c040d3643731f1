// The outcome of a handshake: either a session, which holds the shared secrets and the peer's
// identity, or the reason why a message was dropped. An invalid message never throws and never
// changes state, so an attacker cannot abort a handshake by injecting one.

import type { DropReason } from '../../base/drops.ts'
import type { Hash } from '../../crypto/suite.ts'
import { linkSecrets } from './key-schedule.ts'
import { wipe } from './secrets.ts'

export interface Dropped {
  readonly kind: 'drop'
  readonly reason: DropReason
}

export function dropped(reason: DropReason): Dropped {
  return { kind: 'drop', reason }
}

export type Role = 'initiator' | 'responder'

export function otherRole(role: Role): Role {
  return role === 'initiator' ? 'responder' : 'initiator'
}

/**
 * The result of a handshake. The record layer, the key updater and the path joiner each take their
 * secrets from the session with `takeSecret`, which copies an array and then zeroes it. So each
 * secret can be taken only once.
 */
export interface Session {
  readonly role: Role
  /** The other side's peer id, which the handshake has authenticated. */
  readonly peer: Uint8Array
  /** Identifies the session. It is not secret. */
  readonly id: Uint8Array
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
  transcriptHash: Uint8Array,
  { role, peer }: Pick<Session, 'role' | 'peer'>,
): Promise<Session> {
  const secrets = await linkSecrets(hash, master, transcriptHash)
  wipe(master)

  return {
    role,
    peer,
    id: secrets.id,
    send: secrets[role],
    receive: secrets[otherRole(role)],
    root: secrets.root,
    paths: secrets.paths,
  }
}

/** Erases the secrets that have not been taken from the session. */
export function eraseSession({ send, receive, root, paths }: Session): void {
  wipe(send, receive, root, paths)
}
