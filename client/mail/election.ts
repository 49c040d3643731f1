// Elects the leader among the tabs of one identity: the tab that owns the mailbox connection, the outbox and the encryption keys.
//
// The leader is whoever holds a lock. That is not enough in a browser, where a tab can stop at any moment and continue much later with the
// keys that it had in memory. So there are three mechanisms:
//
// 1. A tab that is about to be frozen or cached releases the lock, and asks for it again when it resumes.
// 2. A tab may also stop without any event. The followers therefore ping the leader, and steal the lock if it stays silent.
// 3. Neither of these makes anything safe: for a moment, two tabs may both believe that they lead. Safety comes from fencing. A new leader
//    raises a fence in the storage before it reads anything, and from then on the database itself refuses the commits of earlier leaders.
//    Mail commits before it sends or acknowledges an envelope, so a former leader cannot do any harm.

import { type Alarm, nowMs, type Storage, setAlarm } from '../core/index.ts'

export interface ElectionListener {
  /** This tab leads until `term` is aborted. It must write through `storage` only. */
  elected(storage: Storage, term: AbortSignal): void
  /** Asks the leader for a sign of life. Its answer is passed to `leaderAnswered`. */
  ping(): void
  /** The lock or the storage failed. The election is repeated after a pause. */
  failed(problem: unknown): void
}

const LOCK = 'tab'
const PING_INTERVAL_MS = 2_000
/** Pings are counted instead of time, so that a follower that was itself asleep does not blame the leader. */
const UNANSWERED_PINGS_MAX = 3
const RETRY_MS = 5_000

export class Election {
  readonly #storage: Storage
  readonly #listener: ElectionListener
  readonly #watching = new AbortController()
  /** Aborting it withdraws the request for the lock, or releases the lock. */
  #term = new AbortController()
  /** For the next ping, or the next attempt after a failure. */
  #alarm: Alarm | undefined
  #unansweredPings = 0

  constructor(storage: Storage, listener: ElectionListener) {
    this.#storage = storage
    this.#listener = listener
    this.#watchLifecycle()
    void this.#campaign()
  }

  leaderAnswered(): void {
    this.#unansweredPings = 0
  }

  /** Steps down, so that another tab or this one starts again from what is stored. */
  restartLater(): void {
    this.#resign()
    if (!this.#watching.signal.aborted)
      this.#alarm = setAlarm(nowMs() + RETRY_MS, () => void this.#campaign())
  }

  close(): void {
    this.#watching.abort()
    this.#resign()
  }

  #resign(): void {
    this.#alarm?.cancel()
    this.#term.abort()
  }

  async #campaign(steal = false): Promise<void> {
    this.#resign()
    this.#term = new AbortController()
    const { signal } = this.#term
    const onLost = () => void (signal.aborted || this.#campaign())
    this.#unansweredPings = 0
    this.#ping()
    try {
      const release = await this.#storage.lock(LOCK, { signal, steal, onLost })
      if (signal.aborted) return release()
      signal.addEventListener('abort', release)
      this.#alarm?.cancel()
      const commit = await this.#storage.fence(LOCK, onLost)
      if (!signal.aborted) this.#listener.elected({ ...this.#storage, commit }, signal)
    } catch (problem) {
      if (signal.aborted) return // We withdrew the request ourselves.
      this.restartLater()
      this.#listener.failed(problem)
    }
  }

  #ping(): void {
    if (this.#unansweredPings++ === UNANSWERED_PINGS_MAX) return void this.#campaign(true)
    this.#listener.ping()
    // In Node the leader may be another process, which hears no pings and whose lock cannot be stolen.
    if (typeof indexedDB !== 'undefined')
      this.#alarm = setAlarm(nowMs() + PING_INTERVAL_MS, () => this.#ping())
  }

  #watchLifecycle(): void {
    if (typeof document === 'undefined') return
    const until = { signal: this.#watching.signal }
    const resume = () => void (this.#term.signal.aborted && this.#campaign())
    document.addEventListener('freeze', () => this.#resign(), until)
    document.addEventListener('resume', resume, until)
    // A page that ends for good keeps the lock to the last, so that its final commits still succeed.
    addEventListener('pagehide', ({ persisted }) => persisted && this.#resign(), until)
    addEventListener('pageshow', resume, until)
  }
}
