// Decides when two peers run a handshake, which path carries it, and how the resulting keys are
// extended to their other paths.
//
// The machine does no cryptography itself. Instead, it has the host begin a *task*. A task is one
// side of a handshake (dial or answer), or one side of the exchange that adds a path (join or
// accept). The machine passes the peer's messages to that task with `feed` effects, and receives
// the outcome as a `result` input. A handshake always runs over a relay path. Every other path,
// including a direct connection, is then added to the session with a short exchange called a
// *join* (path-keys.ts). M1, M2 and M3 are the three messages of a handshake. README.md covers the
// case where both peers dial at once.
//
// A handshake that we start is a *dial*, and one that the peer starts is an *answer*. A *record* is
// a message that is encrypted with the session's keys. In a large room, handshakes queue behind
// each other, so the timeouts first ask the room's `HandshakeLoad` if a delay is to be expected.
//
// Invariants
// 1. At most one session is current, and records are encrypted only under that session.
// 2. We have at most one outgoing handshake in progress, and at most one incoming handshake per
//    path. Each handshake is eventually established or abandoned.
// 3. A path's number, if it has one, always belongs to the current session.
// 4. A message cannot tear down a working session or path unless its sender has proved that it
//    holds the peer's keys.

import { equalBytes } from '../../base/bytes.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { DAY_MS } from '../../base/units.ts'
import type { MessageType } from '../handshake/header.ts'
import type { Role } from '../handshake/session.ts'
import type { HandshakeLoad } from './handshake-load.ts'
import {
  HANDSHAKE_RESEND_MS,
  isDue,
  PathKeys,
  type ResendingTask,
  type SessionState,
} from './path-keys.ts'
import type { KeyExchangeEffect, KeyExchangeInput, TaskResult } from './types.ts'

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
/** Peers repeat the handshake after this time, which limits how long a stolen session is useful. */
export const SESSION_LIFE_MS = DAY_MS
/**
 * If messages are waiting and the initiator has not joined any path after this time, the responder
 * starts a new handshake itself.
 */
const PATH_JOIN_WAIT_MS = 3_000

/**
 * Unanswered messages cause at most one handshake in this time. An overloaded peer looks like one
 * that has lost its keys, and each handshake adds to its load, because all paths are joined again
 * and all unacknowledged data is resent.
 */
const RENEWAL_PAUSE_MS = 30_000

interface KeyExchangeConfig {
  /**
   * True on exactly one side, which wins the tie-break: when both peers dial at once, that side's
   * handshake continues.
   */
  readonly wins: boolean
}

/** A handshake in progress. It is called a *dial* if we started it. */
interface Handshake extends ResendingTask {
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

export class KeyExchangeMachine implements Machine<KeyExchangeInput, KeyExchangeEffect> {
  readonly #config: KeyExchangeConfig
  readonly #paths: PathKeys
  #session: SessionState | undefined
  #dial: Handshake | undefined
  #unconfirmedDial: UnconfirmedDial | undefined
  /**
   * The peer's handshakes, by path. A peer that joins several rooms sends an M1 with each join, but
   * continues only one of them.
   */
  readonly #answers = new Map<number, Answer>()
  /** True from the moment that we need keys until a path has them. */
  #needsKeys = false
  /** True if the session must be replaced. */
  #isSessionStale = false
  /** When to start a handshake if the peer has not joined a path by then. */
  #joinDeadlineMs: number | undefined
  /** The earliest time at which unanswered records may cause another handshake. */
  #nextRenewalAllowedAtMs = 0
  #lastTask = 0
  #effects: KeyExchangeEffect[] = []

