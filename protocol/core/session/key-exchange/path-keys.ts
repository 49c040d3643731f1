// Tracks the paths between two peers, and extends their session's keys to each path. A *path* is a
// direct connection, or the relay of a room that both peers are in.
//
// A handshake gives keys only to the path on which it ran. Every other path is added with a *join*:
// the session's initiator sends a request on that path, and the responder accepts it. A path is
// *attached* once it has keys, and *open* once we may send records on it. A *task* is one side of a
// handshake or a join. The host runs it, and reports its result (types.ts).

import { backoffMs } from '../../base/backoff.ts'
import { hasPassed } from '../../base/deadlines.ts'
import type { PathName } from '../../base/traffic.ts'
import type { Role } from '../handshake/session.ts'
import type { HandshakeLoad } from './handshake-load.ts'
import type { KeyExchangeEffect, TaskResult } from './types.ts'

/**
 * An unanswered handshake message is resent after this time, with exponential backoff up to the
 * maximum.
 */
export const HANDSHAKE_RESEND_MS = 1_000
const HANDSHAKE_RESEND_MAX_MS = 8_000
/**
 * A path is abandoned after this number of unanswered attempts to add it. The attempts take 7 s in
 * total.
 */
const PATH_JOIN_TRIES = 3
/** The number that the handshake's own path has in a session. */
const HANDSHAKE_PATH_NUMBER = 0

export interface SessionState {
  /** The id of the task that established the session. */
  readonly id: number
  readonly role: Role
  /** The path on which the handshake ran. */
  readonly path: number
  readonly sinceMs: number
}

/** A task whose message is resent until an answer arrives. */
export interface ResendingTask {
  readonly task: number
  /** Undefined while the host is still creating the message. */
  message?: Uint8Array
  tries: number
  /** When the message was first sent. */
  sinceMs?: number
  /** When the message is next resent. */
  dueAtMs?: number
}

interface PathState {
  readonly id: number
  readonly via: PathName
  /** For a relay path, estimates how long handshakes queue in its room. */
  readonly load: HandshakeLoad | undefined
  /** True if the session has assigned a number to this path. */
  isAttached: boolean
  /** True if records may be sent on this path. */
  isOpen: boolean
  /** Our own join on this path, while it waits for an answer. */
  join: ResendingTask | undefined
}

interface OpenOptions {
  /** True if we must send a record at once, so that the peer can open its side too. */
  readonly sendsFirst: boolean
  readonly roundTripMs?: number | undefined
}

/** The machine, which numbers the tasks and collects the effects. */
export interface PathKeysOwner {
  newTask(): number
  emit(effect: KeyExchangeEffect): void
}

/** `sessionLost` means that no paths can be added to the session, so we need a new handshake. */
type SessionOutcome = 'sessionLost' | undefined

export class PathKeys {
  readonly #owner: PathKeysOwner
  /** Ordered from the oldest path to the newest. */
  readonly #paths = new Map<number, PathState>()
  /** The peer's joins that are being verified, as a map from task to path. */
  readonly #incomingJoins = new Map<number, number>()

  constructor(owner: PathKeysOwner) {
    this.#owner = owner
  }

  get(id: number): PathState | undefined {
    return this.#paths.get(id)
  }

  loadOn(id: number): HandshakeLoad | undefined {
    return this.#paths.get(id)?.load
  }

  get newestRelay(): PathState | undefined {
    return this.#all().findLast(isRelay)
  }

  /** Returns the next relay path in rotation, or undefined if there is no other. */
  relayAfter(id: number): PathState | undefined {
    const relays = this.#all().filter(isRelay)
    const index = relays.findIndex((path) => path.id === id)

    // We rotate towards older paths. From the oldest, `at(-1)` wraps around to the newest.
    const next = relays.at(index - 1)
    return next?.id === id ? undefined : next
  }

  get isAnyOpen(): boolean {
    return this.#all().some((path) => path.isOpen)
  }

  get isJoining(): boolean {
    return this.#incomingJoins.size > 0 || this.#all().some((path) => path.join !== undefined)
  }

  /** Returns, for each path, when its join must be resent. */
  resendTimes(): (number | undefined)[] {
    return this.#all().map((path) => path.join?.dueAtMs)
  }

