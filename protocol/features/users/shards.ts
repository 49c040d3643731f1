// The calls that Workers make to the shards of the user directory, and which shard stores what.

import type { ObjectAddress, TokenInfo, TokenStatus } from '../../core/access/revocation.ts'
import { type ServiceEnv, serviceClient } from '../../core/edge/service-object.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Applicant, EnrolRefusal, EnrolRequest, Revocations, UserEntry } from './directory.ts'
import type { LoginService } from './logins.ts'

/** A user's entry and revocations. Tokens can be revoked before the user has an entry. */
export interface UserState extends Revocations {
  readonly entry: UserEntry | undefined
}

/** The calls to the shard of a user id. */
interface UserService {
  entry(userId: string): UserEntry | undefined
  /** Like `entry`, but also finds an erased user, whose keys nobody else may use. */
  owner(userId: string): UserEntry | undefined
  userState(userId: string): UserState
  /** Erases the user's entry. Returns all identities that the user has had, also when repeated. */
  eraseUser(userId: string): readonly PeerId[]
  /** Creates the user's entry, or replaces the identity in it. */
  enrol(applicant: Applicant, request: Omit<EnrolRequest, 'device'>): UserEntry | EnrolRefusal
  /** `isKeyExposed` means that someone who is losing access still has the identity's key. */
  revokeTokens(userId: string, beforeMs: number, options: { isKeyExposed: boolean }): void
  /**
   * Checks the token with which a socket was admitted to another Durable Object. If it is
   * valid, that object is recorded, so that later revocations reach the socket.
   */
  checkToken(tokenInfo: TokenInfo, object: ObjectAddress): Promise<TokenStatus>
  /**
   * Makes the recorded objects check the user's sockets again, which closes the revoked ones.
   * Resolves to the number of objects that could not be reached.
   */
  recheckSockets(userId: string): Promise<number>
  /** Lets the user open new rooms and documents again, after their logins have been ended. */
  refillSocketRate(userId: string, options: { isByServer: boolean }): void
  /**
   * Brings a ban to the recorded objects, and to those that are recorded before the given time.
   * Resolves to the number of objects that have not confirmed it.
   */
  announceBan(userId: string, knownEverywhereAtMs: number): Promise<number>
}

/** The calls to the shard of a peer id. */
interface IdentityService {
  /** Returns the user who has claimed this identity. It counts only if that user's entry agrees. */
  claimant(id: PeerId): string | undefined
  /** Records the claim unless there is one already. Returns the user whose claim stands. */
  claim(id: PeerId, userId: string, publishedKeys?: string): string
  /** Returns the identity's signed public keys, in base64url. */
  publishedKeys(id: PeerId): string | undefined
  deletePublishedKeys(id: PeerId): void
  /** Returns true if this identity has enrolled with a token that names no user. */
  isGuest(id: PeerId): boolean
  addGuest(id: PeerId): void
}

/** One shard counts the vouchers of the whole network (vouchers.ts). */
interface VoucherService {
  /**
   * Counts one voucher against the daily quota of each of these holders. Returns false, and writes
   * nothing, if that would exceed a quota.
   */
  tryCountVoucher(quotaHolders: string[], quota: number): boolean
}

/** One shard stores what the client that acts for the application's server must never lose. */
interface ServerRecordService {
  addServerRoom(room: string): void
  serverRooms(): string[]
}

export interface DirectoryService
  extends UserService,
    IdentityService,
    LoginService,
    VoucherService,
    ServerRecordService {}

// ---- finding a shard ----------------------------------------------------------------------------

/**
 * The number of shards in each network. Changing it would hide the existing entries. Nothing goes
 * through all shards, and backups learn of one only at its first write, so empty ones cost nothing.
 */
export const SHARDS = 1_024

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
