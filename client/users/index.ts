// The users feature as other features see it. api.ts has the functions for applications.
//
// The edge's *directory* maps the application's user ids to identities, and stores each identity's
// public *sealing key*, to which others can encrypt while the user is offline.

import { type FeatureHost, getFeatureHost, oncePer, type Waypost } from '../core/index.ts'
import { Users } from './users.ts'

export type { DocumentMover, PreparedMove } from './document-mover.ts'
export type { Sender } from './lookups.ts'
export type { Pins } from './pins.ts'
export { requestDirectory } from './requests.ts'
export {
  deriveSealingKeyPair,
  deriveSealingSeed,
  encodeKeyRecord,
  fetchIdentityKeys,
  fetchKeys,
  SEALING_SEED_LABEL,
  type UserKeys,
} from './sealing-key.ts'
export type { DeviceReplacement, Users } from './users.ts'

const usersOfHost = oncePer((host: FeatureHost) => new Users(host))

/**
 * Returns the client's `Users`, which looks users up in the directory. It always exists, but finds
 * nobody on an edge without access control.
 */
export function getUsers(waypost: Waypost): Users {
  return usersOfHost(getFeatureHost(waypost, 'users'))
}
