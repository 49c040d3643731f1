// The users feature as other features see it. api.ts has the functions for applications.

import {
  type BaseWaypost,
  type FeatureHost,
  getFeatureHost,
  type OpenIdentity,
  oncePer,
} from '../../host/index.ts'
import { Users } from './users.ts'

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
export type { DeviceReplacement, Sender, Users } from './users.ts'

const usersOfHost = oncePer((host: FeatureHost) => new Users(host))

/**
 * Returns the client's `Users`, which looks users up in the directory. It always exists, but finds
 * nobody on an edge without access control.
 */
export function getUsers(waypost: BaseWaypost): Users {
  return usersOfHost(getFeatureHost(waypost, 'users'))
}

// ---- replacing an identity ----------------------------------------------------------------------
//
// Documents take part when a user replaces their identity. This feature cannot import them, so
// `replaceIdentity()` is given a function.

/**
 * Moves the user's documents to the new identity. It runs while the old identity still works, and
 * before the edge's directory of users has heard of the new one.
 * @hidden
 */
export type DocumentMover = (
  oldClient: BaseWaypost,
  newIdentity: OpenIdentity,
) => Promise<PreparedMove>

/** @hidden */
export interface PreparedMove {
  /** The URLs of the documents that could not be moved. */
  readonly lost: string[]
  /** The URLs of the documents that have moved, but whose keys an admin has yet to change. */
  readonly unrotated: string[]
  /** Does the steps that need a client of the new identity, once the directory has accepted it. */
  finish(newClient: BaseWaypost): Promise<void>
}
