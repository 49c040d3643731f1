// Looks up users and keys in the edge's user directory, on behalf of users.ts.
//
// A *pin* is the key that this device has recorded for a user. Each answer of the directory first
// updates the pins, and the result of a lookup is then read from them, so that the edge cannot
// silently change a verified user's key. We also cache recent answers, to avoid repeating requests.
//
// A key is named by its peer id, and a *guest* is a peer without a user. A user is *verified* once
// the application has confirmed that user's key, and a new key then needs its approval.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import type { Pin } from '../../protocol/users/pins.ts'
import type { FeatureHost } from '../core/index.ts'
import { getAccount, getEdges, leaseClockMs } from '../core/internals.ts'
import type { Pins } from './pins.ts'
import { request } from './requests.ts'

/** How long an answer is reused. */
const FOUND_CACHE_MS = 60_000
/** How long a peer counts as unknown. It is short, as the peer may be registering its key. */
const NOT_FOUND_CACHE_MS = 5_000
/** How long a lookup waits for the edge before it falls back to the pin. */
const PIN_FALLBACK_MS = 2_000
const RECENT_MAX = 1_000

type Query = { readonly userId: string } | { readonly peer: string }

interface DirectoryAnswer {
  readonly user?: UserRecord
  /** The peer needs no user, because its token names none or the edge is open. */
  readonly isGuest?: boolean
  /** When the peer's identity was replaced, if it has been. */
  readonly replacedAtMs?: number
}

/** Stands in for an answer that did not come, so that the caller goes on with its pin. */
const NO_ANSWER: DirectoryAnswer = {}

interface RecentLookup {
  reusableUntilMs: number
  readonly answer: Promise<DirectoryAnswer>
}

/**
 * Whom a key stands for. `unapproved` is the new key of a verified user, and `unknown` is a key
 * that has been replaced or is not in the directory.
 */
export type KeyHolder =
  | { readonly kind: 'user'; readonly userId: string }
  | { readonly kind: 'guest' | 'unapproved' | 'unknown' }

/** The sender of mail. `replaced` means that the key was this user's until `replacedAtMs`. */
export type Sender =
  | KeyHolder
  | { readonly kind: 'replaced'; readonly userId: string; readonly replacedAtMs: number }

export class Lookups {
  readonly #host: FeatureHost
  readonly #pins: Pins
  readonly #recentLookups = new BoundedMap<string, RecentLookup>(RECENT_MAX)
  /** The combinations of a user and a key that have already made us ask the directory. */
  readonly #checkedKeys = new BoundedMap<string, true>(RECENT_MAX)

  constructor(host: FeatureHost, pins: Pins) {
    this.#host = host
    this.#pins = pins
  }

