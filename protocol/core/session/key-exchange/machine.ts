// Decides when two peers run a handshake, which path carries it, and how the resulting keys are
// extended to their other paths.
//
// A *path* is a direct connection, or the relay of a room. A handshake, with the messages M1, M2
// and M3, runs on a relay and establishes the keys of a *session* (handshakes.ts). Every other path
// is then added to the session with a short exchange called a *join* (joins.ts). This file decides
// when a new session is needed, and routes each input to those two.
//
// To *dial* is to start a handshake. A path begins as `keyless`. It is `attached` once it has keys
// and can decrypt *records* (encrypted messages), and `open` once we also send on it.
//
// The machine does no cryptography itself. Its *host*, the code that runs it, performs our side of
// each handshake or join as a task, whose outcome returns as a `result` input (types.ts).
//
// Invariants
// 1. At most one session is current, and records are encrypted only under that session.
// 2. We have at most one outgoing handshake in progress, and at most one incoming handshake per
//    path. Each handshake is eventually established or abandoned.
// 3. A path's keys, and the number from which they are derived, belong to the current session.
// 4. A message cannot tear down a working session or path unless its sender has proved that it
//    holds the peer's keys.

import { earliest, hasPassed } from '../../base/deadlines.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { DAY_MS } from '../../base/units.ts'
import type { MessageType } from '../handshake/header.ts'
import type { Role } from '../handshake/session.ts'
import { Handshakes } from './handshakes.ts'
import { Joins } from './joins.ts'
import { isRelay, type PathState, PathTable } from './path-table.ts'
import { type BeginTask, Task } from './task.ts'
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

/** The number that the handshake's own path has in a session. */
const HANDSHAKE_PATH_NUMBER = 0

interface CurrentSession {
  /** The id of the task that established the session. */
  readonly id: number
  /** The `initiator` is the side that dialled. */
  readonly role: Role
  /** The path on which the handshake ran. */
  readonly pathId: number
  readonly establishedAtMs: number
  /** True if the session still serves its paths, but our next need for keys must replace it. */
  isStale: boolean
}

interface KeyExchangeConfig {
  /** True on exactly one side, whose handshake continues when both peers dial at once. */
  readonly winsTies: boolean
}

export class KeyExchangeMachine implements Machine<KeyExchangeInput, KeyExchangeEffect> {
  readonly #paths: PathTable
  readonly #handshakes: Handshakes
  readonly #joins: Joins
  #session: CurrentSession | undefined
  /**
   * True while we are trying to get keys to send with: by a handshake if the session is missing or
   * stale, and otherwise by a join. We stop trying if our dial fails.
   */
  #needsKeys = false
  /** When to start a handshake if the peer has not joined a path by then. */
  #joinDeadlineMs: number | undefined
  /** The earliest time at which unanswered records may cause another handshake. */
  #newSessionAllowedAtMs = 0
  #lastTaskId = 0
  #effects: KeyExchangeEffect[] = []

  constructor({ winsTies }: KeyExchangeConfig) {
    const emit = (effect: KeyExchangeEffect) => this.#effects.push(effect)
    const beginTask: BeginTask = (goal, path) => new Task(++this.#lastTaskId, goal, path, emit)

    this.#paths = new PathTable(emit)

    this.#handshakes = new Handshakes(winsTies, this.#paths, {
      beginTask,
      onSession: (task, role, nowMs) => this.#adoptSession(task, role, nowMs),
      onDialFailed: () => {
        this.#needsKeys = false
      },
    })

