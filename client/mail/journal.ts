// Buffers mail's writes to storage, and commits them in order. Callers use `afterCommit` to delay
// anything that others could see, such as sending, until the state behind it is on disk.
//
// Changes that are made without an `await` between them share one atomic commit, and a failed
// commit is retried. So storage always holds a state that memory once had.

import { SerialQueue, sleep } from '../../protocol/core/base/promises.ts'
import { oncePerMicrotask, type Storage } from '../core/index.ts'
import type { Changes } from './storage.ts'

const RETRY_MS = 2_000

export class Journal {
  readonly #storage: Storage
  readonly #commits = new SerialQueue()
  readonly #closing = new AbortController()
  readonly #commitSoon = oncePerMicrotask(() => this.#commits.run(() => this.#commit()))
  readonly #failureListeners: ((problem: unknown) => void)[] = []
  #changes: Changes = new Map()
  /** What to run once the pending changes are on disk. */
  #actions: (() => void)[] = []

  constructor(storage: Storage) {
    this.#storage = storage
  }

  /** Calls the listener each time that a commit fails and will be retried. */
  watchFailures(listener: (problem: unknown) => void): void {
    this.#failureListeners.push(listener)
  }

  /** Deletes the entry if the value is undefined. */
  set(key: string, value: Uint8Array | undefined): void {
    this.#changes.set(key, value)
    this.#commitSoon()
  }

  write(changes: Changes): void {
    for (const [key, value] of changes) {
      this.set(key, value)
    }
  }

  /** Runs the action once all changes so far are on disk, or never if the journal closes first. */
  afterCommit(action: () => void): void {
    this.#actions.push(action)
    this.#commitSoon()
  }

  committed(): Promise<void> {
    return new Promise((resolve) => this.afterCommit(resolve))
  }

  /**
   * Makes a last attempt to commit. That is expected to fail if another tab has taken over the
   * storage, so we tell no listener. The storage's owner (leadership.ts) sees every failure.
   */
  async close(): Promise<void> {
    this.#closing.abort()
    await this.#commits.run(() => this.#commit())
  }

  async #commit(): Promise<void> {
    const { signal } = this.#closing
    const changes = this.#changes
    const actions = this.#actions
    this.#changes = new Map()
    this.#actions = []

    try {
      if (changes.size > 0) {
        await this.#storage.commit(changes)
      }
    } catch (problem) {
      // Put everything back for the next attempt. Newer changes of the same key win.
      this.#changes = new Map([...changes, ...this.#changes])
      this.#actions = [...actions, ...this.#actions]

      if (!signal.aborted) {
        await this.#retryAfterFailure(problem)
      }

      return
    }

    if (signal.aborted) {
      return
    }

    for (const action of actions) {
      action()
    }
  }

  async #retryAfterFailure(problem: unknown): Promise<void> {
    for (const listener of this.#failureListeners) {
      listener(problem)
    }

    // The pause rejects only if we close, and `close` makes its own attempt.
    await sleep(RETRY_MS, this.#closing.signal).then(this.#commitSoon, () => {})
  }
}
