// Collects a feature's changes to its storage, and commits them in order.
//
// Changes that are made without an `await` between them share one atomic commit, and a failed
// commit is repeated together with the later changes. So storage always holds a state that memory
// once had.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import { oncePerMicrotask } from '../base/machine-runner.ts'
import type { Commit } from './storage.ts'

/** Nothing tells us when a full disk has space again, so we keep trying. */
const RETRY_BASE_MS = 2_000
const RETRY_MAX_MS = 30_000

export class WriteBuffer {
  /** Why the last commit has failed, if it has. */
  failure: Error | undefined

  readonly #write: Commit
  readonly #onCommit: (failure: Error | undefined) => void
  readonly #changes = new Map<string, Uint8Array | undefined>()
  readonly #commits = new SerialQueue()
  readonly #commitSoon = oncePerMicrotask(() => void this.commit())

  /** What to run once the changes so far are on disk. */
  readonly #actions: (() => void)[] = []

  #failureCount = 0
  #retry: Alarm | undefined
  #isClosed = false

  /** `onCommit` is called after each attempt to write. */
  constructor(write: Commit, onCommit: (failure: Error | undefined) => void) {
    this.#write = write
    this.#onCommit = onCommit
  }

  /** True if every change has been committed. */
  get isEmpty(): boolean {
    return this.#changes.size === 0
  }

  /** An undefined value deletes the entry. After `close`, this does nothing. */
  set(key: string, value: Uint8Array | undefined): void {
    if (!this.#isClosed) {
      this.#changes.set(key, value)
      this.#commitSoon()
    }
  }

  /** Runs the action once all changes so far are on disk, or never if we close first. */
  afterCommit(action: () => void): void {
    this.#actions.push(action)
    this.#commitSoon()
  }

  /** Resolves once all changes so far are on disk, or never if we close first. */
  committed(): Promise<void> {
    return new Promise((resolve) => this.afterCommit(resolve))
  }

  /** Makes one attempt to write the changes now. It never rejects, so read `failure` afterwards. */
  commit(): Promise<void> {
    return this.#commits.run(async () => {
      const actionCount = this.#actions.length
      const isStored = this.isEmpty || (await this.#tryToWrite())

      if (isStored && !this.#isClosed) {
        for (const action of this.#actions.splice(0, actionCount)) {
          action()
        }
      }
    })
  }

  /** Accepts no more changes, and makes a last attempt to write those that it has. */
  close(): Promise<void> {
    this.#isClosed = true
    return this.commit()
  }

  async #tryToWrite(): Promise<boolean> {
    const changes = new Map(this.#changes)
    this.#retry?.cancel()

    try {
      await this.#write(changes)
      this.failure = undefined
      this.#failureCount = 0

      // A key that has changed again during the commit stays for the next one.
      for (const [key, value] of changes) {
        if (this.#changes.get(key) === value) {
          this.#changes.delete(key)
        }
      }
    } catch (error) {
      this.failure = error as Error

      if (!this.#isClosed) {
        const delayMs = backoffMs(this.#failureCount++, RETRY_BASE_MS, RETRY_MAX_MS)
        this.#retry = setAlarm(nowMs() + delayMs, this.#commitSoon)
      }
    }

    this.#onCommit(this.failure)
    return this.failure === undefined
  }
}
