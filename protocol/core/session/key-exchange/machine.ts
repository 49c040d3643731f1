// Decides when two peers run a handshake, which path carries it, and how the resulting keys are
// extended to their other paths.
//
// A *session* is the keys that one handshake has produced, and a *record* is a message that is
// encrypted with them. A handshake always runs over a relay path (handshakes.ts). Every other path,
// including a direct connection, is then added to the session with a short exchange called a *join*
// (path-keys.ts). This file decides when a new session is needed, and connects those two.
//
// A handshake has three messages, M1, M2 and M3. To *dial* is to start one, as its *initiator*. The
// *responder* *answers* it.
//
// The machine does no cryptography itself. It has the host run each side of a handshake or join as
// a *task*, whose outcome returns as a `result` input (types.ts).
//
// Invariants
// 1. At most one session is current, and records are encrypted only under that session.
// 2. We have at most one outgoing handshake in progress, and at most one incoming handshake per
//    path. Each handshake is eventually established or abandoned.
// 3. A path's number, if it has one, always belongs to the current session.
// 4. A message cannot tear down a working session or path unless its sender has proved that it
//    holds the peer's keys.

import { earliest, hasPassed } from '../../base/deadlines.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { DAY_MS } from '../../base/units.ts'
import type { MessageType } from '../handshake/header.ts'
import type { Role } from '../handshake/session.ts'
import { type Handshake, Handshakes, type HandshakesOwner } from './handshakes.ts'
import { PathKeys, type SessionState } from './path-keys.ts'
import type { KeyExchangeEffect, KeyExchangeInput, TaskResult } from './types.ts'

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
const NEW_SESSION_PAUSE_MS = 30_000

interface KeyExchangeConfig {
  /** True on exactly one side, whose handshake continues when both peers dial at once. */
  readonly winsTies: boolean
}

export class KeyExchangeMachine implements Machine<KeyExchangeInput, KeyExchangeEffect> {
  readonly #winsTies: boolean
  readonly #paths: PathKeys
  readonly #handshakes: Handshakes
  #session: SessionState | undefined
  /** True from the moment that we need keys until a path has them. */
  #needsKeys = false
  /** True if the session must be replaced. */
  #isSessionStale = false
  /** When to start a handshake if the peer has not joined a path by then. */
  #joinDeadlineMs: number | undefined
  /** The earliest time at which unanswered records may cause another handshake. */
  #newSessionAllowedAtMs = 0
  #lastTaskId = 0
  #effects: KeyExchangeEffect[] = []

  constructor({ winsTies }: KeyExchangeConfig) {
    this.#winsTies = winsTies

    const owner: HandshakesOwner = {
      newTask: () => ++this.#lastTaskId,
      emit: (effect) => this.#effects.push(effect),
      onSession: (handshake, role, nowMs) => this.#adoptSession(handshake, role, nowMs),
      setNeedsKeys: (needsKeys) => {
        this.#needsKeys = needsKeys
      },
    }

    this.#paths = new PathKeys(owner)
    this.#handshakes = new Handshakes(winsTies, this.#paths, owner)
  }

  /**
   * True while a handshake or a join is in progress. Records that cannot be decrypted yet may
   * become readable when it completes.
   */
  get isBusy(): boolean {
    return this.#handshakes.isDialing || this.#handshakes.isAnswering || this.#paths.isJoining
  }

  get wakeAtMs(): number | undefined {
    const times = [
      this.#joinDeadlineMs,
      ...this.#handshakes.resendTimes(),
      ...this.#paths.resendTimes(),
    ]

    // A session's expiry matters only if we can start a handshake, and are not already due to.
    if (this.#paths.newestRelay !== undefined && !this.#isSessionStale) {
      times.push(this.#sessionExpiresAtMs)
    }

    return earliest(times)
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
    if (!this.#needsKeys || this.#handshakes.isDialing || newestRelay === undefined) {
      return
    }

    // Each peer sends an M1 when it joins a room, and may never continue that handshake. Both peers
    // could then be answering such a handshake and wait for each other. The tie-break winner
    // therefore starts its own handshake, unless it is already answering one on this path.
    const waitsForPeer = this.#winsTies
      ? this.#handshakes.isAnsweringOn(newestRelay.id)
      : this.#handshakes.isAnswering
    if (waitsForPeer) {
      return
    }

    // With a good session, a join is enough to give a path keys, so we just wait for one to open.
    if (this.#session === undefined || this.#isSessionStale) {
      this.#handshakes.beginDial(newestRelay.id)
    } else if (isAnyOpen) {
      this.#needsKeys = false
    }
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
    this.#handshakes.onPathDown(pathId)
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

    this.#handshakes.confirm(sessionId)

    const path = this.#paths.get(pathId)
    path?.load?.onStep(nowMs)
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

    // In a large room, the peer may still be working through its handshakes with the other members,
    // and a new one would only join that queue. We repeat our M3 instead, in case it was lost.
    if (this.#paths.loadOn(session.path)?.mayBeQueued(session.sinceMs, nowMs)) {
      return this.#handshakes.repeatM3(session.sinceMs, nowMs)
    }

    // `NEW_SESSION_PAUSE_MS` applies only once we know that the peer has completed our last
    // handshake. Until then, the peer may really lack its keys.
    if (this.#handshakes.isLastDialConfirmed && nowMs < this.#newSessionAllowedAtMs) {
      return
    }

    this.#newSessionAllowedAtMs = nowMs + NEW_SESSION_PAUSE_MS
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
        return path.via === 'relay' ? this.#handshakes.onM1(pathId, bytes) : this.#dropUnexpected()

      case 'm2':
        return this.#handshakes.onM2(pathId, bytes)

      case 'm3':
        return this.#handshakes.onM3(pathId, bytes)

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
          : this.#paths.feed(path.join, bytes)
    }
  }

  // ---- results of tasks -------------------------------------------------------------------------

  /** Passes a result to the handshake or join that owns the task. */
  #onResult(task: number, result: TaskResult, nowMs: number): void {
    if (result.kind === 'drop') {
      this.#effects.push({ kind: 'drop', reason: result.reason })
    }

    if (this.#handshakes.owns(task)) {
      return this.#handshakes.onResult(task, result, nowMs)
    }

    const outcome = this.#paths.onResult(task, result, this.#session, nowMs)
    if (outcome === 'sessionLost') {
      this.#requestNewSession()
    }
  }

  /** Replaces the current session with the one that this handshake has established. */
  #adoptSession({ task, path, sinceMs = 0 }: Handshake, role: Role, nowMs: number): void {
    if (this.#session !== undefined) {
      this.#effects.push({ kind: 'retire', session: this.#session.id })
    }

    this.#handshakes.endDial()
    this.#session = { id: task, role, path, sinceMs: nowMs }
    this.#needsKeys = false
    this.#isSessionStale = false

    const load = this.#paths.loadOn(path)
    load?.onStep(nowMs)
    this.#handshakes.scheduleM3Repeat(task, nowMs)

    // In a large room, this handshake may have waited behind those of other members. Records will
    // be delayed in the same way, so we pass on how long the round trip took.
    const roundTripMs = load?.mayBeQueued(sinceMs, nowMs) ? nowMs - sinceMs : undefined
    this.#paths.adopt(this.#session, roundTripMs)
  }

  // ---- timeouts ---------------------------------------------------------------------------------

  #onWake(nowMs: number): void {
    this.#handshakes.onWake(this.#session?.sinceMs ?? 0, nowMs)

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

  #dropUnexpected(): void {
    this.#effects.push({ kind: 'drop', reason: 'unexpected' })
  }
}
