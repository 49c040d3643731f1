// Decides when two peers run a handshake, which path carries it, and how the resulting keys are
// extended to their other paths.
//
// The machine does no cryptography itself. Instead, it has the host begin a *task*. A task is one
// side of a handshake (dial or answer), or one side of the exchange that adds a path (join or
// accept). The machine passes the peer's messages to that task with `feed` effects, and receives
// the outcome as a `result` input. A handshake always runs over a relay path. Every other path,
// including a direct connection, is then added to the session with a short exchange called a
// *join*. README.md covers the case where both peers dial at once.
//
// Invariants
// 1. At most one session is current, and records are encrypted only under that session.
// 2. We have at most one outgoing handshake in progress, and at most one incoming handshake per
//    path. Each handshake is eventually established or abandoned.
// 3. A path's number, if it has one, always belongs to the current session.
// 4. A message cannot tear down a working session or path unless its sender has proved that it
//    holds the peer's keys.

import { backoffMs } from '../../base/backoff.ts'
import { equalBytes } from '../../base/bytes.ts'
import type { DropReason } from '../../base/drops.ts'
import type { Machine } from '../../base/machine-interface.ts'
import type { PathName } from '../../base/traffic.ts'
import type { MessageType } from '../handshake/header.ts'
import type { Role } from '../handshake/session.ts'
import type { HandshakeLoad } from './handshake-load.ts'

/**
 * In a large room the responder does not ask for a lost M3, so the initiator repeats it once if it
 * is unconfirmed for this long.
 */
const M3_REPEAT_MS = 10_000
/**
 * An unanswered handshake message is resent after this time, with exponential backoff up to the
 * maximum.
 */
const HANDSHAKE_RESEND_MS = 1_000
const HANDSHAKE_RESEND_MAX_MS = 8_000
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
/**
 * A path is abandoned after this number of unanswered attempts to add it. The attempts take 7 s in
 * total.
 */
const PATH_JOIN_TRIES = 3
/** Peers repeat the handshake after this time, which limits how long a stolen session is useful. */
export const SESSION_LIFE_MS = 24 * 3_600_000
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

/**
 * The result of a task. The host keeps each task's keys and state, and the machine knows only its
 * number.
 */
export type TaskResult =
  /**
   * A message (M1, M2 or a join) that must be sent repeatedly until it is answered. `isSent` means
   * that the room already delivered the message when we joined.
   */
  | { readonly kind: 'send'; readonly bytes: Uint8Array; readonly isSent?: boolean }
  /** A reply to resend, because the peer repeated its own message. */
  | { readonly kind: 'repeat'; readonly bytes: Uint8Array }
  /** The handshake has succeeded. For the initiator, `reply` is M3. */
  | { readonly kind: 'established'; readonly role: Role; readonly reply: Uint8Array | undefined }
  | { readonly kind: 'joined'; readonly number: number; readonly reply: Uint8Array | undefined }
  | { readonly kind: 'drop'; readonly reason: DropReason }
  /** The platform's cryptography failed, or all path numbers are used. */
  | { readonly kind: 'impossible' }

export type KeyExchangeInput =
  /** The host has something to send to the peer. */
  | { readonly kind: 'wanted' }
  /**
   * The host numbers the paths, and never reuses a number. All paths through one room share a
   * `load`.
   */
  | {
      readonly kind: 'pathUp'
      readonly path: number
      readonly via: PathName
      readonly load?: HandshakeLoad | undefined
    }
  | { readonly kind: 'pathDown'; readonly path: number }
  | {
      readonly kind: 'message'
      readonly path: number
      readonly type: MessageType
      readonly bytes: Uint8Array
    }
  | { readonly kind: 'result'; readonly task: number; readonly result: TaskResult }
  /** The first record of this session on this path was decrypted. */
  | { readonly kind: 'received'; readonly session: number; readonly path: number }
  /** An ordered channel delivered a record that is invalid or out of sequence. */
  | { readonly kind: 'broken'; readonly path: number }
  /**
   * The peer has not acknowledged anything for a long time, so it may be unable to decrypt our
   * records.
   */
  | { readonly kind: 'unanswered' }
  | { readonly kind: 'wake' }

