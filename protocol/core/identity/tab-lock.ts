// Decides when a tab requests, steals and releases a lock that all tabs of an identity share. Node
// processes that share an identity count as its tabs. The host is client/core/identity/tab-lock.ts.
//
// A plain lock is not enough, because its holder can be suspended at any moment:
//
// 1. A tab that is about to be frozen or cached releases the lock, and requests it again when it
//    resumes.
// 2. A tab can also stop without any event, so the waiting tabs ping the holder, and steal the lock
//    if it stays silent. The holder needs no timer, which a browser would throttle.
//
// Two tabs may therefore briefly both believe that they hold the lock. Work that cannot tolerate
// that must also fence its writes to storage.

import type { Machine } from '../base/machine-interface.ts'

/** The first ping waits this long too, so a lock that nobody else wants causes no messages. */
export const PING_INTERVAL_MS = 2_000
/**
 * Number of unanswered pings after which the holder is presumed dead. We count pings rather than
 * time, so that a tab that was itself suspended does not depose a healthy holder.
 */
export const UNANSWERED_PINGS_MAX = 3
/** The pause between a failure and the next request for the lock. */
export const LOCK_RETRY_MS = 5_000

export type TabLockInput =
  /** The tab wants the lock, or has resumed. */
  | { readonly kind: 'start' }
  /** The tab is about to be frozen, or put into the back/forward cache. */
  | { readonly kind: 'suspend' }
  | { readonly kind: 'acquired' }
  /** The lock has been taken away from us. */
  | { readonly kind: 'lost' }
  /** A waiting tab has sent `ping`, or the holder has sent `pong`. */
  | { readonly kind: 'ping' | 'pong' }
  /** The lock has failed, or the work under it. */
  | { readonly kind: 'failed' }
  | { readonly kind: 'close' }
  | { readonly kind: 'wake' }

export type TabLockEffect =
  | { readonly kind: 'request'; readonly steal: boolean }
  /** Releases the lock or withdraws the request for it. The host reports nothing more about it. */
  | { readonly kind: 'release' }
  /** Sends this to the other tabs. */
  | { readonly kind: 'ping' | 'pong' }

export class TabLockMachine implements Machine<TabLockInput, TabLockEffect> {
  /** The time of the next ping, or of the next request after a failure. */
  wakeAtMs: number | undefined
  #state: 'idle' | 'waiting' | 'stealing' | 'holding' | 'closed' = 'idle'
  #unansweredPings = 0

  receive(input: TabLockInput, nowMs: number): readonly TabLockEffect[] {
    if (this.#state === 'closed') {
      return []
    }

    switch (input.kind) {
      case 'start':
        return this.#state === 'idle' ? this.#request('waiting', nowMs) : []

      case 'lost':
        return this.#request('waiting', nowMs)

      case 'acquired':
        return this.#hold()

      case 'ping':
        return this.#state === 'holding' ? [{ kind: 'pong' }] : []

      case 'pong':
        this.#unansweredPings = 0
        return []

      case 'suspend':
        return this.#release('idle')

      case 'failed':
        return this.#release('idle', nowMs + LOCK_RETRY_MS)

      case 'close':
        return this.#release('closed')

      case 'wake':
        return this.#wake(nowMs)
    }
  }

  #wake(nowMs: number): TabLockEffect[] {
    if (this.wakeAtMs === undefined || nowMs < this.wakeAtMs) {
      return []
    }

    // The pause after a failure is over.
    if (this.#state === 'idle') {
      return this.#request('waiting', nowMs)
    }

    if (this.#unansweredPings === UNANSWERED_PINGS_MAX) {
      return this.#request('stealing', nowMs)
    }

    this.#unansweredPings++
    this.wakeAtMs = nowMs + PING_INTERVAL_MS
    return [{ kind: 'ping' }]
  }

  /** Drops any earlier claim, and asks for the lock. */
  #request(state: 'waiting' | 'stealing', nowMs: number): TabLockEffect[] {
    this.#unansweredPings = 0

    const released = this.#release(state, nowMs + PING_INTERVAL_MS)
    return [...released, { kind: 'request', steal: state === 'stealing' }]
  }

  #hold(): TabLockEffect[] {
    const wasHolderSilent = this.#state === 'stealing' || this.#unansweredPings > 0
    this.#state = 'holding'
    this.wakeAtMs = undefined

    // The other waiting tabs have counted the same silence, and must not blame us for it.
    return wasHolderSilent ? [{ kind: 'pong' }] : []
  }

  #release(state: 'idle' | 'waiting' | 'stealing' | 'closed', wakeAtMs?: number): TabLockEffect[] {
    this.#state = state
    this.wakeAtMs = wakeAtMs

    return [{ kind: 'release' }]
  }
}
