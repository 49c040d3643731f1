// The service that stores one shard of a network's user directory. protocol/features/users/ has the
// rules.
//
// Two other things exist once in a network, and are kept in one fixed shard each: the count of
// vouchers, and the records that the client of the application's server must never lose.

import type {
  ObjectAddress,
  TokenInfo,
  TokenStatus,
} from '../../../protocol/core/access/revocation.ts'
import { isServerUser } from '../../../protocol/core/access/server-user.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  type Applicant,
  applyEnrolment,
  type EnrolRefusal,
  type EnrolRequest,
  isEnrolRefusal,
  isRevoked,
  type UserEntry,
} from '../../../protocol/features/users/directory.ts'
import {
  admitVisit,
  describeVisit,
  finishReplacement,
  hasEnded,
  isVisitRefusal,
  type LoginId,
  type Logins,
  NO_LOGINS,
  type Visit,
  type VisitOutcome,
  withAllLoginsEnded,
  withLoginEnded,
} from '../../../protocol/features/users/logins.ts'
import {
  type DirectoryService,
  directoryShard,
  findOwner,
  type UserState,
} from '../../../protocol/features/users/shards.ts'
import { addVoucher } from '../../../protocol/features/users/vouchers.ts'
import type { ObjectFeature } from '../../core/feature.ts'
import { markStored } from '../../core/storage-events.ts'
import { SocketIndex } from './socket-index.ts'

const SERVER_ROOMS_PREFIX = 'server/rooms/'

/** JSON escapes lone surrogates, which would otherwise give two different user ids the same key. */
const entryKey = (userId: string) => `user/${JSON.stringify(userId)}`

/** Holds the time of a revocation while the user has no entry. */
const earlyRevocationKey = (userId: string) => `revoked/${JSON.stringify(userId)}`

/** Holds what remains of an erased user's entry: the ids of their identities, and some times. */
const erasedKey = (userId: string) => `erased/${JSON.stringify(userId)}`

/** A user's logins take one row of bounded size, which is written only when they change. */
const loginsKey = (userId: string) => `logins/${JSON.stringify(userId)}`

class DirectoryShard implements DirectoryService {
  readonly #storage: DurableObjectStorage
  /** Lists the Durable Objects in which each user has sockets, up to a limit per user. */
  readonly #sockets: SocketIndex

  constructor(ctx: DurableObjectState, env: ServiceEnv) {
    this.#storage = ctx.storage
    this.#sockets = new SocketIndex(ctx.storage.kv, env)
  }

  // ---- users ------------------------------------------------------------------------------------

  entry(userId: string): UserEntry | undefined {
    return this.#storage.kv.get(entryKey(userId))
  }

  owner(userId: string): UserEntry | undefined {
    const entry = this.entry(userId)
    if (entry !== undefined) {
      return entry
    }

    const erasedEntry = this.#erasedEntry(userId)
    return erasedEntry && { ...erasedEntry, isErased: true }
  }

