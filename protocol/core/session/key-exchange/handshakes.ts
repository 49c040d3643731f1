// Runs the handshakes between two peers: it resends their messages, and resolves the case in which
// both peers start one at once. machine.ts decides when a handshake is needed.
//
// A handshake has three messages, M1, M2 and M3. One that we start is a *dial*, and one that the
// peer starts is an *answer*. It runs on a *path* through a room that both peers are in. In a large
// room, handshakes queue behind each other, so the timeouts first ask the path's `load` whether a
// message may merely be delayed.
//
// A `Task` is our side of one handshake. Its cryptography runs elsewhere, and reports back through
// `onResult`. `task.send` sends a message and schedules a retry, unlike `task.sendOnce`.
//
// When a peer enters a room, the edge can pass its M1 to all members at once. That M1 is a *hello*.
// The peer continues it only if it later dials on that path.

import { equalBytes } from '../../base/bytes.ts'
import { hasPassed } from '../../base/deadlines.ts'
import type { Role } from '../handshake/session.ts'
import type { PathState, PathTable } from './path-table.ts'
import type { BeginTask, Task } from './task.ts'
import type { TaskResult } from './types.ts'

/**
 * If M3 is lost, the responder normally repeats M2, which makes us resend M3. In a large room it
 * just waits, so we repeat M3 once by ourselves if it is unconfirmed for this long.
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

interface Answer {
  readonly task: Task
  /** The peer's first message, by which we recognize a repetition. */
  readonly m1: Uint8Array
}

/** A dial that has succeeded on our side. We keep it until we know that the peer has our M3. */
interface UnconfirmedDial {
  /** Its `dueAtMs` is when we repeat M3 unasked, which we do only in a large room. */
  readonly task: Task
  readonly m3: Uint8Array
  readonly establishedAtMs: number
}

export interface HandshakesOwner {
  readonly beginTask: BeginTask
  /** The handshake has produced a session, which has the id of its task. */
  onSession(task: Task, role: Role, nowMs: number): void
  /** The platform's cryptography has failed, so dialling again at once would not help. */
  onDialFailed(): void
}

export class Handshakes {
  /** True on the side whose handshake continues when both peers dial at once. */
  readonly #winsTies: boolean
  readonly #paths: PathTable
  readonly #owner: HandshakesOwner
  #dial: Task | undefined
  #unconfirmedDial: UnconfirmedDial | undefined
  /** A peer that enters several rooms sends an M1 in each, but continues only one of them. */
  readonly #answers = new Map<PathState, Answer>()

  constructor(winsTies: boolean, paths: PathTable, owner: HandshakesOwner) {
    this.#winsTies = winsTies
    this.#paths = paths
    this.#owner = owner
  }

  get isRunning(): boolean {
    return this.#dial !== undefined || this.#answers.size > 0
  }

  /** False from sending M3 until we know that the peer has received it. */
  get isConfirmed(): boolean {
    return this.#unconfirmedDial === undefined
  }

