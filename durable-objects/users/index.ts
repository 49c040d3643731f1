// The service that stores one *shard* of a network's user directory, which maps the application's
// user ids to their identities (key pairs) and back. Each user id and each peer id belongs to one
// shard. A user's *entry* names its identity, and a *claim* leads back from there to the user.
//
// Two other things exist once in a network, and are kept in one fixed shard each: the count of
// vouchers, and the records that the client of the application's server must never lose.

import type { Grant, GrantStatus, ObjectAddress } from '../../protocol/core/access/grant.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type {
  Applicant,
  EnrolRefusal,
  EnrolRequest,
  UserEntry,
} from '../../protocol/users/directory.ts'
import type { DirectoryService, UserState } from '../../protocol/users/directory-service.ts'
import {
  type LoginId,
  type Logins,
  withAllLoginsEnded,
  withLoginEnded,
} from '../../protocol/users/logins.ts'
import { directoryShard } from '../../protocol/users/shards.ts'
import { isRevoked } from '../../protocol/users/token-rules.ts'
import {
  admitVisit,
  describeVisit,
  isVisitRefusal,
  type Visit,
  type VisitOutcome,
} from '../../protocol/users/visits.ts'
import { addVoucher } from '../../protocol/users/vouchers.ts'
import type { ObjectFeature } from '../core/feature.ts'
import { markStored } from '../core/storage-events.ts'
import {
  eraseEntry,
  readEntry,
  readErasedEntry,
  readUserState,
  storeEnrolment,
  storeRevocation,
} from './entries.ts'
import { changeLogins, readLogins, writeLogins } from './logins.ts'
import { type ObjectBindings, SocketIndex } from './socket-index.ts'

const SERVER_ROOMS_PREFIX = 'server/rooms/'

class DirectoryShard implements DirectoryService {
  readonly #storage: DurableObjectStorage
  /** Lists the Durable Objects in which each user has sockets, up to a limit per user. */
  readonly #sockets: SocketIndex

  constructor(ctx: DurableObjectState, env: ObjectBindings) {
    this.#storage = ctx.storage
    this.#sockets = new SocketIndex(ctx.storage.kv, env)
  }

  // ---- users ------------------------------------------------------------------------------------

