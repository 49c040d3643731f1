// The users feature as other features see it. api.ts has the functions for applications.

import { type FeatureHost, getFeatureHost, oncePer, type Waypost } from '../core/index.ts'
import type { OpenIdentity } from '../core/internals.ts'
import { type DeviceReplacement, Users } from './users.ts'

export type { DeviceReplacement, Users }

/**
 * Moves the documents to the next identity. `finish` is called with a client of that identity, once
 * the directory has accepted it.
 * @hidden
 */
export type DocumentMover = (
  waypost: Waypost,
  next: OpenIdentity,
) => Promise<{
  readonly lost: string[]
  readonly unrotated: string[]
  finish(successor: Waypost): Promise<void>
}>

const usersOfHost = oncePer((host: FeatureHost) => new Users(host))

/**
 * Returns the client's view of the user directory. It also exists for ephemeral identities and on
 * open edges, where it finds nobody.
 */
export function getUsers(waypost: Waypost): Users {
  return usersOfHost(getFeatureHost(waypost, 'users'))
}

export type { Sender } from './lookups.ts'
export type { Pins } from './pins.ts'
export { request } from './requests.ts'
export {
  deriveSealingSeed,
  deriveUserSealingKeys,
  fetchKeys,
  SEALING_SEED_USE,
  signSealingKey,
  type UserKeys,
} from './sealing-key.ts'
