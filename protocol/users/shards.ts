// How the Worker and other objects reach the shards of the user directory.

import { type ServiceEnv, serviceClient } from '../core/edge/service-object.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import { type DirectoryService, shardName, type UserEntry } from './directory.ts'

/** `key` is a user id or a peer id. */
export function directoryShard(env: ServiceEnv, network: string, key: string) {
  return serviceClient<DirectoryService>(env, 'users', shardName(network, key))
}

/** Resolves to the entry of the user whose current or replaced identity this is. */
export function findOwner(
  env: ServiceEnv,
  network: string,
  id: PeerId,
): Promise<UserEntry | undefined> {
  const readEntry = (userId: string | undefined) =>
    userId === undefined ? undefined : directoryShard(env, network, userId).entry(userId)

  // A claim counts only if the claimant's own entry confirms it.
  const ifConfirmed = (entry: UserEntry | undefined) =>
    entry?.id === id || entry?.previousIds.includes(id) ? entry : undefined

  return directoryShard(env, network, id).claimant(id).then(readEntry).then(ifConfirmed)
}
