// The user directory is divided among Durable Objects called *shards*. It has two kinds of record:
//
// - An *entry* describes a user, and is stored in the shard for the user id.
// - A *claim* maps a peer id to the id of its user, and is stored in the shard for the peer id.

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

/** Resolves to the entry of the user who has or had this peer id, even of an erased one. */
export function findOwner(
  env: ServiceEnv,
  network: string,
  id: PeerId,
): Promise<UserEntry | undefined> {
  return directoryShard(env, network, id)
    .claimant(id)
    .then((userId) => readEntry(env, network, userId))
    .then((entry) => (confirmsClaim(entry, id) ? entry : undefined))
}

function readEntry(env: ServiceEnv, network: string, userId: string | undefined) {
  if (userId === undefined) {
    return undefined
  }

  return directoryShard(env, network, userId).owner(userId)
}

/** A claim counts only if the user's own entry lists the same peer id. */
function confirmsClaim(entry: UserEntry | undefined, id: PeerId): boolean {
  if (entry === undefined) {
    return false
  }

  return entry.id === id || entry.previousIds.includes(id)
}
