// Runs the handshakes between two peers: it resends their messages, and resolves the case in which
// both peers start one at once (README.md). machine.ts decides when a handshake is needed.
//
// A handshake has three messages, M1, M2 and M3. One that we start is a *dial*, and one that the
// peer starts is an *answer*. The host does the cryptography of each in a *task*. In a large room,
// handshakes queue behind each other, so the timeouts first ask the room's `HandshakeLoad` whether
// a delay is to be expected.
//
// A *path* is a direct connection, or the relay of a room that both peers are in. A handshake
// always runs on a relay. `PathKeys` tracks the paths, sends our messages with backoff, and feeds
// the peer's messages to their tasks.

import { equalBytes } from '../../base/bytes.ts'
import { hasPassed } from '../../base/deadlines.ts'
import type { Role } from '../handshake/session.ts'
import {
  HANDSHAKE_RESEND_MS,
  isResendDue,
  type PathKeys,
  type PathKeysOwner,
  type ResendingTask,
} from './path-keys.ts'
import type { TaskResult } from './types.ts'

/**
 * In a large room the responder does not ask for a lost M3, so the initiator repeats it once if it
 * is unconfirmed for this long.
 */
const M3_REPEAT_MS = 10_000
/**
 * When both peers start a handshake at once, the side that wins the tie-break initially ignores the
 * other side's handshake. Once the winner has sent its first message more than this number of
 * times, it assumes that its messages are being lost, and responds to the other side.
 */
const CROSSED_DIAL_TRIES = 2
/**
 * After this number of unanswered attempts, which take 7 s in total, the current room may be losing
 * messages. The handshake then moves to another shared room, if there is one.
 */
const DIAL_TRIES = 3
/** We abandon the peer's handshake once this many copies of our M2 have gone unanswered. */
const ANSWER_TRIES = 3

export interface Handshake extends ResendingTask {
  readonly path: number
}

/** A handshake that the peer started. */
interface Answer extends Handshake {
  /** The peer's first message, by which we recognize a repetition. */
  readonly m1: Uint8Array
}

/**
 * The dial that produced the session. We keep it so that we can resend M3, until we know that the
 * peer has received it.
 */
interface UnconfirmedDial {
  readonly task: number
  readonly path: number
  readonly m3: Uint8Array | undefined
  /** When we resend M3 unasked. It is set only in a large room. */
  dueAtMs: number | undefined
}

export interface HandshakesOwner extends PathKeysOwner {
  /** The handshake has produced a session, whose id is the handshake's task. */
  onSession(handshake: Handshake, role: Role, nowMs: number): void
  /** Says whether to dial again if no other handshake succeeds. */
  setNeedsKeys(needsKeys: boolean): void
}

export class Handshakes {
  /** True on the side whose handshake continues when both peers dial at once. */
  readonly #winsTies: boolean
  readonly #paths: PathKeys
  readonly #owner: HandshakesOwner
  #dial: Handshake | undefined
  #unconfirmedDial: UnconfirmedDial | undefined
  /**
   * The peer's handshakes, by path. A peer that joins several rooms sends an M1 with each join, but
   * continues only one of them.
   */
  readonly #answers = new Map<number, Answer>()

  constructor(winsTies: boolean, paths: PathKeys, owner: HandshakesOwner) {
    this.#winsTies = winsTies
    this.#paths = paths
    this.#owner = owner
  }

  get isDialing(): boolean {
    return this.#dial !== undefined
  }

  get isAnswering(): boolean {
    return this.#answers.size > 0
  }

  isAnsweringOn(path: number): boolean {
    return this.#answers.has(path)
  }

  /** False from sending M3 until we know that the peer has received it. */
  get isLastDialConfirmed(): boolean {
    return this.#unconfirmedDial === undefined
  }

  resendTimes(): (number | undefined)[] {
    return this.#all().map((handshake) => handshake?.dueAtMs)
  }

  owns(task: number): boolean {
    return this.#all().some((handshake) => handshake?.task === task)
  }

  #all(): (Handshake | UnconfirmedDial | undefined)[] {
    return [this.#dial, this.#unconfirmedDial, ...this.#answers.values()]
  }

  beginDial(path: number): void {
    const task = this.#owner.newTask()
    this.#dial = { task, path, tries: 0 }
    this.#owner.emit({ kind: 'begin', task, as: 'dial', path })
  }