  entry(userId: string): UserEntry | undefined {
    return readEntry(this.#storage, userId)
  }

  owner(userId: string): UserEntry | undefined {
    const entry = this.entry(userId)
    if (entry !== undefined) {
      return entry
    }

    const erasedEntry = readErasedEntry(this.#storage, userId)
    return erasedEntry && { ...erasedEntry, isErased: true }
  }

  /** Returns the user's entry, and which of the user's tokens have been revoked. */
  userState(userId: string): UserState {
    return readUserState(this.#storage, userId)
  }

  /** Creates the user's entry, or replaces the identity in it. */
  enrol(applicant: Applicant, request: Omit<EnrolRequest, 'device'>): UserEntry | EnrolRefusal {
    return storeEnrolment(this.#storage, applicant, request)
  }

  /** Call this only after a revocation has reached all objects with the user's sockets. */
  eraseUser(userId: string): readonly PeerId[] {
    this.#sockets.forget(userId)
    return eraseEntry(this.#storage, userId)
  }

  // ---- identities -------------------------------------------------------------------------------

  /** Returns the id of the user who has claimed this identity. */
  claimant(id: PeerId): string | undefined {
    return this.#storage.kv.get(`peer/${id}`)
  }

  /** The first claim wins. Returns the id of the user whose claim stands. */
  claim(id: PeerId, userId: string, publishedKeys?: string): string {
    const claimant = this.claimant(id)
    if (claimant !== undefined && claimant !== userId) {
      return claimant
    }

    // An erased user's claim stands, but the keys are published again when the user returns.
    if (publishedKeys !== undefined && this.publishedKeys(id) === undefined) {
      this.#put(`keys/${id}`, publishedKeys)
    }

    if (claimant === undefined) {
      this.#put(`peer/${id}`, userId)
    }

    return userId
  }

  /** Returns the identity's signed public keys, in base64url. */
  publishedKeys(id: PeerId): string | undefined {
    return this.#storage.kv.get(`keys/${id}`)
  }

  deletePublishedKeys(id: PeerId): void {
    this.#storage.kv.delete(`keys/${id}`)
  }

  /** A guest is an identity whose token names no user. */
  isGuest(id: PeerId): boolean {
    return this.#storage.kv.get<boolean>(`guest/${id}`) === true
  }

  addGuest(id: PeerId): void {
    this.#put(`guest/${id}`, true)
  }

  // ---- logins, which are a user's sessions in the application -----------------------------------

  logins(userId: string): Logins {
    return readLogins(this.#storage, userId)
  }

  /** A *visit* is a login's request for a token. This decides whether it may have one. */
  recordVisit(userId: string, visit: Visit): VisitOutcome {
    const loginsBefore = this.logins(userId)
    const loginsAfter = admitVisit(loginsBefore, visit)
    if (isVisitRefusal(loginsAfter)) {
      return { kind: 'refused', reason: loginsAfter }
    }

    // Most visits change nothing, and `admitVisit` then returns the object that it was given.
    if (loginsAfter !== loginsBefore) {
      writeLogins(this.#storage, userId, loginsAfter)
    }

    return describeVisit(loginsAfter, visit, this.entry(userId)?.id)
  }

  endLogin(userId: string, login: LoginId): void {
    changeLogins(this.#storage, userId, (logins) => withLoginEnded(logins, login))
  }

  /**
   * Ends the logins that began up to this time. Returns false, and ends nothing, if they are
   * untracked, which means that the application does not tell us when they began.
   */
  endAllLogins(userId: string, untilMs: number): boolean {
    if (this.logins(userId).isUntracked) {
      return false
    }

    changeLogins(this.#storage, userId, (logins) => withAllLoginsEnded(logins, untilMs))
    return true
  }

  // ---- revocation -------------------------------------------------------------------------------

  revokeTokens(userId: string, beforeMs: number, options: { isKeyExposed: boolean }): void {
    storeRevocation(this.#storage, userId, beforeMs, options)
  }

  /** Checks the token (`grant`) with which a socket was admitted to another Durable Object. */
  async checkGrant(grant: Grant, object: ObjectAddress): Promise<GrantStatus> {
    const status = this.#checkGrantNow(grant, object)

    // `busy` means that the user's list of objects is full. We drop some unused ones, and retry.
    if (status === 'busy') {
      await this.#sockets.dropUnused(grant.userId)
      return this.#checkGrantNow(grant, object)
    }

    return status
  }

  /**
   * Checks a grant, and records that the object has a socket of this user, so that later
   * revocations reach it. This is synchronous, so that no revocation can come between the two.
   */
  #checkGrantNow(grant: Grant, object: ObjectAddress): GrantStatus {
    if (isRevoked(grant, this.userState(grant.userId))) {
      return 'revoked'
    }

    return this.#sockets.add(grant.userId, object) ? 'valid' : 'busy'
  }

  /**
   * After a revocation, tells every object in which the user has sockets to check them again.
   * Resolves to the number of objects that could not be reached.
   */
  recheckSockets(userId: string): Promise<number> {
    const entry = this.entry(userId)

    // If the user has replaced their identity, sockets of the previous one may still be open. Those
    // of older identities were closed by the revocations that followed their own replacement.
    const peerIds = entry === undefined ? [] : [entry.id, ...entry.previousIds.slice(-1)]
    return this.#sockets.recheck({ userId, peerIds })
  }

  // ---- records that exist once in a network, each in one fixed shard ----------------------------

  /**
   * With a *voucher*, a peer spares a newcomer the proof of work. Each voucher counts against the
   * daily quota of all `quotaHolders`: that peer, and its user or IP address. Returns false, and
   * counts nothing, if that would exceed a quota.
   */
  tryCountVoucher(quotaHolders: string[], quota: number): boolean {
    const { kv } = this.#storage
    const vouchers = addVoucher(kv.get('vouchers') ?? [], quotaHolders, quota, Date.now())
    if (vouchers === undefined) {
      return false
    }

    this.#put('vouchers', vouchers)
    return true
  }

  /** One client acts for the application's server, and keeps its list of rooms here. */
  addServerRoom(room: string): void {
    this.#put(SERVER_ROOMS_PREFIX + room, room)
  }

  serverRooms(): string[] {
    const rows = this.#storage.kv.list<string>({ prefix: SERVER_ROOMS_PREFIX })
    return Array.from(rows, ([, room]) => room)
  }

  #put(key: string, value: unknown): void {
    this.#storage.kv.put(key, value)
    markStored(this.#storage)
  }
}

export const users: ObjectFeature = {
  name: 'users',
  services: { users: DirectoryShard },
  checkGrant: ({ env, network, grant, object }) =>
    directoryShard(env, network, grant.userId).checkGrant(grant, object),
}
