// The paths of one link, and how the keys of its session reach them: by joins of ours, and joins of the peer.

import type { PathName } from '../../base/path.ts'
import type { Role } from '../handshake/session.ts'
import { KEYING_JOIN_TRIES, KEYING_RESEND_MAX_MS, KEYING_RESEND_MS } from './limits.ts'
import type { KeyExchangeEffect, TaskResult } from './types.ts'

export interface SessionState {
  /** The task that made it. */
  readonly id: number
  readonly role: Role
  /** The path of its handshake. */
  readonly path: number
  readonly sinceMs: number
}

/** A task whose message is sent again until an answer comes. */
export interface ResendingTask {
  readonly task: number
  /** Undefined while the message is being made. */
  message?: Uint8Array
  tries: number
  dueAtMs?: number
}

export interface PathState {
  readonly id: number
  readonly via: PathName
  /** The session has a number for this path. */
  attached: boolean
  /** Records may be sent. */
  open: boolean
  join: ResendingTask | undefined
}

export interface PathKeysOwner {
  newTask(): number
  emit(effect: KeyExchangeEffect): void
}

/** The session cannot be joined any more. A new handshake is needed. */
export type SessionOutcome = 'lost' | undefined

export class PathKeys {
  readonly #owner: PathKeysOwner
  readonly #paths = new Map<number, PathState>()
  /** Joins of the peer that are being checked: the path of each task. */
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

  /** Returns the next relay path in turn. Undefined if there is no other one. */
  relayAfter(id: number): PathState | undefined {
    const relays = [...this.#paths.values()].filter(({ via }) => via === 'relay')
    const next = relays.at(relays.findIndex((path) => path.id === id) - 1)
    return next?.id === id ? undefined : next
  }

  get isAnyOpen(): boolean {
    return [...this.#paths.values()].some(({ open }) => open)
  }

  get isJoining(): boolean {
    return this.#accepting.size > 0 || [...this.#paths.values()].some(({ join }) => join !== undefined)
  }

  wakesAtMs(): (number | undefined)[] {
    return [...this.#paths.values()].map(({ join }) => join?.dueAtMs)
  }

  up(id: number, via: PathName): void {
    this.#paths.set(id, { id, via, attached: false, open: false, join: undefined })
  }

  down(id: number): void {
    const path = this.#paths.get(id)
    if (path !== undefined) this.#endJoin(path)
    this.#paths.delete(id)
    for (const [task, on] of this.#accepting) {
      if (on !== id) continue
      this.#accepting.delete(task)
      this.#owner.emit({ kind: 'end', task })
    }
  }

  /** Moves all paths to a new session. */
  adopt(session: SessionState): void {
    // Joins that are still being checked are of the old session. Their numbers must not be taken for numbers of the new one.
    for (const task of this.#accepting.keys()) this.#owner.emit({ kind: 'end', task })
    this.#accepting.clear()
    for (const path of this.#paths.values()) {
      this.#endJoin(path)
      if (path.attached) this.detach(path)
    }
    const path = this.#paths.get(session.path)
    if (path === undefined) return
    this.#attach(path, session, 0)
    this.open(path, session.role === 'initiator')
  }

  open(path: PathState, first: boolean): void {
    path.open = true
    this.#owner.emit({ kind: 'open', path: path.id, first })
  }

  detach(path: PathState): void {
    path.attached = false
    path.open = false
    this.#owner.emit({ kind: 'detach', path: path.id })
  }

  /** The session's initiator joins every direct connection, and one relay path. */
  joinAll({ role, id: session }: SessionState): void {
    if (role !== 'initiator') return
    const paths = [...this.#paths.values()].reverse()
    let isRelayed = paths.some(({ via, attached, join }) => via === 'relay' && (attached || join))
    for (const path of paths) {
      if (path.attached || path.join !== undefined || (path.via === 'relay' && isRelayed)) continue
      if (path.via === 'relay') isRelayed = true
      const task = this.#owner.newTask()
      path.join = { task, tries: 0 }
      this.#owner.emit({ kind: 'begin', task, as: 'join', path: path.id, session })
    }
  }

  /** Returns false if the message is no answer to a join of ours, and there is no session that the peer could join. */
  receive(
    type: 'join' | 'accept',
    path: PathState,
    bytes: Uint8Array,
    session: SessionState | undefined,
  ): boolean {
    if (type === 'accept') {
      if (path.join !== undefined) this.#owner.emit({ kind: 'feed', task: path.join.task, bytes })
      return path.join !== undefined
    }
    if (session === undefined) return false
    const task = this.#owner.newTask()
    this.#accepting.set(task, path.id)
    this.#owner.emit({ kind: 'begin', task, as: 'accept', path: path.id, session: session.id })
    this.#owner.emit({ kind: 'feed', task, bytes })
    return true
  }

  result(task: number, result: TaskResult, session: SessionState | undefined, nowMs: number): SessionOutcome {
    const accepted = this.#accepting.get(task)
    if (accepted !== undefined) {
      this.#accepted(task, accepted, result, session)
      return undefined
    }
    const path = [...this.#paths.values()].find(({ join }) => join?.task === task)
    return path?.join === undefined ? undefined : this.#joined(path, path.join, result, session, nowMs)
  }

  wake(nowMs: number): SessionOutcome {
    let outcome: SessionOutcome
    for (const path of [...this.#paths.values()])
      if (isDue(path.join, nowMs)) outcome = this.#joinAgain(path, path.join, nowMs) ?? outcome
    return outcome
  }

  send(sender: ResendingTask, path: number, message: Uint8Array, nowMs: number, isSent = false): void {
    sender.message = message
    sender.dueAtMs = nowMs + Math.min(KEYING_RESEND_MAX_MS, KEYING_RESEND_MS * 2 ** sender.tries)
    sender.tries++
    if (!isSent) this.#owner.emit({ kind: 'transmit', path, bytes: message })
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
      this.open(path, true)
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
    if (result.kind === 'repeat') this.#owner.emit({ kind: 'transmit', path: id, bytes: result.bytes })
    if (result.kind !== 'joined' || path === undefined || session === undefined) return
    if (result.reply !== undefined) this.#owner.emit({ kind: 'transmit', path: id, bytes: result.reply })
    this.#endJoin(path)
    this.#attach(path, session, result.number)
    // A direct connection opens with the first record that comes on it: see README.md.
    if (path.via === 'relay') this.open(path, false)
  }

  #joinAgain(path: PathState, join: ResendingTask, nowMs: number): SessionOutcome {
    if (join.message === undefined) return undefined
    if (join.tries < KEYING_JOIN_TRIES) {
      this.send(join, path.id, join.message, nowMs)
      return undefined
    }
    this.#endJoin(path)
    if (path.via === 'relay') return 'lost'
    this.giveUp(path)
    return undefined
  }

  giveUp(path: PathState): void {
    this.down(path.id)
    this.#owner.emit({ kind: 'giveUp', path: path.id })
  }

  #attach(path: PathState, session: SessionState, number: number): void {
    if (path.attached) this.detach(path)
    path.attached = true
    this.#owner.emit({ kind: 'attach', session: session.id, path: path.id, number })
  }

  #endJoin(path: PathState): void {
    if (path.join !== undefined) this.#owner.emit({ kind: 'end', task: path.join.task })
    path.join = undefined
  }
}

export function isDue(sender: ResendingTask | undefined, nowMs: number): sender is ResendingTask {
  return sender?.dueAtMs !== undefined && nowMs >= sender.dueAtMs
}
