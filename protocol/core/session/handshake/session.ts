// The result of a handshake: common secrets, and the identity of the peer.

import type { Hash } from '../../crypto/suite.ts'
import { linkSecrets, wipe } from './key-schedule.ts'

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