export type KeyExchangeEffect =
  /** Start a task: a handshake as its initiator or responder, or the joining of a path. */
  | {
      readonly kind: 'begin'
      readonly task: number
      readonly as: 'dial' | 'answer'
      readonly path: number
    }
  | {
      readonly kind: 'begin'
      readonly task: number
      readonly as: 'join' | 'accept'
      readonly path: number
      readonly session: number
    }
  | { readonly kind: 'feed'; readonly task: number; readonly bytes: Uint8Array }
  | { readonly kind: 'end'; readonly task: number }
  | { readonly kind: 'transmit'; readonly path: number; readonly bytes: Uint8Array }
  /** Erase this session. A session has the same number as the task that established it. */
  | { readonly kind: 'retire'; readonly session: number }
  /** From now on, records on this path belong to this session and use this path number. */
  | {
      readonly kind: 'attach'
      readonly session: number
      readonly path: number
      readonly number: number
    }
  /**
   * Records may now be sent on this path. If `first` is set, send a record immediately so that the
   * peer can open its side too.
   */
  | {
      readonly kind: 'open'
      readonly path: number
      readonly first: boolean
      /** How long the peer took to answer, if a handshake in a large room has opened this path. */
      readonly roundTripMs?: number | undefined
    }
  | { readonly kind: 'detach'; readonly path: number }
  /** The path is unusable. If it is a direct connection, it must be set up again. */
  | { readonly kind: 'giveUp'; readonly path: number }
  | { readonly kind: 'drop'; readonly reason: DropReason }

interface SessionState {
  /** The id of the task that established the session. */
  readonly id: number
  readonly role: Role
  /** The path on which the handshake ran. */
  readonly path: number
  readonly sinceMs: number
}

/** A task whose message is resent until an answer arrives. */
interface ResendingTask {
  readonly task: number
  /** Undefined while the host is still creating the message. */
  message?: Uint8Array
  tries: number
  /** When the message was first sent. */
  sinceMs?: number
  dueAtMs?: number
}

interface PathState {
  readonly id: number
  readonly via: PathName
  readonly load: HandshakeLoad | undefined
  /** True if the session has assigned a number to this path. */
  attached: boolean
  /** True if records may be sent on this path. */
  open: boolean
  join: ResendingTask | undefined
}

interface PathKeysOwner {
  newTask(): number
  emit(effect: KeyExchangeEffect): void
}

/** `lost` means that no more paths can be added to the session, so a new handshake is needed. */
type SessionOutcome = 'lost' | undefined

/**
 * Tracks the paths of one link, and extends the session to them through our joins and the peer's.
 */
class PathKeys {
  readonly #owner: PathKeysOwner
  readonly #paths = new Map<number, PathState>()
  /** The peer's joins that are being verified, as a map from task to path. */
  readonly #accepting = new Map<number, number>()

  constructor(owner: PathKeysOwner) {
    this.#owner = owner
  }

  get(id: number): PathState | undefined {
    return this.#paths.get(id)
  }

