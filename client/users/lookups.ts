// Looks up users and keys in the edge's user directory, on behalf of users.ts.
//
// A *pin* is the key that this device has recorded for a user. Each answer of the directory first
// updates the pins, and the result of a lookup is then read from them, so that the edge cannot
// silently change a verified user's key. We also cache recent answers, to avoid repeating requests.
//
// A key's id is the peer id of the identity that has it. A user is *verified* once the application
// has confirmed that user's key, and a new key then needs its approval.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { Pin } from '../../protocol/users/pins.ts'
import type { FeatureHost } from '../core/index.ts'
import { leaseClockMs } from '../core/internals.ts'
import { type DirectoryAnswer, type Query, queryDirectory } from './directory-query.ts'
import type { Pins } from './pins.ts'

/** How long an answer is reused. */
const FOUND_CACHE_MS = 60_000
/** How long a peer counts as unknown. It is short, as the peer may be registering its key. */
const NOT_FOUND_CACHE_MS = 5_000
/** How long a lookup waits for the edge before it falls back to the pin. */
const PIN_FALLBACK_MS = 2_000
const RECENT_MAX = 1_000

/** `noAnswer` means that the edge is slow or unreachable, and that we go on with the pin. */
type Answer = DirectoryAnswer | { readonly kind: 'noAnswer' }

interface RecentLookup {
  /** By `leaseClockMs`, which unlike the monotonic clock also counts while the device sleeps. */
  reusableUntilMs: number
  readonly answer: Promise<Answer>
}

/** Whom a key stands for. */
export type KeyOwner =
  | { readonly kind: 'user'; readonly userId: string }
  /** A peer that may be at this edge without a user. */
  | { readonly kind: 'guest' }
  /** The new key of a verified user. */
  | { readonly kind: 'unapproved' }
  /** No pin has the key. It may be new to the directory, or its user may have replaced it. */
  | { readonly kind: 'unknown' }

/** The sender of mail. `replaced` means that the key was this user's until `replacedAtMs`. */
export type Sender =
  | KeyOwner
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

  /** With `bypassCache`, this always asks the edge, and rejects if that fails. */
  async findByUser(userId: string, { bypassCache = false } = {}): Promise<Pin | undefined> {
    // Our own user's pin is always up to date.
    if (userId !== this.#host.waypost.userId) {
      const query = { userId }
      await (bypassCache ? this.#queryAndPin(query) : this.#queryUnlessRecent(query))
    }

    return this.#pins.table.get(userId)
  }

  async findKeyOwner(keyId: PeerId): Promise<KeyOwner> {
    // Our own key needs no lookup. It has a pin if we have a user, and otherwise we are a guest.
    const isOwn = keyId === this.#host.self.id
    const answer = isOwn ? undefined : await this.#queryUnlessRecent({ peer: keyId })

    const pin = this.#pins.table.findByKey(keyId)
    if (pin === undefined) {
      const isGuest = isOwn || answer?.kind === 'guest'
      return { kind: isGuest ? 'guest' : 'unknown' }
    }

    // The table also finds a pin by a new key that awaits approval.
    return pin.id === keyId ? { kind: 'user', userId: pin.userId } : { kind: 'unapproved' }
  }

  /** Like `findKeyOwner`, but also recognises a key that its user has replaced, and says when. */
  async findSender(keyId: PeerId): Promise<Sender> {
    const { table } = this.#pins
    const owner = await this.findKeyOwner(keyId)
    if (owner.kind === 'guest') {
      return owner
    }

    const isReplaced = table.findOwnerOfReplacedKey(keyId) !== undefined
    if (!isReplaced) {
      return owner
    }

    const replacedAtMs = await this.#findReplacementTime(keyId)

    // While we waited, the application may have approved the user's new key. The table may then no
    // longer attribute the old key to that user, so we ask it again.
    const userId = table.findOwnerOfReplacedKey(keyId)
    if (userId === undefined || replacedAtMs === undefined) {
      return { kind: 'unknown' }
    }

    return { kind: 'replaced', userId, replacedAtMs }
  }

  /** A cached answer may be from before the replacement, in which case we ask the edge again. */
  async #findReplacementTime(keyId: PeerId): Promise<number | undefined> {
    const query = { peer: keyId }
    const readTime = (answer: Answer) => (answer.kind === 'user' ? answer.replacedAtMs : undefined)

    const cachedTime = readTime(await this.#queryUnlessRecent(query))
    return cachedTime ?? readTime(await this.#queryAndPin(query))
  }

  /**
   * Called when a room or topic shows a user with this key. If we have pinned a different key for
   * that user, the user has either replaced the identity or is using a temporary one. Only the
   * directory can tell which, so we ask it once.
   */
  checkUnknownKey(userId: string, keyId: PeerId): void {
    const { table } = this.#pins
    const cacheKey = `${keyId} ${userId}`
    const isUnknownKey = table.get(userId) !== undefined && table.findByKey(keyId) === undefined
    if (!isUnknownKey || this.#checkedKeys.has(cacheKey)) {
      return
    }

    this.#checkedKeys.set(cacheKey, true)
    this.findByUser(userId, { bypassCache: true }).catch((error) => {
      this.#checkedKeys.delete(cacheKey)
      this.#host.report.failure("checking a user's key")(error)
    })
  }

  /**
   * Reuses a recent answer if there is one. Concurrent callers share one promise, so they resume in
   * the order of their calls, and their messages stay in order.
   */
  #queryUnlessRecent(query: Query): Promise<Answer> {
    const cacheKey = JSON.stringify(query)
    const recent = this.#recentLookups.get(cacheKey)
    if (recent !== undefined && leaseClockMs() < recent.reusableUntilMs) {
      return recent.answer
    }

    const answer = this.#queryOrRelyOnPin(query)
    const lookup = { reusableUntilMs: leaseClockMs() + FOUND_CACHE_MS, answer }
    this.#recentLookups.set(cacheKey, lookup)

    // Only an answer that leaves us with a pin is reused for the full time.
    answer.then(
      () => {
        if (this.#findPin(query) === undefined) {
          lookup.reusableUntilMs = leaseClockMs() + notFoundCacheMs(query)
        }
      },
      () => {
        lookup.reusableUntilMs = leaseClockMs() // A failure expires at once.
      },
    )

    return answer
  }

  /** If we already have a pin, a slow or unreachable edge is no error. */
  async #queryOrRelyOnPin(query: Query): Promise<Answer> {
    await this.#pins.refresh() // Another tab may have stored the pin.

    const querying = this.#queryAndPin(query)
    if (this.#findPin(query) === undefined) {
      return querying
    }

    try {
      return await withDeadline(querying, PIN_FALLBACK_MS, () => ({ kind: 'noAnswer' }) as const)
    } catch (error) {
      if (error instanceof WaypostError && ['edge-unreachable', 'quota'].includes(error.code)) {
        return { kind: 'noAnswer' }
      }

      throw error
    }
  }

  /** Asks the directory, and updates the pin from its answer. */
  async #queryAndPin(query: Query): Promise<DirectoryAnswer> {
    const answer = await queryDirectory(this.#host, query)
    if (answer.kind === 'user') {
      await this.#pins.observe(answer.user)
    }

    return answer
  }

  #findPin(query: Query): Pin | undefined {
    const { table } = this.#pins
    return 'peer' in query ? table.findByKey(query.peer) : table.get(query.userId)
  }
}

/** An unknown key is cached briefly, and an unknown user not at all. */
function notFoundCacheMs(query: Query): number {
  const isQueryByKey = 'peer' in query
  return isQueryByKey ? NOT_FOUND_CACHE_MS : 0
}
