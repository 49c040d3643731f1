// Performs the asynchronous cryptography that the key exchange machine requests, and holds the
// resulting keys. `SecureLink` passes the machine's effects in, and each result goes back to the
// machine through `onResult`. This file makes no decisions itself.
//
// A *task* is our side of one exchange with the peer, on one *path* (a relay or a direct
// connection). Its goal is one of these:
//
//   dial, answer   start a handshake (the messages M1, M2 and M3), or answer the peer's
//   join, accept   ask to use the keys of a handshake on another path, or accept the peer's request
//
// The keys of one handshake are a `LiveSession`, which has the id of the task that established it.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import { Initiator } from '../../../protocol/core/session/handshake/initiator.ts'
import { Responder } from '../../../protocol/core/session/handshake/responder.ts'
import { eraseSession, type Session } from '../../../protocol/core/session/handshake/session.ts'
import type {
  BeginTaskEffect,
  TaskResult,
} from '../../../protocol/core/session/key-exchange/types.ts'
import type { Path } from '../base/path.ts'
import { type Exchange, LiveSession } from './live-session.ts'

export interface HandshakeOptions {
  readonly suite: Suite
  readonly identity: Signer
  /** The 32 bytes of the peer's id. */
  readonly peer: Uint8Array
  /** Returns false if too many handshakes were answered recently. */
  readonly admits: () => boolean
  /**
   * Reports an error that no peer should be able to cause, such as a failure of WebCrypto. It
   * returns undefined, so `promise.catch(onFailure)` resolves to undefined after a failure.
   */
  readonly onFailure: (error: unknown) => undefined
}

interface RunningTask {
  /** Runs the task's steps in order: its start, each of the peer's messages, and its end. */
  readonly queue: SerialQueue
  /** Set by the first step, unless the task could not start. */
  exchange?: Exchange | undefined
}

export class HandshakeTasks {
  readonly #options: HandshakeOptions
  readonly #nowMs: () => number
  readonly #onResult: (taskId: number, result: TaskResult) => void
  readonly #runningTasks = new Map<number, RunningTask>()
  readonly #sessions = new Map<number, LiveSession>()

  constructor(
    options: HandshakeOptions,
    nowMs: () => number,
    onResult: (taskId: number, result: TaskResult) => void,
  ) {
    this.#options = options
    this.#nowMs = nowMs
    this.#onResult = onResult
  }

  getSession(sessionId: number): LiveSession | undefined {
    return this.#sessions.get(sessionId)
  }

  /** Starts a task. If that fails, the machine gets the result `failed`. */
  begin(effect: BeginTaskEffect, path: Path): void {
    const starting = this.#startExchange(effect, path).catch(this.#options.onFailure)
    const task: RunningTask = { queue: new SerialQueue() }
    this.#runningTasks.set(effect.taskId, task)

    void task.queue.run(async () => {
      task.exchange = await starting
      if (task.exchange === undefined) {
        this.#report(effect.taskId, { kind: 'failed' })
      }
    })
  }

  /**
   * Passes the peer's messages to a task one at a time. If two handshake messages were processed
   * concurrently, the task would answer both.
   */
  receive(taskId: number, bytes: Uint8Array): void {
    const task = this.#runningTasks.get(taskId)
    if (task === undefined) {
      return
    }

    const copy = bytes.slice() // The bytes may be a view of a buffer that will be reused.
    void task.queue.run(async () => {
      if (task.exchange !== undefined && this.#runningTasks.has(taskId)) {
        const result = await task.exchange.receive(copy).catch(this.#options.onFailure)
        this.#report(taskId, result ?? { kind: 'failed' })
      }
    })
  }

  /** Releases a task, once it has finished with the message that it is processing. */
  end(taskId: number): void {
    const task = this.#runningTasks.get(taskId)
    this.#runningTasks.delete(taskId)
    void task?.queue.run(() => task.exchange?.close?.())
  }

  /** Erases the session's keys, and forgets it. */
  closeSession(sessionId: number): void {
    const session = this.#sessions.get(sessionId)
    this.#sessions.delete(sessionId)
    session?.close()
  }

  close(): void {
    for (const taskId of this.#runningTasks.keys()) {
      this.end(taskId)
    }

    for (const sessionId of this.#sessions.keys()) {
      this.closeSession(sessionId)
    }
  }

  /**
   * Passes a task's result to the machine. If the task has been ended, its result is ignored, and
   * any session that it established is erased.
   */
  #report(taskId: number, result: TaskResult): void {
    if (this.#runningTasks.has(taskId)) {
      this.#onResult(taskId, result)
    } else if (result.kind === 'established') {
      this.closeSession(taskId)
    }
  }

  /** Resolves to undefined for a join whose session is gone, or can take no more paths. */
  async #startExchange(
    { taskId, goal }: BeginTaskEffect,
    path: Path,
  ): Promise<Exchange | undefined> {
    switch (goal.kind) {
      case 'dial':
        return this.#dial(taskId, path)

      case 'answer':
        return this.#answer(taskId, path)

      case 'join': {
        const send = (bytes: Uint8Array) => this.#report(taskId, { kind: 'send', bytes })
        return this.getSession(goal.sessionId)?.requestJoin(path, send)
      }

      case 'accept':
        return this.getSession(goal.sessionId)?.acceptJoin(path)
    }
  }

  /** Starts a handshake as its initiator. */
  async #dial(taskId: number, path: Path): Promise<Exchange> {
    const { suite, identity, peer } = this.#options
    const binding = path.binding('initiator') // Makes the keys valid only on this path.

    // A *hello* is an M1 that the edge has already passed to the peer when we entered its room. We
    // continue that handshake instead of starting another.
    const hello = path.sentHello
    const initiator = await Initiator.start(suite, { identity, peer, binding, hello })
    this.#report(taskId, { kind: 'send', bytes: initiator.m1, wasSentAsHello: hello !== undefined })

    return {
      receive: async (bytes) => {
        const result = await initiator.receive(bytes)
        if (result.kind === 'drop') {
          return result
        }

        // The peer has repeated M2, so our M3 may have been lost.
        if (result.kind === 'again') {
          return { kind: 'resendReply', reply: result.m3 }
        }

        return this.#storeSession(taskId, result.session, result.m3)
      },
      close: () => initiator.close(),
    }
  }

  /** Answers the peer's handshake. */
  async #answer(taskId: number, path: Path): Promise<Exchange> {
    const { suite, identity, peer, admits } = this.#options
    const responder = await Responder.listen(suite, {
      identity,
      binding: path.binding('responder'),
      admits,
    })

    return {
      receive: async (bytes) => {
        const result = await responder.receive(bytes)
        if (result.kind === 'drop') {
          return result
        }

        if (result.kind === 'answer') {
          return { kind: 'send', bytes: result.m2 }
        }

        if (equalBytes(result.session.peer, peer)) {
          return this.#storeSession(taskId, result.session)
        }

        // The peer proved its identity, but it is not the peer that the room announced.
        eraseSession(result.session)
        return { kind: 'drop', reason: 'wrong-peer' }
      },
      close: () => responder.close(),
    }
  }

  #storeSession(taskId: number, session: Session, reply?: Uint8Array): TaskResult {
    this.#sessions.set(taskId, new LiveSession(taskId, this.#options.suite, session, this.#nowMs()))
    return { kind: 'established', role: session.role, reply }
  }
}
