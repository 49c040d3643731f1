// Elects the *leader*, the one tab of this device that runs the outbox and the inbox. The state
// machine in protocol/mail/election.ts makes the decisions. This file connects it to the storage's
// lock and the page's lifecycle events, and reports the result to mail.ts.
//
// A new leader writes a fencing token to storage before reading anything, after which the database
// rejects the commits of earlier leaders. Mail always commits before it sends or acknowledges an
// envelope, so a former leader that still believes that it leads can do no harm.

import {
  type ElectionEffect,
  type ElectionInput,
  ElectionMachine,
} from '../../protocol/mail/election.ts'
import { MachineRunner, type Storage } from '../core/index.ts'

export interface ElectionListener {
  /**
   * This tab is the leader until `term` aborts. It must only write through `storage`, which is
   * fenced.
   */
  onElected(storage: Storage, term: AbortSignal): void
  /** Pings the leader. Call `recordLeaderAnswer` when it replies. */
  ping(): void
  /** The lock or the storage failed. The election is repeated after a pause. */
  onFailure(problem: unknown): void
}

const LOCK = 'tab'

export class Election {
  readonly #storage: Storage
  readonly #listener: ElectionListener
  readonly #runner = new MachineRunner<ElectionInput, ElectionEffect>(
    new ElectionMachine(),
    (effect) => this.#perform(effect),
  )
  readonly #closing = new AbortController()
  /** Aborting this releases the lock, or withdraws the pending request for it. */
  #term: AbortController | undefined

  constructor(storage: Storage, listener: ElectionListener) {
    this.#storage = storage
    this.#listener = listener

    this.#watchLifecycle()
    this.#runner.dispatch({ kind: 'start' })
  }

  recordLeaderAnswer(): void {
    this.#runner.dispatch({ kind: 'leaderAnswered' })
  }

  /** Steps down, so that the next leader (possibly this tab) starts afresh from storage. */
  restartLater(): void {
    this.#runner.dispatch({ kind: 'failed' })
  }

  close(): void {
    this.#closing.abort()
    this.#runner.dispatch({ kind: 'close' })
  }

  #perform(effect: ElectionEffect): void {
    switch (effect.kind) {
      case 'requestLock':
        this.#term = new AbortController()
        void this.#takeLock(this.#term.signal, effect.steal)
        return

      case 'resign':
        return this.#term?.abort()

      case 'ping':
        return this.#listener.ping()
    }
  }

  async #takeLock(term: AbortSignal, steal: boolean): Promise<void> {
    const onLost = () => {
      if (!term.aborted) {
        this.#runner.dispatch({ kind: 'lockLost' })
      }
    }

    try {
      const release = await this.#storage.lock(LOCK, { signal: term, steal, onLost })
      if (term.aborted) {
        return release()
      }

      term.addEventListener('abort', release)
      this.#runner.dispatch({ kind: 'lockAcquired' })

      const commit = await this.#storage.fence(LOCK, onLost)
      if (!term.aborted) {
        this.#listener.onElected({ ...this.#storage, commit }, term)
      }
    } catch (problem) {
      if (term.aborted) {
        return // We withdrew the request ourselves.
      }

      this.restartLater()
      this.#listener.onFailure(problem)
    }
  }

  #watchLifecycle(): void {
    if (typeof document === 'undefined') {
      return
    }

    const suspend = () => this.#runner.dispatch({ kind: 'suspend' })
    const resume = () => this.#runner.dispatch({ kind: 'start' })

    // A page that is being unloaded rather than cached keeps the lock, so that its final commits
    // succeed.
    const onPageHide = ({ persisted }: PageTransitionEvent) => {
      if (persisted) {
        suspend()
      }
    }

    const untilClosed = { signal: this.#closing.signal }
    document.addEventListener('freeze', suspend, untilClosed)
    document.addEventListener('resume', resume, untilClosed)
    globalThis.addEventListener?.('pagehide', onPageHide, untilClosed)
    globalThis.addEventListener?.('pageshow', resume, untilClosed)
  }
}
