// The endpoints that were in the room before it restarted, according to witnesses. They are kept
// only in memory.
//
// A witness could invent them, and naming a banned peer makes the members replace their keys. So
// each witness has an allowance of its own, which another's inventions cannot use up.

import { concat } from '../../core/base/formats/bytes.ts'
import { toMapKey } from '../../core/base/formats/encoding.ts'
import { RECONNECT_GRACE_MS } from '../../core/base/timeouts.ts'
import { KeyedRateLimiter } from '../../core/base/token-bucket.ts'
import type { RosterMember } from '../../core/wire/frames.ts'
import { AWAITED_MAX, CONNECTIONS_OF_PEER_MAX, PEER_BUCKETS_MAX } from './limits.ts'
import type { Endpoint, Member } from './member.ts'

/** The members wait during the grace period, and may use a shared key for as long after that. */
const AWAITED_MS = 2 * RECONNECT_GRACE_MS

/** Once this many endpoints are awaited, a witness can name only `NAMED_WHEN_CROWDED`. */
const CROWDED_FROM = 4 * AWAITED_MAX
const NAMED_WHEN_CROWDED = 32

const perHour = (count: number) => ({ perSecond: count / 3_600, burst: count })

export interface AwaitedEndpoint extends Endpoint {
  /** When its earliest witness joined. It may read from there, as the witness could tell it all. */
  sinceMs: number
  hasReturned: boolean
  /** The listing with which its ban has been reported. */
  revoked?: RosterMember
  readonly untilMs: number
}

export class Awaited {
  readonly #endpoints = new Map<string, AwaitedEndpoint>()
  readonly #namedByWitness = new KeyedRateLimiter(PEER_BUCKETS_MAX)
  /** How many endpoints of one peer a witness has named. */
  readonly #namedByPair = new KeyedRateLimiter(PEER_BUCKETS_MAX)

  find({ peer, session }: Endpoint): AwaitedEndpoint | undefined {
    return this.#endpoints.get(toMapKey(peer) + toMapKey(session))
  }

  /** Those that have not returned yet. */
  missing(): AwaitedEndpoint[] {
    return [...this.#endpoints.values()].filter(({ hasReturned }) => !hasReturned)
  }

  /** Returns false if the endpoint was awaited already, or if the witness has named too many. */
  add({ peer, session }: Endpoint, witness: Member, nowMs: number): boolean {
    const known = this.find({ peer, session })
    if (known !== undefined) {
      known.sinceMs = Math.min(known.sinceMs, witness.sinceMs)
      return false
    }

    const cost = this.#endpoints.size < CROWDED_FROM ? 1 : AWAITED_MAX / NAMED_WHEN_CROWDED
    const pair = toMapKey(concat([witness.peer, peer]))
    const isAllowed =
      this.#namedByWitness.take(toMapKey(witness.peer), perHour(AWAITED_MAX), cost, nowMs).ok &&
      this.#namedByPair.take(pair, perHour(CONNECTIONS_OF_PEER_MAX), 1, nowMs).ok

    if (isAllowed) {
      this.#endpoints.set(toMapKey(peer) + toMapKey(session), {
        peer: peer.slice(),
        session: session.slice(),
        sinceMs: witness.sinceMs,
        hasReturned: false,
        untilMs: nowMs + AWAITED_MS,
      })
    }

    return isAllowed
  }

  expire(nowMs: number): void {
    for (const [key, { untilMs }] of this.#endpoints) {
      if (untilMs <= nowMs) {
        this.#endpoints.delete(key)
      }
    }
  }
}