  /** The peer has used the session that this task established, so it has received our M3. */
  confirm(task: number): void {
    if (this.#unconfirmedDial?.task === task) {
      this.#endUnconfirmedDial()
    }
  }

  onPathDown(pathId: number): void {
    if (this.#dial?.path === pathId) {
      this.endDial()
      this.#owner.setNeedsKeys(true)
    }

    this.#endAnswer(pathId)
    if (this.#unconfirmedDial?.path === pathId) {
      this.#endUnconfirmedDial()
    }
  }

  // ---- messages from the peer -------------------------------------------------------------------

  /** Answers a handshake that the peer has started, unless our own takes precedence. */
  onM1(path: number, m1: Uint8Array): void {
    // The peer repeats M1 if our M2 was lost. The task then sends the same M2 again.
    const existing = this.#answers.get(path)
    if (existing !== undefined && equalBytes(existing.m1, m1)) {
      return this.#paths.feed(existing, m1)
    }

    if (this.#dial !== undefined) {
      // Both sides dialled. The tie-break winner's handshake continues, unless its messages do not
      // seem to reach the other side.
      if (this.#winsTies && this.#dial.tries <= CROSSED_DIAL_TRIES) {
        return
      }

      // The winner never abandons its own handshake. The loser abandons its own as soon as the
      // winner's M1 arrives on the same path.
      if (!this.#winsTies && this.#dial.path === path) {
        this.endDial()
      }

      // We will dial again if the peer's handshake fails.
      this.#owner.setNeedsKeys(true)
    }

    this.#endAnswer(path)

    const answer = { task: this.#owner.newTask(), path, m1, tries: 0 }
    this.#answers.set(path, answer)
    this.#owner.emit({ kind: 'begin', task: answer.task, as: 'answer', path })
    this.#paths.feed(answer, m1)
  }

  onM2(path: number, m2: Uint8Array): void {
    const dialOnPath = [this.#dial, this.#unconfirmedDial].find((dial) => dial?.path === path)
    this.#paths.feed(dialOnPath, m2)
  }

  onM3(path: number, m3: Uint8Array): void {
    this.#paths.feed(this.#answers.get(path), m3)
  }

  // ---- results of tasks -------------------------------------------------------------------------

  onResult(task: number, result: TaskResult, nowMs: number): void {
    if (task === this.#dial?.task) {
      return this.#onDialResult(this.#dial, result, nowMs)
    }

    for (const answer of this.#answers.values()) {
      if (task === answer.task) {
        return this.#onAnswerResult(answer, result, nowMs)
      }
    }

    // The peer has repeated M2, so our M3 was lost.
    if (task === this.#unconfirmedDial?.task && result.kind === 'repeat') {
      this.#transmit(this.#unconfirmedDial.path, result.bytes)
    }
  }

  #onDialResult(dial: Handshake, result: TaskResult, nowMs: number): void {
    switch (result.kind) {
      case 'send':
        return this.#paths.send(dial, dial.path, result.bytes, nowMs, result.isSent)

      case 'established':
        this.#completeDial(dial, result.reply)
        return this.#owner.onSession(dial, result.role, nowMs)

      case 'impossible':
        this.endDial()
        this.#owner.setNeedsKeys(false)
        return
    }
  }

  /** Sends M3, and keeps the dial until a record from the peer shows that M3 has arrived. */
  #completeDial({ task, path }: Handshake, m3: Uint8Array | undefined): void {
    if (m3 !== undefined) {
      this.#transmit(path, m3)
    }

    // If both handshakes finish at once, both peers must end up with the same keys. The winner
    // therefore ends the peer's handshakes, while the loser keeps answering.
    if (this.#winsTies) {
      this.#endAllAnswers()
    }

    // The task lives on, because the peer may repeat its M2.
    this.#dial = undefined
    this.#endUnconfirmedDial()
    this.#unconfirmedDial = { task, path, m3, dueAtMs: undefined }
  }

