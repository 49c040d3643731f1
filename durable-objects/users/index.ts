// Stores one shard of a network's user directory. protocol/users/directory.ts has the rules.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  type Applicant,
  type DirectoryService,
  type EnrolRequest,
  enrol,
  type UserEntry,
} from '../../protocol/users/directory.ts'
import {
  admitVisit,
  describeVisit,
  endAllLogins,
  endLogin,
  finishReplacement,
  hasEnded,
  type Visit,
  type VisitOutcome,
} from '../../protocol/users/logins.ts'
import { addVoucher } from '../../protocol/users/vouchers.ts'
import type { ObjectFeature } from '../core/feature.ts'
import { markStored } from '../core/storage-events.ts'
import { changeLogins, readLogins } from './logins.ts'

class DirectoryShard implements DirectoryService {
  readonly #storage: DurableObjectStorage

  constructor(ctx: DurableObjectState) {
    this.#storage = ctx.storage
  }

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
    put(this.#storage, `guest/${id}`, true)
  }

  claim(id: PeerId, userId: string, keys?: string) {
    if (keys !== undefined && this.claimant(id) === undefined)
      put(this.#storage, `keys/${id}`, keys)
    return this.claimant(id) ?? put(this.#storage, `peer/${id}`, userId)
  }

  enrol(applicant: Applicant, request: EnrolRequest) {
    const { userId, loggedInAtMs } = applicant
    if (loggedInAtMs !== undefined && hasEnded(this.logins(userId), loggedInAtMs)) {
      return 'token-stale'
    }

    const before = this.entry(userId)
    const after = enrol(before, applicant, request, Date.now())
    if (typeof after === 'string' || after === before) {
      return after
    }

    // The identity and the version of its secret change in one transaction.
    if (request.replaces === 'any') {
      changeLogins(this.#storage, userId, (logins) => finishReplacement(logins, loggedInAtMs))
    }
    return put(this.#storage, userKey(userId), after)
  }

  logins(userId: string) {
    return readLogins(this.#storage, userId)
  }

  visit(userId: string, visit: Visit): VisitOutcome {
    const outcome = changeLogins(this.#storage, userId, (logins) => admitVisit(logins, visit))
    return typeof outcome === 'string'
      ? { kind: 'refused', reason: outcome }
      : describeVisit(outcome, visit, this.entry(userId)?.id)
  }

  endLogin(userId: string, loggedInAtMs: number) {
    changeLogins(this.#storage, userId, (logins) => endLogin(logins, loggedInAtMs))
  }

  endAllLogins(userId: string, nowMs: number) {
    if (this.logins(userId).isUntracked) {
      return false
    }

    changeLogins(this.#storage, userId, (logins) => endAllLogins(logins, nowMs))
    return true
  }

  takeVoucher(accounts: string[], quota: number) {
    const issued = addVoucher(this.#storage.kv.get('vouchers') ?? [], accounts, quota, Date.now())
    return issued !== undefined && put(this.#storage, 'vouchers', issued).length > 0
  }

  revokeTokens(userId: string, beforeMs: number) {
    const entry = this.entry(userId)
    if (entry !== undefined && entry.tokensFromMs < beforeMs)
      put(this.#storage, userKey(userId), { ...entry, tokensFromMs: beforeMs })
  }
}

/** JSON escapes lone surrogates, which would otherwise give two different user ids the same key. */
const userKey = (userId: string) => `user/${JSON.stringify(userId)}`

function put<Value>(storage: DurableObjectStorage, key: string, value: Value): Value {
  storage.kv.put(key, value)
  markStored(storage)
  return value
}

export const users: ObjectFeature = { name: 'users', services: { users: DirectoryShard } }