  constructor(config: KeyExchangeConfig) {
    this.#config = config
    this.#paths = new PathKeys({
      newTask: () => ++this.#lastTask,
      emit: (effect) => this.#emit(effect),
    })
  }

  /**
   * True while a handshake or a join is in progress. Records that cannot be decrypted yet may
   * become readable when it completes.
   */
  get isBusy(): boolean {
    return this.#dial !== undefined || this.#answers.size > 0 || this.#paths.isJoining
  }

  get wakeAtMs(): number | undefined {
    const times = [
      this.#dial?.dueAtMs,
      this.#unconfirmedDial?.dueAtMs,
      this.#joinDeadlineMs,
      ...this.#paths.resendTimes(),
    ]
    for (const answer of this.#answers.values()) {
      times.push(answer.dueAtMs)
    }

    // A session's expiry matters only if we can start a handshake, and are not already due to.
    if (this.#paths.newestRelay !== undefined && !this.#isSessionStale) {
      times.push(this.#sessionExpiresAtMs)
    }

    const deadlines = times.filter((time) => time !== undefined)
    return deadlines.length === 0 ? undefined : Math.min(...deadlines)
  }

  receive(input: KeyExchangeInput, nowMs: number): readonly KeyExchangeEffect[] {
    this.#effects = []
    this.#dispatch(input, nowMs)

    // Any input can make a handshake or a join necessary.
    this.#dialIfNeeded()
    if (this.#session !== undefined) {
      this.#paths.startJoins(this.#session)
    }

    if (this.#isWaitingForJoin) {
      this.#joinDeadlineMs ??= nowMs + PATH_JOIN_WAIT_MS
    } else {
      this.#joinDeadlineMs = undefined
    }

    return this.#effects
  }

  #dispatch(input: KeyExchangeInput, nowMs: number): void {
    switch (input.kind) {
      case 'wanted':
        this.#needsKeys = true
        return
      case 'pathUp':
        return this.#paths.add(input.path, input.via, input.load)
      case 'pathDown':
        return this.#onPathDown(input.path)
      case 'broken':
        return this.#onPathBroken(input.path)
      case 'message':
        return this.#onMessage(input.path, input.type, input.bytes)
      case 'result':
        return this.#onResult(input.task, input.result, nowMs)
      case 'received':
        return this.#onFirstRecord(input.session, input.path, nowMs)
      case 'unanswered':
        return this.#onRecordsUnanswered(nowMs)
      case 'wake':
        return this.#onWake(nowMs)
    }
  }

  // ---- starting a handshake ---------------------------------------------------------------------

  #dialIfNeeded(): void {
    const { newestRelay, isAnyOpen } = this.#paths
    if (!this.#needsKeys || this.#dial !== undefined || newestRelay === undefined) {
      return
    }

    // Each peer sends an M1 when it joins a room, and may never continue that handshake. Both peers
    // could then be answering such a handshake and wait for each other. The tie-break winner
    // therefore starts its own handshake, unless it is already answering one on this path.
    const waitsForPeer = this.#config.wins
      ? this.#answers.has(newestRelay.id)
      : this.#answers.size > 0
    if (waitsForPeer) {
      return
    }

    // With a good session, a join is enough to give a path keys, so we just wait for one to open.
    if (this.#session === undefined || this.#isSessionStale) {
      this.#beginDial(newestRelay.id)
    } else if (isAnyOpen) {
      this.#needsKeys = false
    }
  }

  #beginDial(path: number): void {
    const task = ++this.#lastTask
    this.#dial = { task, path, tries: 0 }
    this.#emit({ kind: 'begin', task, as: 'dial', path })
  }

  #requestNewSession(): void {
    this.#isSessionStale = true
    this.#needsKeys = true
  }

  /** True if we depend on the initiator to join a path, and it has not joined any. */
  get #isWaitingForJoin(): boolean {
    const isResponder = this.#session?.role === 'responder'
    if (!isResponder || !this.#needsKeys || this.#isSessionStale) {
      return false
    }

    return this.#paths.newestRelay !== undefined && !this.#paths.isAnyOpen
  }

  /** Only the initiator replaces an old session, so that the two peers do not both dial. */
  get #sessionExpiresAtMs(): number | undefined {
    const session = this.#session
    return session?.role === 'initiator' ? session.sinceMs + SESSION_LIFE_MS : undefined
  }

  // ---- paths and records ------------------------------------------------------------------------

  #onPathDown(pathId: number): void {
    this.#paths.remove(pathId)

    if (this.#dial?.path === pathId) {
      this.#endDial()
      this.#needsKeys = true
    }

    this.#endAnswer(pathId)
    if (this.#unconfirmedDial?.path === pathId) {
      this.#endUnconfirmedDial()
    }
  }

  #onPathBroken(pathId: number): void {
    const path = this.#paths.get(pathId)
    if (path?.isAttached) {
      this.#paths.detach(path)
      this.#paths.giveUp(path)
    }
  }

  /** A record proves that the peer has the session's keys, and that it has attached this path. */
  #onFirstRecord(sessionId: number, pathId: number, nowMs: number): void {
    if (sessionId !== this.#session?.id) {
      return
    }

    if (this.#unconfirmedDial?.task === sessionId) {
      this.#endUnconfirmedDial()
    }

    const path = this.#paths.get(pathId)
    path?.load?.advanced(nowMs)
    if (path?.isAttached && !path.isOpen) {
      this.#paths.open(path, { sendsFirst: false })
    }
  }

  /**
   * The peer has stopped acknowledging our records. It may have lost its keys, so we start a new
   * handshake, unless the delay has a more likely cause.
   */
  #onRecordsUnanswered(nowMs: number): void {
    const session = this.#session
    if (session === undefined) {
      return
    }

    // A new handshake would wait in the same queue. If our M3 was lost instead, the peer is still
    // waiting for it.
    if (this.#loadOn(session.path)?.mayBeQueued(session.sinceMs, nowMs)) {
      return this.#repeatM3(nowMs)
    }

    // The pause applies only once a record has confirmed our last handshake. Until then, the peer
    // may really lack its keys.
    const isLastHandshakeConfirmed = this.#unconfirmedDial === undefined
    if (isLastHandshakeConfirmed && nowMs < this.#nextRenewalAllowedAtMs) {
      return
    }

    this.#nextRenewalAllowedAtMs = nowMs + RENEWAL_PAUSE_MS
    this.#requestNewSession()
  }

  // ---- messages from the peer -------------------------------------------------------------------

  #onMessage(pathId: number, type: MessageType, bytes: Uint8Array): void {
    const path = this.#paths.get(pathId)
    if (path === undefined) {
      return this.#dropUnexpected()
    }

    switch (type) {
      case 'm1':
        // A handshake is bound to both peers' session ids in a room. A direct connection does not
        // provide those ids, so it cannot carry a handshake.
        return path.via === 'relay' ? this.#onM1(pathId, bytes) : this.#dropUnexpected()

      case 'm2': {
        const ourDials = [this.#dial, this.#unconfirmedDial]
        const dialOnPath = ourDials.find((dial) => dial?.path === pathId)
        return this.#feed(dialOnPath, bytes)
      }

      case 'm3':
        return this.#feed(this.#answers.get(pathId), bytes)

      case 'join':
      case 'accept':
        if (this.#session === undefined) {
          // The peer still uses the session of a link that we have ended. It would need 7 s to find
          // that out, so we start a new handshake ourselves.
          if (!this.isBusy) {
            this.#needsKeys = true
          }
          return this.#dropUnexpected()
        }

        return type === 'join'
          ? this.#paths.onJoin(path, bytes, this.#session)
          : this.#feed(path.join, bytes)
    }
  }

  /** Answers a handshake that the peer has started, unless our own takes precedence. */
  #onM1(path: number, m1: Uint8Array): void {
    // The peer repeats M1 if our M2 was lost. The task then sends the same M2 again.
    const existing = this.#answers.get(path)
    if (existing !== undefined && equalBytes(existing.m1, m1)) {
      return this.#feed(existing, m1)
    }

    if (this.#dial !== undefined) {
      // Both sides dialled. The tie-break winner's handshake continues, unless its messages do not
      // seem to reach the other side.
      if (this.#config.wins && this.#dial.tries <= CROSSED_DIAL_TRIES) {
        return
      }

      // The winner never abandons its own handshake. The loser abandons its own as soon as the
      // winner's M1 arrives on the same path.
      if (!this.#config.wins && this.#dial.path === path) {
        this.#endDial()
      }

      // We will dial again if the peer's handshake fails.
      this.#needsKeys = true
    }

    this.#endAnswer(path)

    const answer = { task: ++this.#lastTask, path, m1, tries: 0 }
    this.#answers.set(path, answer)
    this.#emit({ kind: 'begin', task: answer.task, as: 'answer', path })
    this.#feed(answer, m1)
  }

  /** Passes a message to the task that waits for it, or drops the message if there is none. */
  #feed(recipient: { readonly task: number } | undefined, bytes: Uint8Array): void {
    if (recipient === undefined) {
      return this.#dropUnexpected()
    }

    this.#emit({ kind: 'feed', task: recipient.task, bytes })
  }

  // ---- results of tasks -------------------------------------------------------------------------

  /** Passes a result to the handshake or join that owns the task. */
  #onResult(task: number, result: TaskResult, nowMs: number): void {
    if (result.kind === 'drop') {
      this.#emit({ kind: 'drop', reason: result.reason })
    }

    if (task === this.#dial?.task) {
      return this.#onDialResult(this.#dial, result, nowMs)
    }

    for (const answer of this.#answers.values()) {
      if (task === answer.task) {
        return this.#onAnswerResult(answer, result, nowMs)
      }
    }

    if (task === this.#unconfirmedDial?.task) {
      // The peer has repeated M2, so our M3 was lost.
      if (result.kind === 'repeat') {
        this.#transmit(this.#unconfirmedDial.path, result.bytes)
      }
      return
    }

    const outcome = this.#paths.onResult(task, result, this.#session, nowMs)
    if (outcome === 'sessionLost') {
      this.#requestNewSession()
    }
  }

  #onDialResult(dial: Handshake, result: TaskResult, nowMs: number): void {
    switch (result.kind) {
      case 'send':
        return this.#paths.send(dial, dial.path, result.bytes, nowMs, result.isSent)

      case 'established':
        this.#completeDial(dial, result.reply)
        return this.#adoptSession(dial, result.role, nowMs)

      case 'impossible':
        this.#endDial()
        this.#needsKeys = false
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
    if (this.#config.wins) {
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
        return this.#adoptSession(answer, result.role, nowMs)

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

  /** Replaces the current session with the one that this handshake has established. */
  #adoptSession({ task, path, sinceMs = 0 }: Handshake, role: Role, nowMs: number): void {
    if (this.#session !== undefined) {
      this.#emit({ kind: 'retire', session: this.#session.id })
    }

    this.#endDial()
    this.#session = { id: task, role, path, sinceMs: nowMs }
    this.#needsKeys = false
    this.#isSessionStale = false

    const load = this.#loadOn(path)
    load?.advanced(nowMs)

    // Usually the responder asks for a lost M3 by repeating M2. In a large room it waits much
    // longer before it does, so we schedule a repetition ourselves.
    const repeatAtMs = nowMs + M3_REPEAT_MS
    if (this.#unconfirmedDial?.task === task && load?.mayBeQueued(nowMs, repeatAtMs)) {
      this.#unconfirmedDial.dueAtMs = repeatAtMs
    }

    // In a large room, tell the link how slow this round trip was, since its records will queue
    // too.
    const roundTripMs = load?.mayBeQueued(sinceMs, nowMs) ? nowMs - sinceMs : undefined
    this.#paths.adopt(this.#session, roundTripMs)
  }

  // ---- timeouts ---------------------------------------------------------------------------------

  #onWake(nowMs: number): void {
    if (isDue(this.#dial, nowMs)) {
      this.#retryDial(this.#dial, nowMs)
    }

    if (hasPassed(this.#unconfirmedDial?.dueAtMs, nowMs)) {
      this.#repeatM3(nowMs)
    }

    for (const answer of this.#answers.values()) {
      if (isDue(answer, nowMs)) {
        this.#retryAnswer(answer, nowMs)
      }
    }

    if (this.#paths.onWake(nowMs) === 'sessionLost') {
      this.#requestNewSession()
    }

    // The initiator has not joined a path in time, so we stop waiting and dial ourselves.
    if (hasPassed(this.#joinDeadlineMs, nowMs)) {
      this.#isSessionStale = true
    }

    if (hasPassed(this.#sessionExpiresAtMs, nowMs)) {
      this.#requestNewSession()
    }
  }

  /** Resends our unanswered M1, or after several tries starts afresh in another shared room. */
  #retryDial(dial: Handshake, nowMs: number): void {
    const otherRelay = dial.tries >= DIAL_TRIES ? this.#paths.relayAfter(dial.path) : undefined

    if (otherRelay !== undefined) {
      this.#endDial()
      this.#beginDial(otherRelay.id)
    } else if (dial.message !== undefined) {
      this.#paths.send(dial, dial.path, dial.message, nowMs)
    }
  }

  /**
   * No M3 has arrived. Depending on the room's load and our tries, we wait, give up or resend M2.
   */
  #retryAnswer(answer: Answer, nowMs: number): void {
    const { path, message, tries, sinceMs = nowMs } = answer

    if (this.#loadOn(path)?.mayBeQueued(sinceMs, nowMs)) {
      // The initiator repeats M1 or M3 if one of them goes unanswered, and it knows better than we
      // do whether it is overloaded.
      answer.dueAtMs = nowMs + HANDSHAKE_RESEND_MS
    } else if (message === undefined || tries > CROSSED_DIAL_TRIES) {
      this.#endAnswer(path)
    } else {
      this.#paths.send(answer, path, message, nowMs)
    }
  }

  /**
   * Sends M3 again if the peer may lack it, or postpones that while our other handshakes are
   * advancing.
   */
  #repeatM3(nowMs: number): void {
    const dial = this.#unconfirmedDial
    if (dial === undefined) {
      return
    }

    const sentAtMs = this.#session?.sinceMs ?? 0
    if (this.#loadOn(dial.path)?.isQueuedHere(sentAtMs, nowMs)) {
      dial.dueAtMs = nowMs + M3_REPEAT_MS
      return
    }

    dial.dueAtMs = undefined
    if (dial.m3 !== undefined) {
      this.#transmit(dial.path, dial.m3)
    }
  }

  #loadOn(pathId: number): HandshakeLoad | undefined {
    return this.#paths.get(pathId)?.load
  }

  // ---- effects ----------------------------------------------------------------------------------

  #endDial(): void {
    if (this.#dial !== undefined) {
      this.#emit({ kind: 'end', task: this.#dial.task })
      this.#dial = undefined
    }
  }

  #endUnconfirmedDial(): void {
    if (this.#unconfirmedDial !== undefined) {
      this.#emit({ kind: 'end', task: this.#unconfirmedDial.task })
      this.#unconfirmedDial = undefined
    }
  }

  #endAnswer(path: number): void {
    const answer = this.#answers.get(path)
    if (answer !== undefined) {
      this.#emit({ kind: 'end', task: answer.task })
      this.#answers.delete(path)
    }
  }

  #endAllAnswers(): void {
    for (const path of this.#answers.keys()) {
      this.#endAnswer(path)
    }
  }

  #transmit(path: number, bytes: Uint8Array): void {
    this.#emit({ kind: 'transmit', path, bytes })
  }

  #dropUnexpected(): void {
    this.#emit({ kind: 'drop', reason: 'unexpected' })
  }

  #emit(effect: KeyExchangeEffect): void {
    this.#effects.push(effect)
  }
}

function hasPassed(deadlineMs: number | undefined, nowMs: number): boolean {
  return deadlineMs !== undefined && nowMs >= deadlineMs
}