  /** With `isFresh`, this rejects instead of relying on an earlier answer. */
  async findByUser(userId: string, { isFresh = false } = {}): Promise<Pin | undefined> {
    // We ask only to bring the pin up to date. Our own user's pin always is.
    if (userId !== this.#host.waypost.userId) {
      const query = { userId }
      await (isFresh ? this.#queryEdges(query) : this.#lookUp(query))
    }

    return this.#pins.table.get(userId)
  }

  async findByKey(peer: string): Promise<KeyHolder> {
    // Our own key needs no lookup. It has a pin if we have a user, and otherwise we are a guest.
    const isOwn = peer === this.#host.self.id
    const mayBeGuest = isOwn || (await this.#lookUp({ peer })).isGuest

    const pin = this.#pins.table.withKey(peer)
    if (pin === undefined) {
      return { kind: mayBeGuest ? 'guest' : 'unknown' }
    }

    // The table also finds a pin by a new key that awaits approval.
    return pin.id === peer ? { kind: 'user', userId: pin.userId } : { kind: 'unapproved' }
  }

  /** Like `findByKey`, but also recognises a key that its user has replaced, and says when. */
  async findSender(peer: PeerId): Promise<Sender> {
    const { table } = this.#pins
    const holder = await this.findByKey(peer)
    if (holder.kind === 'guest' || table.findFormerUser(peer) === undefined) {
      return holder
    }

    // The key is one that its user has replaced, and we need to know when. A cached answer may be
    // from before the replacement, in which case we ask the edge again.
    const recent = await this.#lookUp({ peer })
    const { replacedAtMs } =
      recent.replacedAtMs === undefined ? await this.#queryEdges({ peer }) : recent

    // The old key stops counting once the application approves the new one, which it may have done
    // while we waited.
    const userId = table.findFormerUser(peer)
    if (userId === undefined || replacedAtMs === undefined) {
      return { kind: 'unknown' }
    }

    return { kind: 'replaced', userId, replacedAtMs }
  }

  /**
   * Called when a room or topic shows a user with this key. If we have pinned a different key for
   * that user, the user has either replaced the identity or is using a temporary one. Only the
   * directory can tell which, so we ask it once.
   */
  checkUnknownKey(userId: string, id: string): void {
    const { table } = this.#pins
    const cacheKey = `${id} ${userId}`
    const isUnknownKey = table.get(userId) !== undefined && table.withKey(id) === undefined
    if (!isUnknownKey || this.#checkedKeys.has(cacheKey)) {
      return
    }

    this.#checkedKeys.set(cacheKey, true)
    this.findByUser(userId, { isFresh: true }).catch((error) => {
      this.#checkedKeys.delete(cacheKey)
      this.#host.report.failure("checking a user's key")(error)
    })
  }

  /**
   * Like `#queryOrUsePin`, but reuses a recent answer. Concurrent callers share one promise, so
   * they resume in the order of their calls, and their messages stay in order.
   */
  #lookUp(query: Query): Promise<DirectoryAnswer> {
    const cacheKey = JSON.stringify(query)
    const recent = this.#recentLookups.get(cacheKey)
    if (recent !== undefined && leaseClockMs() < recent.reusableUntilMs) {
      return recent.answer
    }

    const answer = this.#queryOrUsePin(query)
    const lookup = { reusableUntilMs: leaseClockMs() + FOUND_CACHE_MS, answer }
    this.#recentLookups.set(cacheKey, lookup)

    const reuseOnlyFor = (durationMs: number) => {
      lookup.reusableUntilMs = leaseClockMs() + durationMs
    }

    // Only an answer that has left us with a pin is reused for the full time. An unknown key is
    // cached briefly, and an unknown user or a failure not at all.
    const onAnswer = () => {
      if (this.#findPin(query) === undefined) {
        reuseOnlyFor('peer' in query ? NOT_FOUND_CACHE_MS : 0)
      }
    }
    answer.then(onAnswer, () => reuseOnlyFor(0))

    return answer
  }

  /** Asks the directory. If we already have a pin, a slow or unreachable edge is no error. */
  async #queryOrUsePin(query: Query): Promise<DirectoryAnswer> {
    await this.#pins.refresh()

    const querying = this.#queryEdges(query)
    if (this.#findPin(query) === undefined) {
      return querying
    }

    try {
      return await withDeadline(querying, PIN_FALLBACK_MS, () => NO_ANSWER)
    } catch (error) {
      if (error instanceof WaypostError && ['edge-unreachable', 'quota'].includes(error.code)) {
        return NO_ANSWER
      }

      throw error
    }
  }

  #findPin(query: Query): Pin | undefined {
    const { table } = this.#pins
    return 'peer' in query ? table.withKey(query.peer) : table.get(query.userId)
  }

  /** Asks the edges in turn, because a user may have enrolled at only one of them so far. */
  async #queryEdges(query: Query): Promise<DirectoryAnswer> {
    const { edge, signal } = this.#host
    const edges = getEdges(this.#host)
    signal.throwIfAborted()

    // Without a directory, every key is a guest's and no user exists.
    if (await this.#shouldSkipDirectory(query)) {
      return { isGuest: 'peer' in query }
    }

    const failures: unknown[] = []
    let isGuest = false

    const candidates = edges.working.length > 0 ? edges.working : [edge]
    for (const candidate of candidates) {
      try {
        const answer = await request<DirectoryAnswer>(
          candidate,
          `v1/users?${new URLSearchParams(query)}`,
        )
        if (answer.user !== undefined) {
          await this.#pins.observe(answer.user)
          return answer
        }

        isGuest ||= answer.isGuest === true
      } catch (error) {
        failures.push(error)
      }
    }

    // An edge that failed may know the user, so we cannot say that there is none.
    if (failures.length > 0 && !isGuest) {
      throw failures[0]
    }

    return { isGuest }
  }

  /**
   * Returns true if there is no directory to ask. Only a *closed* edge, which restricts access, has
   * users. A client with neither a token nor a user is probably on an open edge, so it checks that
   * first.
   */
  async #shouldSkipDirectory(query: Query): Promise<boolean> {
    const { edge, waypost } = this.#host
    if (getAccount(this.#host).hasToken || waypost.userId !== undefined) {
      return false
    }

    const info = await withDeadline(edge.info(), PIN_FALLBACK_MS, () => undefined)

    // The edge has not answered in time. We then treat a key as that of a guest, but still look up
    // a user id.
    if (info === undefined) {
      return 'peer' in query
    }

    return !info.checksAccess
  }
}