  /** The newest relay path. */
  get relay(): PathState | undefined {
    return [...this.#paths.values()].findLast(({ via }) => via === 'relay')
  }

  /** Returns the next relay path in rotation, or undefined if there is no other. */
  relayAfter(id: number): PathState | undefined {
    const relays = [...this.#paths.values()].filter(({ via }) => via === 'relay')
    const next = relays.at(relays.findIndex((path) => path.id === id) - 1)
    return next?.id === id ? undefined : next
  }

  get isAnyOpen(): boolean {
    return [...this.#paths.values()].some(({ open }) => open)
  }

  get isJoining(): boolean {
    return (
      this.#accepting.size > 0 || [...this.#paths.values()].some(({ join }) => join !== undefined)
    )
  }

  wakesAtMs(): (number | undefined)[] {
    return [...this.#paths.values()].map(({ join }) => join?.dueAtMs)
  }

  up(id: number, via: PathName, load: HandshakeLoad | undefined): void {
    this.#paths.set(id, { id, via, load, attached: false, open: false, join: undefined })
  }

  down(id: number): void {
    const path = this.#paths.get(id)
    if (path !== undefined) {
      this.#endJoin(path)
    }

    this.#paths.delete(id)

    for (const [task, on] of this.#accepting) {
      if (on !== id) {
        continue
      }

      this.#accepting.delete(task)
      this.#owner.emit({ kind: 'end', task })
    }
  }

  /** Moves all paths to a new session. */
  adopt(session: SessionState, roundTripMs: number | undefined): void {
    // Joins that are still being verified belong to the old session. Their path numbers must not be
    // used in the new one.
    for (const task of this.#accepting.keys()) {
      this.#owner.emit({ kind: 'end', task })
    }

    this.#accepting.clear()

    for (const path of this.#paths.values()) {
      this.#endJoin(path)
      if (path.attached) {
        this.detach(path)
      }
    }

    const path = this.#paths.get(session.path)
    if (path === undefined) {
      return
    }

    this.#attach(path, session, 0)
    this.open(path, session.role === 'initiator', roundTripMs)
  }

  open(path: PathState, first: boolean, roundTripMs?: number): void {
    path.open = true
    this.#owner.emit({ kind: 'open', path: path.id, first, roundTripMs })
  }

  detach(path: PathState): void {
    path.attached = false
    path.open = false
    this.#owner.emit({ kind: 'detach', path: path.id })
  }

  /**
   * Starts the missing joins. The session's initiator joins every direct connection and one relay
   * path.
   */
  joinAll({ role, id: session }: SessionState): void {
    if (role !== 'initiator') {
      return
    }

    const paths = [...this.#paths.values()].reverse()
    let isRelayed = paths.some(({ via, attached, join }) => via === 'relay' && (attached || join))

    for (const path of paths) {
      if (path.attached || path.join !== undefined || (path.via === 'relay' && isRelayed)) {
        continue
      }

      if (path.via === 'relay') {
        isRelayed = true
      }

      const task = this.#owner.newTask()
      path.join = { task, tries: 0 }
      this.#owner.emit({ kind: 'begin', task, as: 'join', path: path.id, session })
    }
  }

  /**
   * Returns false if the message is unexpected: an answer to a join that we did not send, or a join
   * while there is no session.
   */
  receive(
    type: 'join' | 'accept',
    path: PathState,
    bytes: Uint8Array,
    session: SessionState | undefined,
  ): boolean {
    if (type === 'accept') {
      if (path.join !== undefined) {
        this.#owner.emit({ kind: 'feed', task: path.join.task, bytes })
      }

      return path.join !== undefined
    }

    if (session === undefined) {
      return false
    }

    const task = this.#owner.newTask()
    this.#accepting.set(task, path.id)
    this.#owner.emit({ kind: 'begin', task, as: 'accept', path: path.id, session: session.id })
    this.#owner.emit({ kind: 'feed', task, bytes })

    return true
  }

  result(
    task: number,
    result: TaskResult,
    session: SessionState | undefined,
    nowMs: number,
  ): SessionOutcome {
    const accepted = this.#accepting.get(task)
    if (accepted !== undefined) {
      this.#accepted(task, accepted, result, session)
      return undefined
    }

    const path = [...this.#paths.values()].find(({ join }) => join?.task === task)
    return path?.join === undefined
      ? undefined
      : this.#joined(path, path.join, result, session, nowMs)
  }

  wake(nowMs: number): SessionOutcome {
    let outcome: SessionOutcome
    for (const path of [...this.#paths.values()]) {
      if (isDue(path.join, nowMs)) {
        outcome = this.#joinAgain(path, path.join, nowMs) ?? outcome
      }
    }

    return outcome
  }

  send(
    sender: ResendingTask,
    path: number,
    message: Uint8Array,
    nowMs: number,
    isSent = false,
  ): void {
    const load = this.get(path)?.load
    if (sender.sinceMs === undefined) {
      load?.advanced(nowMs)
    } else if (load?.isQueuedHere(sender.sinceMs, nowMs)) {
      sender.dueAtMs = nowMs + HANDSHAKE_RESEND_MS
      return
    }

    sender.sinceMs ??= nowMs
    sender.message = message
    sender.dueAtMs = nowMs + backoffMs(sender.tries, HANDSHAKE_RESEND_MS, HANDSHAKE_RESEND_MAX_MS)
    sender.tries++

    if (!isSent) {
      this.#owner.emit({ kind: 'transmit', path, bytes: message })
    }
  }

  #joined(
    path: PathState,
    join: ResendingTask,
    result: TaskResult,
    session: SessionState | undefined,
    nowMs: number,
  ): SessionOutcome {
    if (result.kind === 'send') {
      this.send(join, path.id, result.bytes, nowMs)
    } else if (result.kind === 'joined' && session !== undefined) {
      this.#endJoin(path)
      this.#attach(path, session, result.number)
      // On a relay, the peer has opened its side already, and an empty record would be billed.
      this.open(path, path.via !== 'relay')
    } else if (result.kind === 'impossible') {
      this.#endJoin(path)
      return 'lost'
    }

    return undefined
  }

  #accepted(task: number, id: number, result: TaskResult, session: SessionState | undefined): void {
    this.#accepting.delete(task)
    this.#owner.emit({ kind: 'end', task })

    const path = this.#paths.get(id)
    if (result.kind === 'repeat') {
      this.#owner.emit({ kind: 'transmit', path: id, bytes: result.bytes })
    }

    if (result.kind !== 'joined' || path === undefined || session === undefined) {
      return
    }

    if (result.reply !== undefined) {
      this.#owner.emit({ kind: 'transmit', path: id, bytes: result.reply })
    }

    this.#endJoin(path)
    this.#attach(path, session, result.number)

    // A direct connection opens only when the first record arrives on it (see README.md).
    if (path.via === 'relay') {
      this.open(path, false)
    }
  }

  #joinAgain(path: PathState, join: ResendingTask, nowMs: number): SessionOutcome {
    if (join.message === undefined) {
      return undefined
    }

    if (join.tries < PATH_JOIN_TRIES) {
      this.send(join, path.id, join.message, nowMs)
      return undefined
    }

    this.#endJoin(path)

    if (path.via === 'relay') {
      return 'lost'
    }

    this.giveUp(path)
    return undefined
  }

  giveUp(path: PathState): void {
    this.down(path.id)
    this.#owner.emit({ kind: 'giveUp', path: path.id })
  }

  #attach(path: PathState, session: SessionState, number: number): void {
    if (path.attached) {
      this.detach(path)
    }

    path.attached = true
    this.#owner.emit({ kind: 'attach', session: session.id, path: path.id, number })
  }

  #endJoin(path: PathState): void {
    if (path.join !== undefined) {
      this.#owner.emit({ kind: 'end', task: path.join.task })
    }

    path.join = undefined
  }
}

function isDue(sender: ResendingTask | undefined, nowMs: number): sender is ResendingTask {
  return sender?.dueAtMs !== undefined && nowMs >= sender.dueAtMs
}

/** A handshake that we started. */
interface Dial extends ResendingTask {
  readonly path: number
}

/** A handshake that the peer started with the message `first`. */
interface Answer extends Dial {
  readonly first: Uint8Array
}

export class KeyExchangeMachine implements Machine<KeyExchangeInput, KeyExchangeEffect> {
  readonly #config: KeyExchangeConfig
  readonly #paths: PathKeys
  #session: SessionState | undefined
  #dial: Dial | undefined
  /**
   * The peer's handshakes, by path. A peer that joins several rooms sends an M1 with each join, but
   * continues only one of them.
   */
  readonly #answers = new Map<number, Answer>()
  /**
   * The handshake that produced the session. We keep it so that we can resend M3, until we know
   * that the peer has received it.
   */
  #finished:
    | {
        readonly task: number
        readonly path: number
        readonly reply: Uint8Array | undefined
        dueAtMs: number | undefined
      }
    | undefined
  #isWanted = false
  /** True if the session must be replaced. */
  #isStale = false
  /** When to start a handshake if the peer has not joined a path by then. */
  #strandedAtMs: number | undefined
  #renewableAtMs = 0
  #tasks = 0
  #effects: KeyExchangeEffect[] = []

  constructor(config: KeyExchangeConfig) {
    this.#config = config
    this.#paths = new PathKeys({
      newTask: () => ++this.#tasks,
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
      this.#finished?.dueAtMs,
      this.#strandedAtMs,
      ...this.#paths.wakesAtMs(),
    ]

    for (const { dueAtMs } of this.#answers.values()) {
      times.push(dueAtMs)
    }

    if (this.#paths.relay !== undefined && !this.#isStale) {
      times.push(this.#expiresAtMs)
    }

    const due = times.filter((time) => time !== undefined)
    return due.length === 0 ? undefined : Math.min(...due)
  }

  receive(input: KeyExchangeInput, nowMs: number): readonly KeyExchangeEffect[] {
    this.#effects = []
    this.#receive(input, nowMs)
    this.#dialIfNeeded()

    if (this.#session !== undefined) {
      this.#paths.joinAll(this.#session)
    }

    this.#strandedAtMs = this.#isStranded
      ? (this.#strandedAtMs ?? nowMs + PATH_JOIN_WAIT_MS)
      : undefined
    return this.#effects
  }

  #receive(input: KeyExchangeInput, nowMs: number): void {
    switch (input.kind) {
      case 'wanted':
        this.#isWanted = true
        return

      case 'pathUp':
        return this.#paths.up(input.path, input.via, input.load)

      case 'pathDown':
        return this.#pathDown(input.path)

      case 'message':
        return this.#message(input)

      case 'result':
        return this.#result(input.task, input.result, nowMs)

      case 'received':
        return this.#received(input.session, input.path, nowMs)

      case 'broken': {
        const path = this.#paths.get(input.path)
        if (path?.attached !== true) {
          return
        }

        this.#paths.detach(path)
        return this.#paths.giveUp(path)
      }

      case 'unanswered':
        return this.#session && this.#unanswered(this.#session, nowMs)

      case 'wake':
        return this.#wake(nowMs)
    }
  }

  /**
   * Sends M3 again if the peer may lack it, or postpones that while our other handshakes are
   * advancing.
   */
  #repeatM3(nowMs: number): void {
    const finished = this.#finished
    if (finished === undefined) {
      return
    }

    const isQueued = this.#paths
      .get(finished.path)
      ?.load?.isQueuedHere(this.#session?.sinceMs ?? 0, nowMs)
    finished.dueAtMs = isQueued ? nowMs + M3_REPEAT_MS : undefined

    if (finished.reply && !isQueued) {
      this.#transmit(finished.path, finished.reply)
    }
  }

  #unanswered({ path, sinceMs }: SessionState, nowMs: number): void {
    // A new handshake would wait in the same queue. If our M3 was lost instead, the peer is still
    // waiting for it.
    if (this.#paths.get(path)?.load?.mayBeQueued(sinceMs, nowMs)) {
      return this.#repeatM3(nowMs)
    }

    // Until a record of our last handshake has arrived, the peer may really lack its keys.
    if (nowMs < this.#renewableAtMs && !this.#finished) {
      return
    }

    this.#renewableAtMs = nowMs + RENEWAL_PAUSE_MS
    this.#startOver()
  }

  #pathDown(id: number): void {
    this.#paths.down(id)

    if (this.#dial?.path === id) {
      this.#endDial()
      this.#isWanted = true
    }

    this.#endAnswer(id)

    if (this.#finished?.path === id) {
      this.#endFinished()
    }
  }

