// Our side of one exchange of keys with a peer. This class repeats our message until the peer
// answers. For the cryptography and the sending, it emits effects to the *host*, the code that runs
// the key exchange's machine (machine.ts).
//
// In a large room, handshakes queue behind each other, so a late answer does not mean that our
// message was lost. A path through a room therefore has a `load`, which estimates that queue.

import { backoffMs } from '../../base/backoff.ts'
import type { PathState } from './path-table.ts'
import type { KeyExchangeEffect, TaskGoal } from './types.ts'

/** An unanswered message is resent after this time, with exponential backoff up to the maximum. */
const RESEND_MS = 1_000
const RESEND_MAX_MS = 8_000

export type BeginTask = (goal: TaskGoal, path: PathState) => Task

export class Task {
  readonly id: number
  /** The route on which the exchange runs. */
  readonly path: PathState
  /** How often we have sent our message. It is 0 while the host is still creating it. */
  tries = 0
  firstSentAtMs: number | undefined
  /** When the machine should call `resend`, or give up. */
  dueAtMs: number | undefined
  #message: Uint8Array | undefined
  readonly #emit: (effect: KeyExchangeEffect) => void

  /** Asks the host to begin the task. */
  constructor(
    id: number,
    goal: TaskGoal,
    path: PathState,
    emit: (effect: KeyExchangeEffect) => void,
  ) {
    this.id = id
    this.path = path
    this.#emit = emit
    emit({ kind: 'beginTask', taskId: id, pathId: path.id, goal })
  }

  /** Has the host process a message from the peer. */
  receive(bytes: Uint8Array): void {
    this.#emit({ kind: 'passToTask', taskId: this.id, bytes })
  }

  /** Sends a message that needs an answer, and schedules its repetition. */
  send(message: Uint8Array, nowMs: number): void {
    // If we have sent it before, that copy may still be queued behind our handshakes with the other
    // members. Another one would only lengthen the queue, so we wait instead.
    const { firstSentAtMs, path } = this
    if (firstSentAtMs !== undefined && path.load?.isBehindOurHandshakes(firstSentAtMs, nowMs)) {
      return this.postpone(nowMs)
    }

    if (firstSentAtMs !== undefined) {
      this.#emit({ kind: 'overdue' })
    }

    this.markSent(message, nowMs)
    this.sendOnce(message)
  }

  resend(nowMs: number): void {
    if (this.#message !== undefined) {
      this.send(this.#message, nowMs)
    }
  }

  /** Like `send`, but transmits nothing. Use it for a message that is already on its way. */
  markSent(message: Uint8Array, nowMs: number): void {
    // The load counts each new step of a handshake, but no repetitions.
    if (this.firstSentAtMs === undefined) {
      this.firstSentAtMs = nowMs
      this.path.load?.recordProgress(nowMs)
    }

    this.#message = message
    this.dueAtMs = nowMs + backoffMs(this.tries, RESEND_MS, RESEND_MAX_MS)
    this.tries++
  }

  /** Waits a little longer for the answer, without using up a try. */
  postpone(nowMs: number): void {
    this.dueAtMs = nowMs + RESEND_MS
  }

  /** Sends a message once, and schedules no repetition. */
  sendOnce(bytes: Uint8Array): void {
    this.#emit({ kind: 'transmit', pathId: this.path.id, bytes })
  }

  end(): void {
    this.#emit({ kind: 'endTask', taskId: this.id })
  }
}
