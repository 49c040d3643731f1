// Performs the asynchronous cryptography that the key exchange machine requests, and holds the
// resulting sessions. It makes no decisions itself. secure-link.ts passes on the machine's effects
// (`begin`, `feed`, `end` and `retire`), and gets each result back through `onResult`.
//
// A *task* is one side of a handshake, whose messages are M1, M2 and M3, or of a *join*, which
// extends a session to another path. A *session* is the set of keys from one handshake, and has the
// id of the task that established it.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Identity } from '../../../protocol/core/identity/keys.ts'
import { Initiator } from '../../../protocol/core/session/handshake/initiator.ts'
import { Responder } from '../../../protocol/core/session/handshake/responder.ts'
import { eraseSession, type Session } from '../../../protocol/core/session/handshake/session.ts'
import type {
  KeyExchangeEffect,
  TaskResult,
} from '../../../protocol/core/session/key-exchange/types.ts'
import type { Path } from '../base/path.ts'
import { LiveSession, type Task } from './live-session.ts'

export interface HandshakeOptions {
  readonly suite: Suite
  readonly identity: Identity
  /** The 32 bytes of the peer's id. */
  readonly peer: Uint8Array
  /** Returns false if too many handshakes were answered recently. */
  readonly admits: () => boolean
  /** Called with an error that no peer should be able to cause, such as a failure of WebCrypto. */
  readonly onFailure: (error: unknown) => undefined
}

type BeginEffect = Extract<KeyExchangeEffect, { kind: 'begin' }>

export class HandshakeTasks {
  readonly #options: HandshakeOptions
  readonly #nowMs: () => number
  readonly #onResult: (task: number, result: TaskResult) => void
  /**
   * One promise per task, which resolves once the task has processed every message fed to it so
   * far.
   */
  readonly #tasks = new Map<number, Promise<Task | undefined>>()
  readonly #sessions = new Map<number, LiveSession>()

  constructor(
    options: HandshakeOptions,
    nowMs: () => number,
    onResult: (task: number, result: TaskResult) => void,
  ) {
    this.#options = options
    this.#nowMs = nowMs
    this.#onResult = onResult
  }

  session(id: number): LiveSession | undefined {
    return this.#sessions.get(id)
  }

  /** Starts a task. If that fails, the machine gets the result `impossible`. */
  begin(effect: BeginEffect, path: Path): void {
    const task = this.#createTask(effect, path).catch(this.#options.onFailure)
    this.#tasks.set(effect.task, task)

    void task.then((begun) => {
      if (begun === undefined) {
        this.#report(effect.task, { kind: 'impossible' })
      }
    })
  }

  /**
   * Feeds messages to a task one at a time. If two handshake messages were processed concurrently,
   * the task would answer both.
   */
  feed(id: number, bytes: Uint8Array): void {
    const pending = this.#tasks.get(id)
    if (pending === undefined) {
      return
    }

    const copy = bytes.slice() // The bytes may be a view of a buffer that will be reused.
    const received = pending.then(async (task) => {
      if (task !== undefined && this.#tasks.has(id)) {
        const result = await task.receive(copy).catch(this.#options.onFailure)
        this.#report(id, result ?? { kind: 'impossible' })
      }

      return task
    })

    this.#tasks.set(id, received)
  }

  /** Releases a task, once it has finished with the message that it is processing. */
  end(id: number): void {
    const task = this.#tasks.get(id)
    this.#tasks.delete(id)
    void task?.then((begun) => begun?.close?.())
  }

  /** Erases the keys of a session. */
  retire(id: number): void {
    const session = this.#sessions.get(id)
    this.#sessions.delete(id)
    session?.close()
  }

  close(): void {
    for (const id of this.#tasks.keys()) {
      this.end(id)
    }

    for (const id of this.#sessions.keys()) {
      this.retire(id)
    }
  }

  /**
   * Passes a task's result to the machine. If the task has been ended, its result is ignored, and
   * any session that it established is erased.
   */
  #report(id: number, result: TaskResult): void {
    if (this.#tasks.has(id)) {
      this.#onResult(id, result)
    } else if (result.kind === 'established') {
      this.retire(id)
    }
  }

  /** Resolves to undefined if the task cannot be started. */
  async #createTask(effect: BeginEffect, path: Path): Promise<Task | undefined> {
    const { task } = effect
    // A handshake creates a session, whereas a join names the session that it extends.
    if (!('session' in effect)) {
      return effect.as === 'dial' ? this.#initiate(task, path) : this.#respond(task, path)
    }

    const session = this.#sessions.get(effect.session)
    if (effect.as === 'accept') {
      return session?.accept(path)
    }

    return session?.join(path, (bytes) => this.#report(task, { kind: 'send', bytes }))
  }

  async #initiate(id: number, path: Path): Promise<Task> {
    const { suite, identity, peer } = this.#options
    // If we attached an M1 to our request to join the room, the peer has it already. We then
    // continue that handshake instead of starting another.
    const hello = path.sentHello
    const binding = path.binding('initiator')
    const initiator = await Initiator.start(suite, { identity, peer, binding, hello })
    this.#report(id, { kind: 'send', bytes: initiator.m1, isSent: hello !== undefined })

    return {
      receive: async (bytes) => {
        const answer = await initiator.receive(bytes)
        if (answer.kind === 'drop') {
          return answer
        }

        // The peer has repeated M2, so our M3 may have been lost.
        if (answer.kind === 'again') {
          return { kind: 'repeat', bytes: answer.m3 }
        }

        return this.#storeSession(id, answer.session, answer.m3)
      },
      close: () => initiator.close(),
    }
  }

  async #respond(id: number, path: Path): Promise<Task> {
    const { suite, identity, peer, admits } = this.#options
    const responder = await Responder.listen(suite, {
      identity,
      binding: path.binding('responder'),
      admits,
    })

    return {
      receive: async (bytes) => {
        const answer = await responder.receive(bytes)
        if (answer.kind === 'drop') {
          return answer
        }

        if (answer.kind === 'answer') {
          return { kind: 'send', bytes: answer.m2 }
        }

        if (equalBytes(answer.session.peer, peer)) {
          return this.#storeSession(id, answer.session, undefined)
        }

        // The peer proved its identity, but it is not the peer that the room announced.
        eraseSession(answer.session)
        return { kind: 'drop', reason: 'wrong-peer' }
      },
      close: () => responder.close(),
    }
  }

  #storeSession(id: number, session: Session, reply: Uint8Array | undefined): TaskResult {
    this.#sessions.set(id, new LiveSession(id, this.#options.suite, session, this.#nowMs()))
    return { kind: 'established', role: session.role, reply }
  }
}
