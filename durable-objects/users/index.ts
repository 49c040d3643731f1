// The service that stores one shard of a network's user directory, which maps the application's
// user ids to their identities (key pairs) and back. It also tracks logins and revoked tokens.
// protocol/users/directory.ts has the rules.
//
// A user's *entry* names its identity, and lies in the shard of the user id. The *claim* leads back
// from the identity to the user, and lies in the shard of the peer id. A guest, whose token names
// no user, has no entry. A *grant* describes the token with which a socket was admitted.
// `DirectoryService` documents each method.

import type { Grant, GrantStatus, ObjectAddress } from '../../protocol/core/access/grant.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  type Applicant,
  type DirectoryService,
  type EnrolRequest,
  enrol,
  isEnrolRefusal,
  isRevoked,
  type UserEntry,
} from '../../protocol/users/directory.ts'
import {
  admitVisit,
  describeVisit,
  endAllLogins,
  endLogin,
  finishReplacement,
  hasEnded,
  isVisitRefusal,
  type Visit,
  type VisitOutcome,
} from '../../protocol/users/logins.ts'
import { directoryShard } from '../../protocol/users/shards.ts'
import { addVoucher } from '../../protocol/users/vouchers.ts'
import type { ObjectFeature } from '../core/feature.ts'
import { markStored } from '../core/storage-events.ts'
import { changeLogins, readLogins, writeLogins } from './logins.ts'
import { type ObjectBindings, SocketIndex } from './socket-index.ts'

const SERVER_SECRET_KEY = 'server/secret'
const SERVER_ROOMS_PREFIX = 'server/rooms/'

class DirectoryShard implements DirectoryService {
  readonly #storage: DurableObjectStorage
  readonly #sockets: SocketIndex

  constructor(ctx: DurableObjectState, env: ObjectBindings) {
    this.#storage = ctx.storage
    this.#sockets = new SocketIndex(ctx.storage.kv, env)
  }

  // ---- entries and claims -----------------------------------------------------------------------

  entry(userId: string) {
    return this.#storage.kv.get<UserEntry>(userKey(userId))
  }

  claimant(id: PeerId) {
    return this.#storage.kv.get<string>(`peer/${id}`)
  }

  keysOf(id: PeerId) {
    return this.#storage.kv.get<string>(`keys/${id}`)
  }

  isGuest(id: PeerId) {
    return this.#storage.kv.get<boolean>(`guest/${id}`) === true
  }

  addGuest(id: PeerId) {
    this.#put(`guest/${id}`, true)
  }

  claim(id: PeerId, userId: string, keys?: string) {
    const claimant = this.claimant(id)
    if (claimant !== undefined) {
      return claimant
    }

    if (keys !== undefined) {
      this.#put(`keys/${id}`, keys)
    }

    this.#put(`peer/${id}`, userId)
    return userId
  }