  #all(): PathState[] {
    return [...this.#paths.values()]
  }

  // ---- the life of a path -----------------------------------------------------------------------

  add(id: number, via: PathName, load: HandshakeLoad | undefined): void {
    this.#paths.set(id, { id, via, load, isAttached: false, isOpen: false, join: undefined })
  }

  /** Moves all paths to a new session. Only the handshake's own path has keys at first. */
  adopt(session: SessionState, roundTripMs: number | undefined): void {
    // Joins that are still being verified belong to the old session. Their path numbers must not be
    // used in the new one.
    for (const task of this.#incomingJoins.keys()) {
      this.#endIncomingJoin(task)
    }

    for (const path of this.#paths.values()) {
      this.#endJoin(path)
      if (path.isAttached) {
        this.detach(path)
      }
    }

    const handshakePath = this.#paths.get(session.path)
    if (handshakePath !== undefined) {
      this.#attach(handshakePath, session, HANDSHAKE_PATH_NUMBER)
      this.open(handshakePath, { sendsFirst: session.role === 'initiator', roundTripMs })
    }
  }

  #attach(path: PathState, session: SessionState, pathNumber: number): void {
    if (path.isAttached) {
      this.detach(path)
    }

    path.isAttached = true
    this.#owner.emit({ kind: 'attach', session: session.id, path: path.id, pathNumber })
  }

  open(path: PathState, { sendsFirst, roundTripMs }: OpenOptions): void {
    path.isOpen = true
    this.#owner.emit({ kind: 'open', path: path.id, sendsFirst, roundTripMs })
  }

  detach(path: PathState): void {
    path.isAttached = false
    path.isOpen = false
    this.#owner.emit({ kind: 'detach', path: path.id })
  }

  /** Forgets an unusable path, and asks the host to close it. */
  giveUp(path: PathState): void {
    this.remove(path.id)
    this.#owner.emit({ kind: 'giveUp', path: path.id })
  }

  remove(id: number): void {
    const path = this.#paths.get(id)
    if (path !== undefined) {
      this.#endJoin(path)
    }
    this.#paths.delete(id)

    for (const [task, pathId] of this.#incomingJoins) {
      if (pathId === id) {
        this.#endIncomingJoin(task)
      }
    }
  }

  // ---- joins ------------------------------------------------------------------------------------

  /**
   * Starts the missing joins. The session's initiator joins every direct connection and one relay
   * path.
   */
  startJoins(session: SessionState): void {
    if (session.role !== 'initiator') {
      return
    }

    // One relay is enough, so we join the newest only if no other is attached or being joined.
    const newestFirst = this.#all().reverse()
    let hasJoinedRelay = newestFirst.some((path) => isRelay(path) && !needsJoin(path))

    for (const path of newestFirst) {
      const isSpareRelay = isRelay(path) && hasJoinedRelay
      if (!needsJoin(path) || isSpareRelay) {
        continue
      }

      if (isRelay(path)) {
        hasJoinedRelay = true
      }

      const task = this.#owner.newTask()
      path.join = { task, tries: 0 }
      this.#owner.emit({ kind: 'begin', task, as: 'join', path: path.id, session: session.id })
    }
  }

  /** Starts to verify a join that the peer has sent. */
  onJoin(path: PathState, bytes: Uint8Array, session: SessionState): void {
    const task = this.#owner.newTask()
    this.#incomingJoins.set(task, path.id)
    this.#owner.emit({ kind: 'begin', task, as: 'accept', path: path.id, session: session.id })
    this.#owner.emit({ kind: 'feed', task, bytes })
  }

  /** Passes a message to the task that waits for it, or drops the message if there is none. */
  feed(recipient: { readonly task: number } | undefined, bytes: Uint8Array): void {
    if (recipient === undefined) {
      return this.#owner.emit({ kind: 'drop', reason: 'unexpected' })
    }

    this.#owner.emit({ kind: 'feed', task: recipient.task, bytes })
  }

  /** Handles the result of a task that belongs to one of our joins, or to one of the peer's. */
  onResult(
    task: number,
    result: TaskResult,
    session: SessionState | undefined,
    nowMs: number,
  ): SessionOutcome {
    const incomingPathId = this.#incomingJoins.get(task)
    if (incomingPathId !== undefined) {
      this.#endIncomingJoin(task)
      this.#onIncomingJoinResult(incomingPathId, result, session)
      return undefined
    }

    // Otherwise the task is one of our own joins, unless that has ended in the meantime.
    const path = this.#all().find(({ join }) => join?.task === task)
    if (path?.join === undefined) {
      return undefined
    }

    if (result.kind === 'send') {
      this.send(path.join, path.id, result.bytes, nowMs)
    } else if (result.kind === 'joined' && session !== undefined) {
      this.#endJoin(path)
      this.#attach(path, session, result.pathNumber)
      // On a relay, the peer has opened its side already, and an empty record would be billed.
      this.open(path, { sendsFirst: !isRelay(path) })
    } else if (result.kind === 'impossible') {
      this.#endJoin(path)
      return 'sessionLost'
    }

    return undefined
  }

  /** Answers a join from the peer once the host has verified it, and attaches the path. */
  #onIncomingJoinResult(id: number, result: TaskResult, session: SessionState | undefined): void {
    if (result.kind === 'repeat') {
      this.#owner.emit({ kind: 'transmit', path: id, bytes: result.bytes })
      return
    }

    const path = this.#paths.get(id)
    if (result.kind !== 'joined' || path === undefined || session === undefined) {
      return
    }

    if (result.reply !== undefined) {
      this.#owner.emit({ kind: 'transmit', path: id, bytes: result.reply })
    }

    this.#endJoin(path)
    this.#attach(path, session, result.pathNumber)

    // A direct connection opens only when the first record arrives on it. Otherwise our records
    // could overtake our reply, which travels on another data channel.
    if (isRelay(path)) {
      this.open(path, { sendsFirst: false })
    }
  }

  #endJoin(path: PathState): void {
    if (path.join !== undefined) {
      this.#owner.emit({ kind: 'end', task: path.join.task })
      path.join = undefined
    }
  }

  #endIncomingJoin(task: number): void {
    this.#incomingJoins.delete(task)
    this.#owner.emit({ kind: 'end', task })
  }

  // ---- retransmission ---------------------------------------------------------------------------

  /** Sends or resends the message of a handshake or a join, and schedules the next attempt. */
  send(
    pending: ResendingTask,
    path: number,
    message: Uint8Array,
    nowMs: number,
    isAlreadySent = false,
  ): void {
    const load = this.loadOn(path)
    if (pending.sinceMs === undefined) {
      // Only the first transmission counts as progress.
      load?.onStep(nowMs)
    } else if (load?.isQueuedHere(pending.sinceMs, nowMs)) {
      // Another copy would only lengthen the queue, so we check again later.
      pending.dueAtMs = nowMs + HANDSHAKE_RESEND_MS
      return
    }

    pending.sinceMs ??= nowMs
    pending.message = message
    pending.dueAtMs = nowMs + backoffMs(pending.tries, HANDSHAKE_RESEND_MS, HANDSHAKE_RESEND_MAX_MS)
    pending.tries++

    if (!isAlreadySent) {
      this.#owner.emit({ kind: 'transmit', path, bytes: message })
    }
  }

  /** Resends the joins that are overdue, and abandons those that have used all their attempts. */
  onWake(nowMs: number): SessionOutcome {
    let outcome: SessionOutcome

    for (const path of this.#all()) {
      const { join } = path
      if (!isResendDue(join, nowMs) || join.message === undefined) {
        continue
      }

      if (join.tries < PATH_JOIN_TRIES) {
        this.send(join, path.id, join.message, nowMs)
        continue
      }

      // If the peer ignores a join on a relay, it has probably lost the session. On a direct
      // connection, we only conclude that this connection is broken.
      this.#endJoin(path)
      if (isRelay(path)) {
        outcome = 'sessionLost'
      } else {
        this.giveUp(path)
      }
    }

    return outcome
  }
}

/** Returns true if the task's message must be resent now. */
export function isResendDue(
  pending: ResendingTask | undefined,
  nowMs: number,
): pending is ResendingTask {
  return hasPassed(pending?.dueAtMs, nowMs)
}

function isRelay(path: PathState): boolean {
  return path.via === 'relay'
}

function needsJoin(path: PathState): boolean {
  return !path.isAttached && path.join === undefined
}
