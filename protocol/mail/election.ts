// The tabs of one device share its stored keys and messages, so only one of them, the *leader*, may
// send and receive mail. This state machine elects it. The leader is the tab that holds a lock, and
// the other tabs are *followers*. Node processes that share an identity count as its tabs.
//
// A lock alone is not enough, because a tab can be suspended at any moment and resume much later
// with stale keys in memory. So there are three mechanisms:
//
// 1. A tab that is about to be frozen or cached releases the lock, and requests it again when it
//    resumes.
// 2. A tab can also stop without any event, so followers ping the leader and steal the lock if it
//    stays silent.
// 3. Two tabs may still briefly both believe that they lead. So the storage rejects the writes of
//    all but the newest leader, which client/mail/election.ts takes care of.

import type { Machine } from '../core/base/machine-interface.ts'

export const PING_INTERVAL_MS = 2_000
/**
 * Number of unanswered pings after which the leader is presumed dead. We count pings rather than
 * time, so that a follower that was itself suspended does not depose a healthy leader.
 */
export const UNANSWERED_PINGS_MAX = 3
/** The pause between a failure and the next request for the lock. */
export const ELECTION_RETRY_MS = 5_000

export type ElectionInput =
  /** The tab has opened or resumed. */
  | { readonly kind: 'start' }
  /** The tab is about to be frozen, or put into the back/forward cache. */
  | { readonly kind: 'suspend' }
  | { readonly kind: 'lockAcquired' }
  /** Another tab has stolen the lock. */
  | { readonly kind: 'lockLost' }
  /** The leader has replied to a ping, or has announced itself. */
  | { readonly kind: 'leaderAnswered' }
  /** The lock or the storage has failed. */
  | { readonly kind: 'failed' }
  | { readonly kind: 'close' }
  | { readonly kind: 'wake' }

export type ElectionEffect =
  | { readonly kind: 'requestLock'; readonly steal: boolean }
  /** Releases the lock or withdraws the request for it. The host reports nothing more about it. */
  | { readonly kind: 'resign' }
  | { readonly kind: 'ping' }

export class ElectionMachine implements Machine<ElectionInput, ElectionEffect> {
  #state: 'resigned' | 'following' | 'leading' | 'closed' = 'resigned'
  #unansweredPings = 0
  /** The time of a follower's next ping, or of the next attempt after a failure. */
  #wakeAtMs: number | undefined

  get wakeAtMs(): number | undefined {
    return this.#wakeAtMs
  }

  receive(input: ElectionInput, nowMs: number): readonly ElectionEffect[] {
    if (this.#state === 'closed') {
      return []
    }

    switch (input.kind) {
      case 'start':
        return this.#state === 'resigned' ? this.#campaign(nowMs, { steal: false }) : []

      case 'lockLost':
        return this.#campaign(nowMs, { steal: false })

      case 'lockAcquired':
        this.#state = 'leading'
        this.#wakeAtMs = undefined
        return []

      case 'leaderAnswered':
        this.#unansweredPings = 0
        return []

      case 'suspend':
        return this.#resign('resigned')

      case 'failed':
        return this.#resign('resigned', nowMs + ELECTION_RETRY_MS)

      case 'close':
        return this.#resign('closed')

      case 'wake':
        return this.#wake(nowMs)
    }
  }

  #wake(nowMs: number): ElectionEffect[] {
    if (this.#wakeAtMs === undefined || nowMs < this.#wakeAtMs) {
      return []
    }

    // The pause after a failure is over.
    if (this.#state === 'resigned') {
      return this.#campaign(nowMs, { steal: false })
    }

    if (this.#unansweredPings === UNANSWERED_PINGS_MAX) {
      return this.#campaign(nowMs, { steal: true })
    }

    return [this.#ping(nowMs)]
  }

  /** Drops any earlier claim, and queues for the lock as a follower. */
  #campaign(nowMs: number, { steal }: { steal: boolean }): ElectionEffect[] {
    this.#state = 'following'
    this.#unansweredPings = 0

    return [{ kind: 'resign' }, this.#ping(nowMs), { kind: 'requestLock', steal }]
  }

  #ping(nowMs: number): ElectionEffect {
    this.#unansweredPings++
    this.#wakeAtMs = nowMs + PING_INTERVAL_MS

    return { kind: 'ping' }
  }

  #resign(state: 'resigned' | 'closed', retryAtMs?: number): ElectionEffect[] {
    this.#state = state
    this.#wakeAtMs = retryAtMs

    return [{ kind: 'resign' }]
  }
}
