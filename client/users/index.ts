// The users feature as other features see it. api.ts has the functions for applications.

import { type FeatureHost, getFeatureHost, oncePer, type Waypost } from '../core/index.ts'
import type { OpenIdentity } from '../core/internals.ts'
import { type DeviceReplacement, Users } from './users.ts'

export type { DeviceReplacement, Users }

/**
 * When a user replaces their identity, this moves their documents to the `next` one. `finish` is
 * called with a client of that identity, once the edge's directory of users has accepted it.
 * @hidden
 */
export type DocumentMover = (
  waypost: Waypost,
  next: OpenIdentity,
) => Promise<{
  /** The documents that could not be moved. */
  readonly lost: string[]
  /** The documents that have moved, but whose keys an admin has yet to change. */
  readonly unrotated: string[]
  finish(successor: Waypost): Promise<void>
}>

const usersOfHost = oncePer((host: FeatureHost) => new Users(host))

/**
 * Returns the client's view of the directory, which maps user ids to identities. Every client has
 * one. With an ephemeral identity, or on an edge without access control, it finds nobody.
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
