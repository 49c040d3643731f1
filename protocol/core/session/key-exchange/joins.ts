// Extends a session's keys to the other paths between two peers. A *path* is a direct connection,
// or the relay of a room that both peers are in.
//
// A handshake gives keys only to the path on which it ran. Every other path needs a *join*: the
// session's initiator sends a request on that path, and the responder accepts it. The *host* (the
// code that runs machine.ts) does the cryptography of each side in a `Task`, and reports the
// result.
//
// A joined path is first *attached*: it has keys, and can decrypt *records* (encrypted messages).
// Once it is *open*, we also send on it.

import { hasPassed } from '../../base/deadlines.ts'
import { isRelay, type PathState, type PathTable } from './path-table.ts'
import type { BeginTask, Task } from './task.ts'
import type { TaskResult } from './types.ts'

/** We abandon a join after this number of unanswered requests, which take 7 s in total. */
const JOIN_TRIES = 3

export interface JoinsOwner {
  readonly beginTask: BeginTask
  /** No more paths can be added to the session, so we need a new handshake. */
  onSessionLost(): void
  /** This direct connection does not work. */
  giveUp(path: PathState): void
}

export class Joins {
  readonly #paths: PathTable
  readonly #owner: JoinsOwner
  /** Our requests that wait for an answer. There is at most one on each path. */
  readonly #outgoing = new Set<Task>()
  /** The peer's requests that the host is verifying. */
  readonly #incoming = new Set<Task>()

  constructor(paths: PathTable, owner: JoinsOwner) {
    this.#paths = paths
    this.#owner = owner
  }

  get tasks(): Task[] {
    return [...this.#incoming, ...this.#outgoing]
  }

  /** Returns our unanswered request on this path. */
  findRequest(path: PathState): Task | undefined {
    return [...this.#outgoing].find((task) => task.path === path)
  }

  /** Requests the missing joins: one for every direct connection, and one for the newest relay. */
  request(sessionId: number): void {
    const hasKeysOrRequest = (path: PathState) =>
      path.phase !== 'keyless' || this.findRequest(path) !== undefined

    for (const path of this.#paths.all.toReversed()) {
      // One relay is enough. We visit the newest path first, so that relay gets the request.
      const needsJoin = isRelay(path)
        ? !this.#paths.relays.some(hasKeysOrRequest)
        : !hasKeysOrRequest(path)
      if (needsJoin) {
        this.#outgoing.add(this.#owner.beginTask({ kind: 'join', sessionId }, path))
      }
    }
  }

  /** Starts to verify a request that the peer has sent. */
  accept(sessionId: number, path: PathState, request: Uint8Array): void {
    const task = this.#owner.beginTask({ kind: 'accept', sessionId }, path)
    this.#incoming.add(task)
    task.receive(request)
  }

  /** Handles the result of one of `tasks`. */
  onResult(task: Task, result: TaskResult, sessionId: number, nowMs: number): void {
    if (this.#incoming.has(task)) {
      return this.#onIncomingResult(task, result, sessionId)
    }

    switch (result.kind) {
      case 'send':
        return task.send(result.bytes, nowMs)

      case 'joined':
        this.end(task)
        this.#paths.attach(task.path, sessionId, result.pathNumber)

        // `sendsFirst` sends an empty record, which makes the peer open its side. On a relay, the
        // peer has done that already, and the extra message would cost money.
        return this.#paths.open(task.path, { sendsFirst: !isRelay(task.path) })

      case 'failed':
        this.end(task)
        return this.#owner.onSessionLost()

      default:
        return // The answer was invalid, and the real one may still arrive.
    }
  }

  /** Replies to a request from the peer if it was valid, and gives the path its keys. */
  #onIncomingResult(task: Task, result: TaskResult, sessionId: number): void {
    this.end(task)

    if ('reply' in result && result.reply !== undefined) {
      task.sendOnce(result.reply)
    }

    if (result.kind !== 'joined') {
      return
    }

    // The path is about to get keys, so any request of our own on it is no longer needed.
    const { path } = task
    const ownRequest = this.findRequest(path)
    if (ownRequest !== undefined) {
      this.end(ownRequest)
    }

    this.#paths.attach(path, sessionId, result.pathNumber)

    // A direct connection opens only when the first record arrives on it. Otherwise our records
    // could overtake our reply, which travels on another data channel.
    if (isRelay(path)) {
      this.#paths.open(path, { sendsFirst: false })
    }
  }

  /** Resends the requests that are overdue, and abandons those that have used all their tries. */
  onWake(nowMs: number): void {
    for (const task of this.#outgoing) {
      if (!hasPassed(task.dueAtMs, nowMs)) {
        continue
      }

      if (task.tries < JOIN_TRIES) {
        task.resend(nowMs)
        continue
      }

      // If the peer ignores a join on a relay, it has probably lost the session. On a direct
      // connection, we only conclude that this connection is broken.
      this.end(task)
      if (isRelay(task.path)) {
        this.#owner.onSessionLost()
      } else {
        this.#owner.giveUp(task.path)
      }
    }
  }

  end(task: Task): void {
    this.#outgoing.delete(task)
    this.#incoming.delete(task)
    task.end()
  }
}