    this.#joins = new Joins(this.#paths, {
      beginTask,
      onSessionLost: () => this.#requestNewSession(),
      giveUp: (path) => this.#giveUp(path),
    })
  }

  /**
   * True while a handshake or a join is in progress. Records that cannot be decrypted yet may
   * become readable when it completes.
   */
  get isBusy(): boolean {
    return this.#handshakes.isRunning || this.#joins.tasks.length > 0
  }

  get wakeAtMs(): number | undefined {
    const tasks = [...this.#handshakes.tasks, ...this.#joins.tasks]
    const times = [this.#joinDeadlineMs, ...tasks.map(({ dueAtMs }) => dueAtMs)]

    // Expiry marks the session as stale and starts a handshake. There is no need to wake for that
    // if it is stale already, or if no relay could carry the handshake.
    if (this.#hasRelay && !this.#session?.isStale) {
      times.push(this.#sessionExpiresAtMs)
    }

    return earliest(times)
  }

  receive(input: KeyExchangeInput, nowMs: number): readonly KeyExchangeEffect[] {
    this.#effects = []
    this.#dispatch(input, nowMs)

    // Any input can make a handshake or a join necessary.
    this.#obtainKeysIfNeeded()
    if (this.#session?.role === 'initiator') {
      this.#joins.request(this.#session.id)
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
      case 'keysWanted':
        this.#needsKeys = true
        return
      case 'pathAdded':
        return this.#paths.add(input.pathId, input.via, input.load)
      case 'pathRemoved':
        return this.#removePath(input.pathId)
      case 'pathBroken':
        return this.#onPathBroken(input.pathId)
      case 'message':
        return this.#onMessage(input.pathId, input.type, input.bytes)
      case 'result':
        return this.#onResult(input.taskId, input.result, nowMs)
      case 'firstRecord':
        return this.#onFirstRecord(input.sessionId, input.pathId, nowMs)
      case 'unanswered':
        return this.#onRecordsUnanswered(nowMs)
      case 'wake':
        return this.#onWake(nowMs)
    }
  }

  // ---- starting a handshake ---------------------------------------------------------------------

  #obtainKeysIfNeeded(): void {
    const newestRelay = this.#paths.relays.at(-1)
    if (!this.#needsKeys || newestRelay === undefined) {
      return
    }

    // With a good session, a join is enough to give a path keys, so we just wait for one to open.
    if (this.#session === undefined || this.#session.isStale) {
      this.#handshakes.dial(newestRelay)
    } else if (this.#hasOpenPath) {
      this.#needsKeys = false
    }
  }

  #requestNewSession(): void {
    this.#needsKeys = true

    if (this.#session !== undefined) {
      this.#session.isStale = true
    }
  }

  /** True if we depend on the initiator to join a path, and it has not joined any. */
  get #isWaitingForJoin(): boolean {
    const isResponder = this.#session?.role === 'responder' && !this.#session.isStale
    return isResponder && this.#needsKeys && this.#hasRelay && !this.#hasOpenPath
  }

  /** Only the initiator replaces an old session, so that the two peers do not both dial. */
  get #sessionExpiresAtMs(): number | undefined {
    const session = this.#session
    return session?.role === 'initiator' ? session.establishedAtMs + SESSION_LIFE_MS : undefined
  }

  // ---- paths and records ------------------------------------------------------------------------

  get #hasRelay(): boolean {
    return this.#paths.relays.length > 0
  }

  get #hasOpenPath(): boolean {
    return this.#paths.all.some(({ phase }) => phase === 'open')
  }

  /** Forgets a path, and ends the joins and handshakes that run on it. */
  #removePath(pathId: number): void {
    this.#paths.remove(pathId)

    for (const exchanges of [this.#joins, this.#handshakes]) {
      for (const task of exchanges.tasks.filter(({ path }) => path.id === pathId)) {
        exchanges.end(task)
      }
    }
  }

  #onPathBroken(pathId: number): void {
    const path = this.#paths.get(pathId)
    if (path !== undefined && path.phase !== 'keyless') {
      this.#giveUp(path)
    }
  }

  /** Forgets an unusable path, and asks the host to close it. */
  #giveUp(path: PathState): void {
    this.#paths.detach(path)
    this.#removePath(path.id)
    this.#effects.push({ kind: 'giveUp', pathId: path.id })
  }

  /** An encrypted record proves that the peer has the session's keys for this path too. */
  #onFirstRecord(sessionId: number, pathId: number, nowMs: number): void {
    if (sessionId !== this.#session?.id) {
      return
    }

    this.#handshakes.confirm(sessionId)

    // A relay's `load` estimates how long handshakes queue in its room, and needs our progress.
    const path = this.#paths.get(pathId)
    path?.load?.recordProgress(nowMs)

    if (path?.phase === 'attached') {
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
    if (this.#paths.get(session.pathId)?.load?.mayBeQueued(nowMs - session.establishedAtMs)) {
      return this.#handshakes.repeatM3(nowMs)
    }

    // `NEW_SESSION_PAUSE_MS` applies only once we know that the peer has completed our last
    // handshake. Until then, the peer may really lack its keys.
    if (this.#handshakes.isConfirmed && nowMs < this.#newSessionAllowedAtMs) {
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
        return isRelay(path) ? this.#handshakes.onM1(path, bytes) : this.#dropUnexpected()

      case 'm2':
      case 'm3':
        return this.#passToTask(this.#handshakes.findRecipient(path, type), bytes)

      case 'join':
      case 'accept':
        if (this.#session === undefined) {
          // The peer is using a session that we no longer have, and would need several tries to
          // notice. So we ask for a new handshake ourselves, unless one is running already.
          this.#needsKeys ||= !this.isBusy
          return this.#dropUnexpected()
        }

        return type === 'join'
          ? this.#joins.accept(this.#session.id, path, bytes)
          : this.#passToTask(this.#joins.findRequest(path), bytes)
    }
  }

  #passToTask(task: Task | undefined, bytes: Uint8Array): void {
    if (task === undefined) {
      this.#dropUnexpected()
    } else {
      task.receive(bytes)
    }
  }

  // ---- results of tasks -------------------------------------------------------------------------

  /** Passes a result to the handshake or join that owns the task, unless that has ended. */
  #onResult(taskId: number, result: TaskResult, nowMs: number): void {
    if (result.kind === 'drop') {
      this.#effects.push({ kind: 'drop', reason: result.reason })
    }

    const handshake = this.#handshakes.tasks.find(({ id }) => id === taskId)
    const join = this.#joins.tasks.find(({ id }) => id === taskId)

    if (handshake !== undefined) {
      this.#handshakes.onResult(handshake, result, nowMs)
    } else if (join !== undefined && this.#session !== undefined) {
      this.#joins.onResult(join, result, this.#session.id, nowMs)
    }
  }

  /** Replaces the current session with the one that this handshake has established. */
  #adoptSession({ id, path, firstSentAtMs }: Task, role: Role, nowMs: number): void {
    if (this.#session !== undefined) {
      this.#effects.push({ kind: 'eraseSession', sessionId: this.#session.id })
    }

    this.#session = { id, role, pathId: path.id, establishedAtMs: nowMs, isStale: false }
    this.#needsKeys = false

    // The path numbers of the old session, and of its running joins, must not be used in this one.
    for (const join of this.#joins.tasks) {
      this.#joins.end(join)
    }

    for (const other of this.#paths.all) {
      this.#paths.detach(other)
    }

    // In a large room, this handshake may have waited behind those of other members. Records will
    // be delayed in the same way, so we pass on how long the round trip took.
    path.load?.recordProgress(nowMs)
    const wasQueued = firstSentAtMs !== undefined && path.load?.mayBeQueued(nowMs - firstSentAtMs)
    const roundTripMs = wasQueued ? nowMs - firstSentAtMs : undefined

    this.#paths.attach(path, id, HANDSHAKE_PATH_NUMBER)
    this.#paths.open(path, { sendsFirst: role === 'initiator', roundTripMs })
  }

  // ---- timeouts ---------------------------------------------------------------------------------

  #onWake(nowMs: number): void {
    this.#handshakes.onWake(nowMs)
    this.#joins.onWake(nowMs)

    // If the initiator has not joined a path in time, we stop waiting and dial ourselves.
    if (hasPassed(this.#joinDeadlineMs, nowMs) || hasPassed(this.#sessionExpiresAtMs, nowMs)) {
      this.#requestNewSession()
    }
  }

  #dropUnexpected(): void {
    this.#effects.push({ kind: 'drop', reason: 'unexpected' })
  }
}