  enrol(applicant: Applicant, request: EnrolRequest) {
    const { userId, loggedInAtMs } = applicant
    if (loggedInAtMs !== undefined && hasEnded(this.logins(userId), loggedInAtMs)) {
      return 'token-stale'
    }

    const before = this.entry(userId)
    const after = enrol(before, applicant, request, Date.now())
    if (isEnrolRefusal(after) || after === before) {
      return after
    }

    // A login that replaces the user's identity derives the new one from the next version of the
    // user's secret. We make that version current in the same transaction as the identity.
    if (request.replaces === 'any') {
      changeLogins(this.#storage, userId, (logins) => finishReplacement(logins, loggedInAtMs))
    }

    this.#put(userKey(userId), after)
    return after
  }

  // ---- logins -----------------------------------------------------------------------------------

  logins(userId: string) {
    return readLogins(this.#storage, userId)
  }

  visit(userId: string, visit: Visit): VisitOutcome {
    const before = this.logins(userId)
    const after = admitVisit(before, visit)
    if (isVisitRefusal(after)) {
      return { kind: 'refused', reason: after }
    }

    if (after !== before) {
      writeLogins(this.#storage, userId, after)
    }

    return describeVisit(after, visit, this.entry(userId)?.id)
  }

  endLogin(userId: string, loggedInAtMs: number) {
    changeLogins(this.#storage, userId, (logins) => endLogin(logins, loggedInAtMs))
  }

  endAllLogins(userId: string, untilMs: number) {
    if (this.logins(userId).isUntracked) {
      return false
    }

    changeLogins(this.#storage, userId, (logins) => endAllLogins(logins, untilMs))
    return true
  }

  // ---- vouchers, and the records of the application's server ------------------------------------

  /** Counts a voucher, with which a peer spares a newcomer the proof of work, against a quota. */
  takeVoucher(accounts: string[], quota: number) {
    const issued = addVoucher(this.#storage.kv.get('vouchers') ?? [], accounts, quota, Date.now())
    if (issued === undefined) {
      return false
    }

    this.#put('vouchers', issued)
    return true
  }

  /** Stores the secret unless there is one already, and returns the stored one. */
  keepServerSecret(secret: string) {
    const stored = this.#storage.kv.get<string>(SERVER_SECRET_KEY)
    if (stored !== undefined) {
      return stored
    }

    this.#put(SERVER_SECRET_KEY, secret)
    return secret
  }

  addServerRoom(room: string) {
    this.#put(SERVER_ROOMS_PREFIX + room, room)
  }

  serverRooms() {
    return Array.from(
      this.#storage.kv.list<string>({ prefix: SERVER_ROOMS_PREFIX }),
      ([, room]) => room,
    )
  }

  // ---- revocation -------------------------------------------------------------------------------

  /** Returns what decides whether a token is revoked. Tokens older than `tokensFromMs` are. */
  standing(userId: string) {
    const entry = this.entry(userId)
    const unenrolledTokensFromMs = this.#storage.kv.get<number>(revokedKey(userId)) ?? 0
    const tokensFromMs = Math.max(unenrolledTokensFromMs, entry?.tokensFromMs ?? 0)

    return { entry, tokensFromMs, logins: this.logins(userId) }
  }

  /** `isKeyExposed` means that someone else may also have the private key of the identity. */
  revokeTokens(userId: string, beforeMs: number, options: { isKeyExposed: boolean }) {
    const before = this.standing(userId)
    const tokensFromMs = Math.max(before.tokensFromMs, beforeMs)
    const { entry } = before

    // A user who has not enrolled has no entry, so the time gets a row of its own.
    if (entry === undefined) {
      if (tokensFromMs > before.tokensFromMs) {
        this.#put(revokedKey(userId), tokensFromMs)
      }

      return
    }

    const isNewlyExposed = options.isKeyExposed && !entry.isKeyExposed
    if (tokensFromMs > entry.tokensFromMs || isNewlyExposed) {
      const isKeyExposed = entry.isKeyExposed || options.isKeyExposed
      this.#put(userKey(userId), { ...entry, tokensFromMs, isKeyExposed })
    }
  }

  async checkGrant(grant: Grant, object: ObjectAddress): Promise<GrantStatus> {
    const status = this.#checkGrantNow(grant, object)
    if (status !== 'busy') {
      return status
    }

    // We list the Durable Objects in which each user has sockets, and this user's list is full. We
    // drop some that no longer have a socket, and try again.
    await this.#sockets.dropUnused(grant.userId)
    return this.#checkGrantNow(grant, object)
  }

  /**
   * Checks a grant, and records that the object has a socket of this user, so that later
   * revocations reach it. This is synchronous, so that no revocation can come between the two.
   */
  #checkGrantNow(grant: Grant, object: ObjectAddress): GrantStatus {
    if (isRevoked(grant, this.standing(grant.userId))) {
      return 'revoked'
    }

    return this.#sockets.add(grant.userId, object) ? 'valid' : 'busy'
  }

  recheckSockets(userId: string) {
    const entry = this.entry(userId)

    // After a replacement, sockets of the previous identity may still be open too.
    const peerIds = entry === undefined ? [] : [entry.id, ...entry.previousIds.slice(-1)]
    return this.#sockets.recheck({ userId, peerIds })
  }

  #put(key: string, value: unknown): void {
    this.#storage.kv.put(key, value)
    markStored(this.#storage)
  }
}

/** JSON escapes lone surrogates, which would otherwise give two different user ids the same key. */
const userKey = (userId: string) => `user/${JSON.stringify(userId)}`
const revokedKey = (userId: string) => `revoked/${JSON.stringify(userId)}`

export const users: ObjectFeature = {
  name: 'users',
  services: { users: DirectoryShard },
  checkGrant: ({ env, network, grant, object }) =>
    directoryShard(env, network, grant.userId).checkGrant(grant, object),
}
