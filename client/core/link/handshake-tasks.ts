// Performs the asynchronous cryptography that the key exchange machine requests, and holds the
// resulting sessions. It makes no decisions itself.

import { BoundedMap } from '../../../protocol/core/base/bounded-map.ts'
import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import { FULL, take } from '../../../protocol/core/base/token-bucket.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Identity } from '../../../protocol/core/identity/keys.ts'
import { Initiator } from '../../../protocol/core/session/handshake/initiator.ts'
import { Responder } from '../../../protocol/core/session/handshake/responder.ts'
import {
  eraseSession,
  type Role,
  type Session,
} from '../../../protocol/core/session/handshake/session.ts'
import {
  HANDSHAKES_BURST,
  HANDSHAKES_OF_PEER_BURST,
  HANDSHAKES_OF_PEER_PER_SECOND,
  HANDSHAKES_PER_SECOND,
} from '../../../protocol/core/session/key-exchange/limits.ts'
import type {
  KeyExchangeEffect,
  TaskResult,
} from '../../../protocol/core/session/key-exchange/types.ts'
import { RecordLayer } from '../../../protocol/core/session/records/record-layer.ts'
import type { Path } from '../base/path.ts'
import { LaterKeys, type Task } from './later-keys.ts'

/** The keys that a completed handshake produced. */
export interface LiveSession {
  readonly id: number
  readonly role: Role
  readonly layer: RecordLayer
  readonly sinceMs: number
  /** Creates the keys for additional paths and key updates when they are first needed. */
  later(): Promise<LaterKeys>
}

export interface HandshakeOptions {
  readonly suite: Suite
  readonly identity: Identity
  /** The 32 bytes of the peer's id. */
  readonly peer: Uint8Array
  /** Returns false if too many handshakes were answered recently. */
  readonly admits: () => boolean
}

type Begin = Extract<KeyExchangeEffect, { kind: 'begin' }>

export class HandshakeTasks {
  readonly #options: HandshakeOptions
  readonly #nowMs: () => number
  readonly #onResult: (task: number, result: TaskResult) => void
  /**
   * One promise per task, which resolves once the task has processed every message fed to it so
   * far.
   */
  readonly #tasks = new Map<number, Promise<Task | undefined>>()
  readonly #sessions = new Map<number, LiveSession & { close(): void }>()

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

  begin(effect: Begin, path: Path): void {
    // The failure is reported to the machine below, which tries again later.
    const task = this.#begin(effect, path).catch(() => undefined)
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
    const begun = this.#tasks.get(id)
    if (begun === undefined) {
      return
    }

    const copy = bytes.slice() // The bytes may be a view of a buffer that will be reused.
    const received = begun.then(async (task) => {
      if (task !== undefined && this.#tasks.has(id)) {
        const result = await task.receive(copy).catch((): TaskResult => ({ kind: 'impossible' }))
        this.#report(id, result)
      }

      return task
    })

    this.#tasks.set(id, received)
  }

  end(id: number): void {
    const task = this.#tasks.get(id)
    this.#tasks.delete(id)
    void task?.then((begun) => begun?.close?.())
  }

  retire(id: number): void {
    const session = this.#sessions.get(id)
    this.#sessions.delete(id)
    session?.close()
  }

  close(): void {
    for (const id of [...this.#tasks.keys()]) {
      this.end(id)
    }

    for (const id of [...this.#sessions.keys()]) {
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
  async #begin(effect: Begin, path: Path): Promise<Task | undefined> {
    const { task } = effect
    if (!('session' in effect)) {
      return effect.as === 'dial' ? this.#initiate(task, path) : this.#respond(task, path)
    }

    const keys = await this.#sessions.get(effect.session)?.later()
    if (effect.as === 'accept') {
      return keys?.accept(path)
    }

    return keys?.join(path, (bytes) => this.#report(task, { kind: 'send', bytes }))
  }

  async #initiate(id: number, path: Path): Promise<Task> {
    const { suite, identity, peer } = this.#options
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

        if (answer.kind === 'again') {
          return { kind: 'repeat', bytes: answer.m3 }
        }

        return this.#established(id, answer.session, answer.m3)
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
          return this.#established(id, answer.session, undefined)
        }

        // The peer proved its identity, but it is not the peer that the room announced.
        eraseSession(answer.session)
        return { kind: 'drop', reason: 'wrong-peer' }
      },
      close: () => responder.close(),
    }
  }

  #established(id: number, session: Session, reply: Uint8Array | undefined): TaskResult {
    const { suite } = this.#options
    const { role } = session
    const layer = new RecordLayer(suite, session)
    const sinceMs = this.#nowMs()
    const later = lazy(async () => new LaterKeys(suite, layer, session, sinceMs))

    // Once `LaterKeys` exists, it owns the session's secrets and must erase them.
    const erase = () => eraseSession(session)
    const close = () => {
      layer.close()
      if (later.promise === undefined) {
        erase()
      } else {
        void later.promise.then((keys) => keys.close(), erase)
      }
    }

    this.#sessions.set(id, { id, role, layer, sinceMs, later, close })
    return { kind: 'established', role, reply }
  }
}

const TOTAL_RATE = { perSecond: HANDSHAKES_PER_SECOND, burst: HANDSHAKES_BURST }
const PEER_RATE = { perSecond: HANDSHAKES_OF_PEER_PER_SECOND, burst: HANDSHAKES_OF_PEER_BURST }
/**
 * Maximum number of per-peer token buckets. We answer fewer handshakes than this while one bucket
 * refills, so only full buckets are evicted.
 */
const PEERS_MAX = 256

/**
 * Limits the rate at which handshakes are answered, both in total and for each peer, so that one
 * peer cannot lock out the others.
 */
export class HandshakeLimit {
  readonly #nowMs: () => number
  readonly #paidUntilMs = new BoundedMap<string, number>(PEERS_MAX)
  #allPaidUntilMs = FULL

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  /**
   * Counts a handshake from a peer. Returns false if it exceeds the rate limit and must not be
   * answered.
   */
  admits(peer: string): boolean {
    const nowMs = this.#nowMs()
    const forPeer = take(this.#paidUntilMs.get(peer) ?? FULL, PEER_RATE, 1, nowMs)
    const total = take(this.#allPaidUntilMs, TOTAL_RATE, 1, nowMs)
    if (!forPeer.ok || !total.ok) {
      return false
    }

    this.#allPaidUntilMs = total.paidUntilMs
    this.#paidUntilMs.set(peer, forPeer.paidUntilMs)
    return true
  }
}