  #dialIfNeeded(): void {
    const { relay, isAnyOpen } = this.#paths
    if (!this.#isWanted || this.#dial !== undefined || relay === undefined) {
      return
    }

    // Each peer sends an M1 when it joins a room, and may never continue that handshake. Both peers
    // could then be answering such a handshake and wait for each other. The tie-break winner
    // therefore starts its own handshake, unless it is already answering one on this path.
    if (this.#config.wins ? this.#answers.has(relay.id) : this.#answers.size > 0) {
      return
    }

    if (this.#session === undefined || this.#isStale) {
      this.#beginDial(relay.id)
    } else if (isAnyOpen) {
      this.#isWanted = false
    }
  }

  #beginDial(path: number): void {
    const task = ++this.#tasks
    this.#dial = { task, path, tries: 0 }
    this.#emit({ kind: 'begin', task, as: 'dial', path })
  }

  /** True if we depend on the initiator to join a path, and it has not joined any. */
  get #isStranded(): boolean {
    if (this.#session?.role !== 'responder' || !this.#isWanted || this.#isStale) {
      return false
    }

    return this.#paths.relay !== undefined && !this.#paths.isAnyOpen
  }

  get #expiresAtMs(): number | undefined {
    const session = this.#session
    return session?.role === 'initiator' ? session.sinceMs + SESSION_LIFE_MS : undefined
  }

  #startOver(): void {
    this.#isStale = true
    this.#isWanted = true
  }

  #message({ path: id, type, bytes }: Extract<KeyExchangeInput, { kind: 'message' }>): void {
    const path = this.#paths.get(id)
    if (path === undefined) {
      return this.#unexpected()
    }

    switch (type) {
      case 'm1':
        // A handshake is bound to both peers' session ids in a room. A direct connection does not
        // provide those ids, so it cannot carry a handshake.
        return path.via === 'relay' ? this.#dialled(id, bytes) : this.#unexpected()

      case 'm2': {
        const ours = [this.#dial, this.#finished].find((dial) => dial?.path === id)
        return ours === undefined ? this.#unexpected() : this.#feed(ours.task, bytes)
      }

      case 'm3': {
        const answer = this.#answers.get(id)
        return answer === undefined ? this.#unexpected() : this.#feed(answer.task, bytes)
      }

      case 'join':
      case 'accept':
        // If we have no session, the peer is using that of a link which we have ended. It would
        // need 7 s to find that out.
        this.#isWanted ||= this.#session === undefined && !this.isBusy
        return this.#paths.receive(type, path, bytes, this.#session)
          ? undefined
          : this.#unexpected()
    }
  }

  #dialled(path: number, first: Uint8Array): void {
    const known = this.#answers.get(path)
    if (known !== undefined && equalBytes(known.first, first)) {
      return this.#feed(known.task, first)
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

      this.#isWanted = true // We will dial again if the peer's handshake fails.
    }

    this.#endAnswer(path)
    const task = ++this.#tasks
    this.#answers.set(path, { task, path, first, tries: 0 })
    this.#emit({ kind: 'begin', task, as: 'answer', path })
    this.#feed(task, first)
  }

  #received(session: number, id: number, nowMs: number): void {
    if (session !== this.#session?.id) {
      return
    }

    if (this.#finished?.task === session) {
      this.#endFinished()
    }

    const path = this.#paths.get(id)
    path?.load?.advanced(nowMs)

    if (path?.attached === true && !path.open) {
      this.#paths.open(path, false)
    }
  }

  #result(task: number, result: TaskResult, nowMs: number): void {
    if (result.kind === 'drop') {
      this.#emit({ kind: 'drop', reason: result.reason })
    }

    if (task === this.#dial?.task) {
      return this.#dialResult(this.#dial, result, nowMs)
    }

    for (const answer of this.#answers.values()) {
      if (task === answer.task) {
        return this.#answerResult(answer, result, nowMs)
      }
    }

    if (task === this.#finished?.task) {
      if (result.kind === 'repeat') {
        this.#transmit(this.#finished.path, result.bytes)
      }

      return
    }

    if (this.#paths.result(task, result, this.#session, nowMs) === 'lost') {
      this.#startOver()
    }
  }

  #dialResult(dial: Dial, result: TaskResult, nowMs: number): void {
    switch (result.kind) {
      case 'send':
        return this.#paths.send(dial, dial.path, result.bytes, nowMs, result.isSent)

      case 'established':
        if (result.reply !== undefined) {
          this.#transmit(dial.path, result.reply)
        }

        this.#dial = undefined

        // If both handshakes finish at once, both peers must end up with the same keys. The winner
        // therefore ends the peer's handshakes, while the loser keeps answering.
        if (this.#config.wins) {
          this.#endAnswers()
        }

        this.#endFinished()
        this.#finished = {
          task: dial.task,
          path: dial.path,
          reply: result.reply,
          dueAtMs: undefined,
        }

        return this.#adopt(dial, result.role, nowMs)

      case 'impossible':
        this.#endDial()
        this.#isWanted = false
        return
    }
  }

  #answerResult(answer: Answer, result: TaskResult, nowMs: number): void {
    switch (result.kind) {
      case 'send':
        return this.#paths.send(answer, answer.path, result.bytes, nowMs)

      case 'repeat':
        return this.#transmit(answer.path, result.bytes)

      case 'established':
        this.#endAnswers()
        return this.#adopt(answer, result.role, nowMs)

      case 'impossible':
        return this.#endAnswer(answer.path)

      case 'drop':
        // Once we have sent M2, a forged message must not end the handshake, because the real M3
        // may still arrive.
        if (answer.message === undefined) {
          this.#endAnswer(answer.path)
        }
    }
  }

  #adopt({ task: id, path, sinceMs = 0 }: Dial, role: Role, nowMs: number): void {
    if (this.#session !== undefined) {
      this.#emit({ kind: 'retire', session: this.#session.id })
    }

    this.#endDial()
    this.#session = { id, role, path, sinceMs: nowMs }
    this.#isWanted = false
    this.#isStale = false

    const load = this.#paths.get(path)?.load
    load?.advanced(nowMs)

    if (this.#finished?.task === id && load?.mayBeQueued(nowMs, nowMs + M3_REPEAT_MS)) {
      this.#finished.dueAtMs = nowMs + M3_REPEAT_MS
    }

    this.#paths.adopt(
      this.#session,
      load?.mayBeQueued(sinceMs, nowMs) ? nowMs - sinceMs : undefined,
    )
  }

  #wake(nowMs: number): void {
    if (isDue(this.#dial, nowMs)) {
      this.#dialAgain(this.#dial, nowMs)
    }

    if (nowMs >= (this.#finished?.dueAtMs ?? Number.POSITIVE_INFINITY)) {
      this.#repeatM3(nowMs)
    }

    for (const answer of this.#answers.values()) {
      if (!isDue(answer, nowMs)) {
        continue
      }

      const { message, tries, sinceMs = nowMs } = answer

      // The initiator repeats M1 or M3 if one of them goes unanswered, and it knows better than we
      // do whether it is overloaded.
      if (this.#paths.get(answer.path)?.load?.mayBeQueued(sinceMs, nowMs)) {
        answer.dueAtMs = nowMs + HANDSHAKE_RESEND_MS
      } else if (message === undefined || tries > CROSSED_DIAL_TRIES) {
        this.#endAnswer(answer.path)
      } else {
        this.#paths.send(answer, answer.path, message, nowMs)
      }
    }

    if (this.#paths.wake(nowMs) === 'lost') {
      this.#startOver()
    }

    if (this.#strandedAtMs !== undefined && nowMs >= this.#strandedAtMs) {
      this.#isStale = true
    }

    if (this.#expiresAtMs !== undefined && nowMs >= this.#expiresAtMs) {
      this.#startOver()
    }
  }

  #dialAgain(dial: Dial, nowMs: number): void {
    const other = dial.tries >= DIAL_TRIES ? this.#paths.relayAfter(dial.path) : undefined
    if (other !== undefined) {
      this.#endDial()
      return this.#beginDial(other.id)
    }

    if (dial.message !== undefined) {
      this.#paths.send(dial, dial.path, dial.message, nowMs)
    }
  }

  #feed(task: number, bytes: Uint8Array): void {
    this.#emit({ kind: 'feed', task, bytes })
  }

  #endDial(): void {
    if (this.#dial !== undefined) {
      this.#emit({ kind: 'end', task: this.#dial.task })
    }

    this.#dial = undefined
  }

  #endAnswer(path: number): void {
    const answer = this.#answers.get(path)
    if (answer !== undefined) {
      this.#emit({ kind: 'end', task: answer.task })
    }

    this.#answers.delete(path)
  }

  #endAnswers(): void {
    for (const path of this.#answers.keys()) {
      this.#endAnswer(path)
    }
  }

  #endFinished(): void {
    if (this.#finished !== undefined) {
      this.#emit({ kind: 'end', task: this.#finished.task })
    }

    this.#finished = undefined
  }

  #transmit(path: number, bytes: Uint8Array): void {
    this.#emit({ kind: 'transmit', path, bytes })
  }

  #unexpected(): void {
    this.#emit({ kind: 'drop', reason: 'unexpected' })
  }

  #emit(effect: KeyExchangeEffect): void {
    this.#effects.push(effect)
  }
}
