// Tracks whether this tab is the *leader*, the one tab of a device that runs the outbox and the
// inbox. It takes part in the election (election.ts), opens a `Leader` when this tab wins, and
// closes it when the tab steps down. The other tabs are *followers*.
//
// Every tab hands its pending work, such as messages to send, to the leader. It does so again
// whenever we call `onLeaderChanged`.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { Storage } from '../core/index.ts'
import { Election } from './election.ts'
import { Leader, type LeaderOptions } from './leader.ts'

/** How long `close()` waits for acknowledgements to leave. The next run sends the rest. */
const CLOSE_WAIT_MS = 1_000

type Role =
  | { readonly kind: 'follower' }
  /** This tab is elected, and is reading its state. `opened` also resolves if that fails. */
  | { readonly kind: 'opening'; readonly opened: Promise<void> }
  | { readonly kind: 'leading'; readonly leader: Leader }

export interface LeadershipListener {
  /** Asks the other tabs whether one of them leads. An answer goes to `recordLeaderAnswer`. */
  ping(): void
  /** This tab must hand its pending work to the leader again. The leader may be this tab. */
  onLeaderChanged(): void
  /** This tab is about to start leading, which the others need to know. */
  onLeading(): void
  /** This tab could not take the lead, or had to give it up. The election is repeated later. */
  onFailure(problem: unknown): void
}

type Options = Omit<LeaderOptions, 'storage' | 'onFatalError'>

export class Leadership {
  readonly #options: Options
  readonly #listener: LeadershipListener
  readonly #election: Election
  #role: Role = { kind: 'follower' }
  #storageProblem: unknown
  #isClosing = false

  constructor(options: Options, listener: LeadershipListener) {
    this.#options = options
    this.#listener = listener
    this.#election = new Election(options.host.storage, {
      onElected: (storage, term) => this.#onElected(storage, term),
      ping: listener.ping,
      onFailure: (problem) => this.#reportFailureToLead(problem),
    })
  }

  get isFollower(): boolean {
    return this.#role.kind === 'follower'
  }

  /** Undefined unless this tab leads, and has read its state. */
  get leader(): Leader | undefined {
    return this.#role.kind === 'leading' ? this.#role.leader : undefined
  }

  /**
   * The latest error that this tab met while it was leading or trying to. It is cleared when a
   * write succeeds, when this tab is elected, or when it hears that another tab leads.
   */
  get storageProblem(): unknown {
    return this.#storageProblem
  }

  /** Resolves once this tab is no longer between its election and leading. */
  async waitWhileOpening(): Promise<void> {
    if (this.#role.kind === 'opening') {
      await this.#role.opened
    }
  }

  /** Called when another tab has answered a ping, or has announced that it was elected. */
  recordLeaderAnswer({ isNew }: { readonly isNew: boolean }): void {
    this.#election.recordLeaderAnswer()

    if (!this.isFollower) {
      return
    }

    // A new leader has not seen our pending work yet. An existing one may have missed it too, if we
    // handed it over during our own failed attempt to lead.
    const hasFailedToLead = this.#storageProblem !== undefined
    if (isNew || hasFailedToLead) {
      this.#storageProblem = undefined
      this.#listener.onLeaderChanged()
    }
  }

  /** From now on this tab keeps its role, and a leader that is still opening will not start. */
  beginClosing(): void {
    this.#isClosing = true
  }

  /** Lets a leader finish its work, and leaves the election. Call `beginClosing` first. */
  async close(): Promise<void> {
    const { leader } = this
    if (leader !== undefined) {
      leader.stopReading()
      await withDeadline(leader.flushAcks(), CLOSE_WAIT_MS, () => {})
      await leader.close()
    }

    this.#election.close()
  }

  /** This tab leads until `term` aborts. `storage` refuses its writes once another tab leads. */
  #onElected(storage: Storage, term: AbortSignal): void {
    if (this.#isClosing) {
      return
    }

    const onFatalError = (problem: unknown) => {
      if (!term.aborted) {
        this.#election.restartLater()
        this.#reportFailureToLead(problem)
      }
    }

    term.addEventListener('abort', () => this.#stepDown())
    this.#storageProblem = undefined

    const options = { ...this.#options, storage: this.#watchWrites(storage, term), onFatalError }
    this.#role = { kind: 'opening', opened: this.#open(options, term).catch(onFatalError) }
  }

  async #open(options: LeaderOptions, term: AbortSignal): Promise<void> {
    const leader = await Leader.open(options)

    // A leader that has not started has no sockets or timers, so we can simply drop it.
    if (term.aborted) {
      return
    }

    this.#role = { kind: 'leading', leader }

    // This hands our pending messages to the leader. We do that even if the client is closing and
    // the leader will never start, so that they are stored.
    this.#listener.onLeaderChanged()

    if (!this.#isClosing) {
      this.#listener.onLeading()
      leader.start()
    }
  }

  #stepDown(): void {
    if (!this.#isClosing) {
      void this.leader?.close()
      this.#role = { kind: 'follower' }
      this.#listener.onLeaderChanged()
    }
  }

  #reportFailureToLead(problem: unknown): void {
    this.#storageProblem = problem
    this.#listener.onFailure(problem)
  }

  /** Returns a storage whose writes update `storageProblem`. */
  #watchWrites(storage: Storage, term: AbortSignal): Storage {
    const commit: Storage['commit'] = async (changes) => {
      try {
        await storage.commit(changes)
        this.#storageProblem = undefined
      } catch (problem) {
        // A former leader's writes are meant to fail.
        if (!term.aborted) {
          this.#storageProblem = problem
        }

        throw problem
      }
    }

    return { ...storage, commit }
  }
}