  #onAnswerResult(answer: Answer, result: TaskResult, nowMs: number): void {
    switch (result.kind) {
      case 'send':
        return this.#paths.send(answer, answer.path, result.bytes, nowMs)

      case 'repeat':
        return this.#transmit(answer.path, result.bytes)

      case 'established':
        this.#endAllAnswers()
        return this.#owner.onSession(answer, result.role, nowMs)

      case 'impossible':
        return this.#endAnswer(answer.path)

      case 'drop': {
        // Once we have sent M2, a forged message must not end the handshake, because the real M3
        // may still arrive.
        const hasSentM2 = answer.message !== undefined
        if (!hasSentM2) {
          this.#endAnswer(answer.path)
        }
      }
    }
  }

  // ---- timeouts ---------------------------------------------------------------------------------

  /**
   * Called when a task has established a session. Usually the responder asks for a lost M3 by
   * repeating M2. In a large room it waits much longer, so we schedule a repetition ourselves.
   */
  scheduleM3Repeat(task: number, nowMs: number): void {
    const dial = this.#unconfirmedDial
    const repeatAtMs = nowMs + M3_REPEAT_MS
    if (dial?.task === task && this.#paths.loadOn(dial.path)?.mayBeQueued(nowMs, repeatAtMs)) {
      dial.dueAtMs = repeatAtMs
    }
  }

  onWake(sessionSinceMs: number, nowMs: number): void {
    if (isResendDue(this.#dial, nowMs)) {
      this.#retryDial(this.#dial, nowMs)
    }

    if (hasPassed(this.#unconfirmedDial?.dueAtMs, nowMs)) {
      this.repeatM3(sessionSinceMs, nowMs)
    }

    for (const answer of this.#answers.values()) {
      if (isResendDue(answer, nowMs)) {
        this.#retryAnswer(answer, nowMs)
      }
    }
  }

  /** Resends our unanswered M1, or after several tries starts afresh in another shared room. */
  #retryDial(dial: Handshake, nowMs: number): void {
    const otherRelay = dial.tries >= DIAL_TRIES ? this.#paths.relayAfter(dial.path) : undefined

    if (otherRelay !== undefined) {
      this.endDial()
      this.beginDial(otherRelay.id)
    } else if (dial.message !== undefined) {
      this.#paths.send(dial, dial.path, dial.message, nowMs)
    }
  }

  /**
   * No M3 has arrived. Depending on the room's load and our tries, we wait, give up or resend M2.
   */
  #retryAnswer(answer: Answer, nowMs: number): void {
    const { path, message, tries, sinceMs = nowMs } = answer

    if (this.#paths.loadOn(path)?.mayBeQueued(sinceMs, nowMs)) {
      // The initiator repeats M1 or M3 if one of them goes unanswered, and it knows better than we
      // do whether it is overloaded.
      answer.dueAtMs = nowMs + HANDSHAKE_RESEND_MS
    } else if (message === undefined || tries >= ANSWER_TRIES) {
      this.#endAnswer(path)
    } else {
      this.#paths.send(answer, path, message, nowMs)
    }
  }

  /**
   * Sends M3 again if the peer may lack it, or postpones that while our other handshakes are
   * advancing.
   */
  repeatM3(sessionSinceMs: number, nowMs: number): void {
    const dial = this.#unconfirmedDial
    if (dial === undefined) {
      return
    }

    if (this.#paths.loadOn(dial.path)?.isQueuedHere(sessionSinceMs, nowMs)) {
      dial.dueAtMs = nowMs + M3_REPEAT_MS
      return
    }

    dial.dueAtMs = undefined
    if (dial.m3 !== undefined) {
      this.#transmit(dial.path, dial.m3)
    }
  }

  // ---- ending handshakes ------------------------------------------------------------------------

  endDial(): void {
    if (this.#dial !== undefined) {
      this.#owner.emit({ kind: 'end', task: this.#dial.task })
      this.#dial = undefined
    }
  }

  #endUnconfirmedDial(): void {
    if (this.#unconfirmedDial !== undefined) {
      this.#owner.emit({ kind: 'end', task: this.#unconfirmedDial.task })
      this.#unconfirmedDial = undefined
    }
  }

  #endAnswer(path: number): void {
    const answer = this.#answers.get(path)
    if (answer !== undefined) {
      this.#owner.emit({ kind: 'end', task: answer.task })
      this.#answers.delete(path)
    }
  }

  #endAllAnswers(): void {
    for (const path of this.#answers.keys()) {
      this.#endAnswer(path)
    }
  }

  #transmit(path: number, bytes: Uint8Array): void {
    this.#owner.emit({ kind: 'transmit', path, bytes })
  }
}