  #erasedEntry(userId: string): UserEntry | undefined {
    return this.#storage.kv.get(erasedKey(userId))
  }

  /** Returns the user's entry, and which of the user's tokens have been revoked. */
  userState(userId: string): UserState {
    const entry = this.entry(userId)
    const earlyRevocationMs = this.#storage.kv.get<number>(earlyRevocationKey(userId)) ?? 0
    const tokensValidFromMs = Math.max(earlyRevocationMs, entry?.tokensFromMs ?? 0)

    return { entry, tokensValidFromMs, logins: this.logins(userId) }
  }

  /** Creates the user's entry, or replaces the identity in it. */
  enrol(applicant: Applicant, request: Omit<EnrolRequest, 'device'>): UserEntry | EnrolRefusal {
    const { userId, loggedInAtMs } = applicant

    // A token can outlive the login for which it was issued. We can detect that only if the
    // application says when the login began, because that time identifies it.
    if (loggedInAtMs !== undefined && hasEnded(this.logins(userId), loggedInAtMs)) {
      return 'token-stale'
    }

    const existingEntry = this.entry(userId)
    if (existingEntry?.id === applicant.id) {
      return existingEntry
    }

    // The Worker has checked the token, but the user may have been erased since then.
    const erasedEntry = this.#erasedEntry(userId)
    if (erasedEntry !== undefined && isRevoked(applicant, this.userState(userId))) {
      return 'token-stale'
    }

    const outcome = applyEnrolment(existingEntry, applicant, request, Date.now())
    if (isEnrolRefusal(outcome)) {
      return outcome
    }

    // An identity may be derived from a versioned secret, in which case this login has reserved a
    // new version for the replacement. That version must become current together with the new
    // identity. `replaces` is 'any' for a new replacement, and a list when repeating one from
    // another edge.
    const isNewReplacement = request.replaces === 'any'
    if (isNewReplacement) {
      this.#changeLogins(userId, (logins) => finishReplacement(logins, loggedInAtMs))
    }

    // An erased user who returns with the same identity must not revive those that it had replaced.
    const entry = erasedEntry?.id === applicant.id ? erasedEntry : outcome
    this.#put(entryKey(userId), entry)
    if (erasedEntry !== undefined) {
      this.#storage.kv.delete(erasedKey(userId))
    }

    return entry
  }

  /**
   * Takes the user out of the directory, but keeps what is needed to refuse their old tokens and
   * keys. Call this only after a revocation has reached all objects with the user's sockets.
   */
  eraseUser(userId: string): readonly PeerId[] {
    this.#sockets.forget(userId)

    const { entry, tokensValidFromMs } = this.userState(userId)
    if (entry !== undefined) {
      const { note: _, ...remains } = entry
      this.#storage.kv.put(erasedKey(userId), remains)
      this.#storage.kv.put(earlyRevocationKey(userId), tokensValidFromMs)
      this.#storage.kv.delete(entryKey(userId))
    }

    const erasedEntry = this.#erasedEntry(userId)
    return erasedEntry === undefined ? [] : [erasedEntry.id, ...erasedEntry.previousIds]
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

  isGuest(id: PeerId): boolean {
    return this.#storage.kv.get<boolean>(`guest/${id}`) === true
  }

  addGuest(id: PeerId): void {
    this.#put(`guest/${id}`, true)
  }

  // ---- logins -----------------------------------------------------------------------------------

  logins(userId: string): Logins {
    return this.#storage.kv.get<Logins>(loginsKey(userId)) ?? NO_LOGINS
  }

  /** Decides whether a visit may have a token. */
  recordVisit(userId: string, visit: Visit): VisitOutcome {
    const loginsBefore = this.logins(userId)
    const loginsAfter = admitVisit(loginsBefore, visit)
    if (isVisitRefusal(loginsAfter)) {
      return { kind: 'refused', reason: loginsAfter }
    }

    // Most visits change nothing, and `admitVisit` then returns the object that it was given.
    if (loginsAfter !== loginsBefore) {
      this.#put(loginsKey(userId), loginsAfter)
    }

    return describeVisit(loginsAfter, visit, this.entry(userId)?.id)
  }

  endLogin(userId: string, login: LoginId): void {
    this.#changeLogins(userId, (logins) => withLoginEnded(logins, login))
  }

  /**
   * Ends the logins that began up to this time. Returns false, and ends nothing, if they are
   * untracked, which means that the application does not tell us when they began.
   */
  endAllLogins(userId: string, untilMs: number): boolean {
    if (this.logins(userId).isUntracked) {
      return false
    }

    this.#changeLogins(userId, (logins) => withAllLoginsEnded(logins, untilMs))
    return true
  }

  /** `change` returns the same object if there is nothing to write. */
  #changeLogins(userId: string, change: (logins: Logins) => Logins): void {
    const before = this.logins(userId)
    const after = change(before)

    if (after !== before) {
      this.#put(loginsKey(userId), after)
    }
  }

  // ---- revocation -------------------------------------------------------------------------------

  /**
   * Revokes the user's tokens that were issued before `beforeMs`. `isKeyExposed` means that someone
   * who is losing access still has the identity's private key.
   */
  revokeTokens(userId: string, beforeMs: number, options: { isKeyExposed: boolean }): void {
    const { entry, tokensValidFromMs } = this.userState(userId)

    // A user without an entry has no identity that could be exposed, so only the time is stored.
    if (entry === undefined) {
      if (beforeMs > tokensValidFromMs) {
        this.#put(earlyRevocationKey(userId), beforeMs)
      }

      return
    }

    const tokensFromMs = Math.max(tokensValidFromMs, beforeMs)
    const isNewlyExposed = options.isKeyExposed && !entry.isKeyExposed
    if (tokensFromMs > entry.tokensFromMs || isNewlyExposed) {
      const isKeyExposed = entry.isKeyExposed || options.isKeyExposed
      this.#put(entryKey(userId), { ...entry, tokensFromMs, isKeyExposed })
    }
  }

  /** Checks the token with which a socket was admitted to another Durable Object. */
  async checkToken(tokenInfo: TokenInfo, object: ObjectAddress): Promise<TokenStatus> {
    let status = this.#checkTokenNow(tokenInfo, object)

    // The user's list of objects is full, so we drop some unused ones, and retry.
    // Other sockets may take the places first.
    while (status === 'too-many-open' && (await this.#sockets.dropUnused(tokenInfo.userId))) {
      status = this.#checkTokenNow(tokenInfo, object)
    }

    if (status !== 'valid') {
      return status
    }

    return (await this.#sockets.repeatRecentBan(tokenInfo.userId, object)) ? 'valid' : 'busy'
  }

  /**
   * Checks a token, and records that the object has a socket of this user, so that later
   * revocations reach it. This is synchronous, so that no revocation can come between the two.
   */
  #checkTokenNow(tokenInfo: TokenInfo, object: ObjectAddress): TokenStatus {
    if (isRevoked(tokenInfo, this.userState(tokenInfo.userId))) {
      return 'revoked'
    }

    return this.#sockets.add(tokenInfo, object)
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

  refillSocketRate(userId: string, { isByServer }: { isByServer: boolean }): void {
    this.#sockets.refillRate(userId, isByServer)
  }

  announceBan(userId: string, knownEverywhereAtMs: number): Promise<number> {
    return this.#sockets.announceBan(userId, knownEverywhereAtMs)
  }

  // ---- records that exist once in a network, each in one fixed shard ----------------------------

  /**
   * Counts a voucher against the daily quota of all `quotaHolders`: the sponsor, and its user or IP
   * address. Returns false, and counts nothing, if that would exceed a quota.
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

  // Nobody revokes the application's server, and it works for all users, so it has no user's limits.
  checkToken: async ({ env, network, tokenInfo, object }) =>
    isServerUser(tokenInfo)
      ? 'valid'
      : directoryShard(env, network, tokenInfo.userId).checkToken(tokenInfo, object),

  async announceBan({ env, network, id, knownEverywhereAtMs }) {
    const owner = await findOwner(env, network, id)
    if (owner === undefined || owner.isErased) {
      return 0
    }

    return directoryShard(env, network, owner.userId).announceBan(owner.userId, knownEverywhereAtMs)
  },
}
