// The user directory is divided among Durable Objects called *shards*. A user's entry lies in the
// shard of the user id. The *claim*, which leads from an identity back to its user, lies in the
// shard of the peer id.

import { type ServiceEnv, serviceClient } from '../core/edge/service-object.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import type { UserEntry } from './directory.ts'
import type { DirectoryService } from './directory-service.ts'

/** The number of shards in each network. Changing it would hide the existing entries. */
const SHARDS = 64

/** Returns the name of the shard that stores a user id or a peer id. The hash is FNV-1a. */
function shardName(network: string, key: string): string {
  let hash = 0x811c9dc5
  for (let index = 0; index < key.length; index++) {
    hash = Math.imul(hash ^ key.charCodeAt(index), 0x01000193)
  }

  return `${network}/${(hash >>> 16) % SHARDS}`
}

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