  get tasks(): Task[] {
    const answers = [...this.#answers.values()].map(({ task }) => task)
    const tasks = [this.#dial, this.#unconfirmedDial?.task, ...answers]
    return tasks.filter((task) => task !== undefined)
  }

  /** Starts a handshake on this path, unless we should wait for one that is running. */
  dial(path: PathState): void {
    // Each side may be answering a hello that the other never continues. If both waited for that,
    // neither would dial. So the winner of ties waits only for a handshake on this very path.
    const waitsForPeer = this.#winsTies ? this.#answers.has(path) : this.#answers.size > 0
    if (!waitsForPeer) {
      this.#dial ??= this.#owner.beginTask({ kind: 'dial' }, path)
    }
  }

  /** The peer has used this session, so it has received our M3. */
  confirm(sessionId: number): void {
    if (this.#unconfirmedDial?.task.id === sessionId) {
      this.end(this.#unconfirmedDial.task)
    }
  }

  // ---- messages from the peer -------------------------------------------------------------------

  /** Answers a handshake that the peer has started, unless our own takes precedence. */
  onM1(path: PathState, m1: Uint8Array): void {
    // The peer repeats M1 if our M2 was lost. The task then sends the same M2 again.
    const existing = this.#answers.get(path)
    if (existing !== undefined && equalBytes(existing.m1, m1)) {
      return existing.task.receive(m1)
    }

    // If we are dialling too, the tie-break decides which handshake continues:
    //
    //   we win, and our M1 may still arrive   ours: we ignore the peer's M1, on any path
    //   we win, but our M1 seems to be lost   both
    //   we lose, on the same path             the peer's: we abandon our dial
    //   we lose, on another path              both
    //
    // If both continue, `#completeDial` makes sure that the peers end up with the same keys.
    const dial = this.#dial
    if (dial !== undefined && this.#winsTies && dial.tries <= CROSSED_DIAL_TRIES) {
      return
    }

    if (dial?.path === path && !this.#winsTies) {
      this.end(dial)
    }

    this.end(existing?.task)

    const task = this.#owner.beginTask({ kind: 'answer' }, path)
    this.#answers.set(path, { task, m1 })
    task.receive(m1)
  }

  /** Returns the task that handles this message on this path, if there is one. */
  findRecipient(path: PathState, type: 'm2' | 'm3'): Task | undefined {
    if (type === 'm3') {
      return this.#answers.get(path)?.task
    }

    return [this.#dial, this.#unconfirmedDial?.task].find((task) => task?.path === path)
  }

  // ---- results of tasks -------------------------------------------------------------------------

  /** Handles the result of one of `tasks`. */
  onResult(task: Task, result: TaskResult, nowMs: number): void {
    if (result.kind === 'resendReply') {
      task.sendOnce(result.reply)
    } else if (task === this.#dial) {
      this.#onDialResult(task, result, nowMs)
    } else if (task !== this.#unconfirmedDial?.task) {
      // All remaining tasks are answers. An unconfirmed dial has nothing left to do but resend M3.
      this.#onAnswerResult(task, result, nowMs)
    }
  }

  #onDialResult(dial: Task, result: TaskResult, nowMs: number): void {
    switch (result.kind) {
      case 'send':
        return result.wasSentAsHello
          ? dial.markSent(result.bytes, nowMs)
          : dial.send(result.bytes, nowMs)

      case 'established':
        // The initiator always has a reply.
        this.#completeDial(dial, result.reply as Uint8Array, nowMs)
        return this.#owner.onSession(dial, result.role, nowMs)

      case 'failed':
        this.end(dial)
        return this.#owner.onDialFailed()
    }
  }

  /** Sends M3, and keeps the task, because the peer repeats its M2 if M3 is lost. */
  #completeDial(task: Task, m3: Uint8Array, nowMs: number): void {
    task.sendOnce(m3)

    // If both handshakes finish at once, both peers must end up with the keys of the winner's dial.
    // So the winner stops answering, while the loser goes on to complete the winner's handshake.
    if (this.#winsTies) {
      this.#endAllAnswers()
    }

    this.#dial = undefined
    this.end(this.#unconfirmedDial?.task)
    this.#unconfirmedDial = { task, m3, establishedAtMs: nowMs }

    // If the room is large enough to delay a message for this long, the peer will not repeat M2.
    task.dueAtMs = task.path.load?.mayBeQueued(M3_REPEAT_MS) ? nowMs + M3_REPEAT_MS : undefined
  }

  #onAnswerResult(task: Task, result: TaskResult, nowMs: number): void {
    switch (result.kind) {
      case 'send':
        return task.send(result.bytes, nowMs)

      case 'established':
        this.#endAllAnswers()
        this.end(this.#dial)
        return this.#owner.onSession(task, result.role, nowMs)

      case 'failed':
        return this.end(task)

      case 'drop': {
        // Once we have sent M2, a forged message must not end the handshake, because the real M3
        // may still arrive.
        const hasSentM2 = task.tries > 0
        if (!hasSentM2) {
          this.end(task)
        }
      }
    }
  }

  // ---- timeouts ---------------------------------------------------------------------------------

  onWake(nowMs: number): void {
    for (const task of this.tasks.filter(({ dueAtMs }) => hasPassed(dueAtMs, nowMs))) {
      if (task === this.#dial) {
        this.#retryDial(task, nowMs)
      } else if (task === this.#unconfirmedDial?.task) {
        this.repeatM3(nowMs)
      } else {
        this.#retryAnswer(task, nowMs)
      }
    }
  }

  /** Resends our unanswered M1, or after several tries starts afresh in another shared room. */
  #retryDial(dial: Task, nowMs: number): void {
    // `relays` has one path for each shared room. We rotate towards older rooms, and from the
    // oldest, `at(-1)` wraps around to the newest.
    const { relays } = this.#paths
    const nextPath = relays.at(relays.indexOf(dial.path) - 1) ?? dial.path

    if (dial.tries < DIAL_TRIES || nextPath === dial.path) {
      return dial.resend(nowMs)
    }

    this.end(dial)
    this.#dial = this.#owner.beginTask({ kind: 'dial' }, nextPath)
  }

  /** No M3 has arrived. Depending on the room's load and our tries, we wait, give up or resend. */
  #retryAnswer(task: Task, nowMs: number): void {
    const { path, firstSentAtMs = nowMs } = task

    if (path.load?.mayBeQueued(nowMs - firstSentAtMs)) {
      // The initiator repeats M1 or M3 if one of them goes unanswered, and it knows better than we
      // do whether it is overloaded.
      task.postpone(nowMs)
    } else if (task.tries >= ANSWER_TRIES) {
      this.end(task)
    } else {
      task.resend(nowMs)
    }
  }

  /**
   * Sends M3 again if the peer may lack it. If the first copy is probably still queued behind our
   * handshakes with the room's other members, this tries again later instead.
   */
  repeatM3(nowMs: number): void {
    if (this.#unconfirmedDial === undefined) {
      return
    }

    const { task, m3, establishedAtMs } = this.#unconfirmedDial
    if (task.path.load?.isBehindOurHandshakes(establishedAtMs, nowMs)) {
      task.dueAtMs = nowMs + M3_REPEAT_MS
      return
    }

    task.dueAtMs = undefined
    task.sendOnce(m3)
  }

  // ---- ending handshakes ------------------------------------------------------------------------

  /** Ends one of `tasks`. Does nothing if there is none. */
  end(task: Task | undefined): void {
    if (task === undefined) {
      return
    }

    if (task === this.#dial) {
      this.#dial = undefined
    } else if (task === this.#unconfirmedDial?.task) {
      this.#unconfirmedDial = undefined
    } else {
      this.#answers.delete(task.path)
    }

    task.end()
  }

  #endAllAnswers(): void {
    for (const { task } of this.#answers.values()) {
      this.end(task)
    }
  }
}
