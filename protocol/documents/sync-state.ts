// Tracks how far a client has read a document's *log* (the encrypted edits that the edge stores),
// and what keeps it from reading or writing. It decides whether and when the client reconnects
// after a failure. client/documents/log-sync.ts owns the socket and the timer.
//
// When the client ends a connection, it records an `Interruption`. Its `problem` is a short name
// for the cause, and its `refusal` holds the error that the application gets, if there is one.

import type { WaypostError } from '../core/base/errors.ts'
import type { RequestResult } from './frames.ts'
import { DOCUMENT_RETRY_MS } from './limits.ts'

/** The pause before reconnecting, after a connection has been ended without a problem. */
const RECONNECT_DELAY_MS = 1_000

/** Why the edge has refused an entry. */
export type WriteProblem = 'too-large' | 'quota' | 'read-only'

/** Why a document cannot sync with the edge. */
export type SyncProblem =
  | WriteProblem
  /** The edge does not let us in. The accompanying error says whether that can change. */
  | 'refused'
  /** We are no longer a member, so we never reconnect. */
  | 'removed'
  | 'deleted'
  /** The edge has sent something malformed or forged. */
  | 'unverified'
  /** The document has an entry from a newer version. */
  | 'version-mismatch'
  | 'internal'

/**
 * The edge's answers that keep us from writing. Any other answer means that the entry is stored, or
 * that a later attempt may succeed.
 */
export const PROBLEM_BY_RESULT: Partial<Record<RequestResult, WriteProblem>> = {
  'too-large': 'too-large',
  quota: 'quota',
  'not-allowed': 'read-only',
}

/** An error that has ended the connection, and that the application is told about. */
export interface ConnectionError {
  readonly error: WaypostError
  /** False if a later socket may be accepted, for instance because the document is crowded now. */
  readonly isPermanent: boolean
  /** True if the edge has banned this peer, which says nothing about the document. */
  readonly isBan?: boolean
}

/** Why the client ends a connection. */
export interface Interruption {
  /** Undefined if nothing is wrong, and the client merely has to start over. */
  readonly problem?: SyncProblem | undefined
  /** The details of `problem`, if there is more to tell the application than its name. */
  readonly refusal?: ConnectionError
  /** Replaces the usual pause before the next connection. */
  readonly waitMs?: number
}

export type AfterInterruption = { kind: 'reconnect'; waitMs: number } | { kind: 'give-up' }

type Phase =
  /** There is no connection, or it has yet to read the whole log with a valid key. */
  | 'unsynced'
  /** The client has read everything, and may write. */
  | 'current'
  /** The client was current, and is now reading something long, such as a new snapshot. */
  | 'catching-up'

export class SyncState {
  #phase: Phase = 'unsynced'
  #connectionProblem: SyncProblem | undefined
  #refusal: ConnectionError | undefined
  #writeProblem: WriteProblem | undefined
  #isDeletedForGood = false

  /** True once this connection has read the whole log, even if it has fallen behind since. */
  get hasSyncedOnce(): boolean {
    return this.#phase !== 'unsynced'
  }

  /** True if nothing is left to read right now. The client writes only then. */
  get isCurrent(): boolean {
    return this.#phase === 'current'
  }

  /** Why the last connection was ended. It is cleared once a new one has read some of the log. */
  get connectionProblem(): SyncProblem | undefined {
    return this.#connectionProblem
  }

  /** The error behind `connectionProblem`, if it has one. */
  get refusal(): ConnectionError | undefined {
    return this.#refusal
  }

  /** Why the edge refused our last edits. It is cleared once no edit is left to send. */
  get writeProblem(): WriteProblem | undefined {
    return this.#writeProblem
  }

  /** True if the edge has said that the document's deletion can no longer be undone. */
  get isDeletedForGood(): boolean {
    return this.#isDeletedForGood
  }

  // ---- reading ----------------------------------------------------------------------------------

  /** Call this once a part of the log has been verified and decrypted, so the connection works. */
  clearConnectionProblem(): void {
    this.#connectionProblem = undefined
    this.#refusal = undefined
  }

  recordDeletion({ isDeletionFinal }: { isDeletionFinal: boolean }): void {
    this.#isDeletedForGood = isDeletionFinal
  }

  markCurrent(): void {
    this.#phase = 'current'
  }

  /** Call this when the edge has more for us than it has sent so far. */
  markCatchingUp(): void {
    if (this.#phase === 'current') {
      this.#phase = 'catching-up'
    }
  }

  /** Call this when the connection is lost, or its key is no longer valid. */
  markUnsynced(): void {
    this.#phase = 'unsynced'
  }

  /** Records why the client is about to end its connection, and returns what follows. */
  recordInterruption({ problem, refusal, waitMs }: Interruption): AfterInterruption {
    // A used-up quota is reported as such, whichever step it has interrupted.
    const isQuotaUsedUp = refusal?.error.code === 'quota'
    this.#connectionProblem = isQuotaUsedUp ? 'quota' : problem
    this.#refusal = refusal

    if (refusal?.isPermanent || problem === 'removed') {
      return { kind: 'give-up' }
    }

    const usualWaitMs = problem === undefined ? RECONNECT_DELAY_MS : DOCUMENT_RETRY_MS
    return { kind: 'reconnect', waitMs: waitMs ?? usualWaitMs }
  }

  // ---- writing ----------------------------------------------------------------------------------

  /** The edge has answered our edits. `result` is undefined for a code that is new to us. */
  recordAppendResult(result: RequestResult | undefined): void {
    // A result that is not in the table clears the previous problem.
    this.#writeProblem = result === undefined ? undefined : PROBLEM_BY_RESULT[result]
  }

  /** Call this when no edit is left to append. Another writer may have stored the refused ones. */
  clearWriteProblem(): void {
    this.#writeProblem = undefined
  }
}
