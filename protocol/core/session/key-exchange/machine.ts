// Decides when two peers make a handshake, on which path, and how the keys reach all paths between them. See README.md.
//
// Invariants
// 1. At most one session is current. Records are encrypted under no other.
// 2. There is at most one handshake of ours, and one of the peer on each path. Each ends: established or given up.
// 3. A path has a number of the current session, or none.
// 4. A message ends nothing that works, unless its sender proved the peer's keys.

import { equalBytes } from '../../base/bytes.ts'
import type { Machine } from '../../base/machine-interface.ts'
import type { Role } from '../handshake/session.ts'
import { KEYING_CROSSED_TRIES, KEYING_DIAL_TRIES, KEYING_STRANDED_MS, SESSION_LIFE_MS } from './limits.ts'
import { isDue, PathKeys, type ResendingTask, type SessionState } from './path-keys.ts'
import type { KeyExchangeConfig, KeyExchangeEffect, KeyExchangeInput, TaskResult } from './types.ts'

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
  /** By path. A peer that joins several rooms sends a first message with each join, but continues only one of them. */
  readonly #answers = new Map<number, Answer>()
  /** The handshake that made the session. It is kept until the peer has M3 for sure. */
  #finished: { readonly task: number; readonly path: number } | undefined
  #isWanted = false
  /** The session must be replaced. */
  #isStale = false
  /** When to start a handshake if the peer has not joined a path by then. */
  #strandedAtMs: number | undefined
  #tasks = 0
  #effects: KeyExchangeEffect[] = []

  constructor(config: KeyExchangeConfig) {
    this.#config = config
    this.#paths = new PathKeys({ newTask: () => ++this.#tasks, emit: (effect) => this.#emit(effect) })
  }

  /** True while a handshake or a join is under way. Records that cannot be opened yet may be openable after it. */
  get isBusy(): boolean {
    return this.#dial !== undefined || this.#answers.size > 0 || this.#paths.isJoining
  }

  get wakeAtMs(): number | undefined {
    const times = [this.#dial?.dueAtMs, this.#strandedAtMs, ...this.#paths.wakesAtMs()]
    for (const { dueAtMs } of this.#answers.values()) times.push(dueAtMs)
    if (this.#paths.relay !== undefined && !this.#isStale) times.push(this.#expiresAtMs)
    const due = times.filter((time) => time !== undefined)
    return due.length === 0 ? undefined : Math.min(...due)
  }

  receive(input: KeyExchangeInput, nowMs: number): readonly KeyExchangeEffect[] {
    this.#effects = []
    this.#receive(input, nowMs)
    this.#dialIfNeeded()
    if (this.#session !== undefined) this.#paths.joinAll(this.#session)
    this.#strandedAtMs = this.#isStranded ? (this.#strandedAtMs ?? nowMs + KEYING_STRANDED_MS) : undefined
    return this.#effects
  }

  #receive(input: KeyExchangeInput, nowMs: number): void {
    switch (input.kind) {
      case 'wanted':
        this.#isWanted = true
        return
      case 'pathUp':
        return this.#paths.up(input.path, input.via)
      case 'pathDown':
        return this.#pathDown(input.path)
      case 'message':
        return this.#message(input)
      case 'result':
        return this.#result(input.task, input.result, nowMs)
      case 'heard':
        return this.#heard(input.session, input.path)
      case 'broken': {
        const path = this.#paths.get(input.path)
        if (path?.attached !== true) return
        this.#paths.detach(path)
        return this.#paths.giveUp(path)
      }
      case 'unanswered':
        if (this.#session !== undefined) this.#startOver()
        return
      case 'wake':
        return this.#wake(nowMs)
    }
  }

  #pathDown(id: number): void {
    this.#paths.down(id)
    if (this.#dial?.path === id) {
      this.#endDial()
      this.#isWanted = true
    }
    this.#endAnswer(id)
    if (this.#finished?.path === id) this.#endFinished()
  }

  #dialIfNeeded(): void {
    const { relay, isAnyOpen } = this.#paths
    if (!this.#isWanted || this.#dial !== undefined || relay === undefined) return
    // Each side may be answering a message that came with a join of the other. So the winner does not rely on a handshake in another room.
    if (this.#config.wins ? this.#answers.has(relay.id) : this.#answers.size > 0) return
    if (this.#session === undefined || this.#isStale) this.#beginDial(relay.id)
    else if (isAnyOpen) this.#isWanted = false
  }

  #beginDial(path: number): void {
    const task = ++this.#tasks
    this.#dial = { task, path, tries: 0 }
    this.#emit({ kind: 'begin', task, as: 'dial', path })
  }

  /** True if only the peer may join paths, and it has not joined any. */
  get #isStranded(): boolean {
    if (this.#session?.role !== 'responder' || !this.#isWanted || this.#isStale) return false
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
    if (path === undefined) return this.#unexpected()
    switch (type) {
      case 'm1':
        // A direct connection does not show the peer's session, and so carries no handshake.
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
        return this.#paths.receive(type, path, bytes, this.#session) ? undefined : this.#unexpected()
    }
  }

  #dialled(path: number, first: Uint8Array): void {
    const known = this.#answers.get(path)
    if (known !== undefined && equalBytes(known.first, first)) return this.#feed(known.task, first)
    if (this.#dial !== undefined) {
      // Both sides started. The winner's handshake goes on, unless the peer seems not to hear it.
      if (this.#config.wins && this.#dial.tries <= KEYING_CROSSED_TRIES) return
      // The winner keeps its own too: the loser gives up its own as soon as it hears the winner's on the same path.
      if (!this.#config.wins && this.#dial.path === path) this.#endDial()
      this.#isWanted = true // In case the peer's handshake fails.
    }
    this.#endAnswer(path)
    const task = ++this.#tasks
    this.#answers.set(path, { task, path, first, tries: 0 })
    this.#emit({ kind: 'begin', task, as: 'answer', path })
    this.#feed(task, first)
  }

  #heard(session: number, id: number): void {
    if (session !== this.#session?.id) return
    if (this.#finished?.task === session) this.#endFinished()
    const path = this.#paths.get(id)
    if (path?.attached === true && !path.open) this.#paths.open(path, false)
  }

  #result(task: number, result: TaskResult, nowMs: number): void {
    if (result.kind === 'drop') this.#emit({ kind: 'drop', reason: result.reason })
    if (task === this.#dial?.task) return this.#dialResult(this.#dial, result, nowMs)
    for (const answer of this.#answers.values())
      if (task === answer.task) return this.#answerResult(answer, result, nowMs)
    if (task === this.#finished?.task) {
      if (result.kind === 'repeat') this.#transmit(this.#finished.path, result.bytes)
      return
    }
    if (this.#paths.result(task, result, this.#session, nowMs) === 'lost') this.#startOver()
  }

  #dialResult(dial: Dial, result: TaskResult, nowMs: number): void {
    switch (result.kind) {
      case 'send':
        return this.#paths.send(dial, dial.path, result.bytes, nowMs, result.isSent)
      case 'established':
        if (result.reply !== undefined) this.#transmit(dial.path, result.reply)
        this.#dial = undefined
        // If both handshakes finish at once, the loser must still accept the winner's, so that both end up with the same keys.
        if (this.#config.wins) this.#endAnswers()
        this.#endFinished()
        this.#finished = { task: dial.task, path: dial.path }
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
        // After M2 a forged message changes nothing: the right M3 may still come.
        if (answer.message === undefined) this.#endAnswer(answer.path)
    }
  }

  #adopt({ task: id, path }: Dial, role: Role, nowMs: number): void {
    if (this.#session !== undefined) this.#emit({ kind: 'retire', session: this.#session.id })
    this.#endDial()
    this.#session = { id, role, path, sinceMs: nowMs }
    this.#isWanted = false
    this.#isStale = false
    this.#paths.adopt(this.#session)
  }

  #wake(nowMs: number): void {
    if (isDue(this.#dial, nowMs)) this.#dialAgain(this.#dial, nowMs)
    for (const answer of this.#answers.values()) {
      if (!isDue(answer, nowMs)) continue
      const { message, tries } = answer
      if (message === undefined || tries > KEYING_CROSSED_TRIES) this.#endAnswer(answer.path)
      else this.#paths.send(answer, answer.path, message, nowMs)
    }
    if (this.#paths.wake(nowMs) === 'lost') this.#startOver()
    if (this.#strandedAtMs !== undefined && nowMs >= this.#strandedAtMs) this.#isStale = true
    if (this.#expiresAtMs !== undefined && nowMs >= this.#expiresAtMs) this.#startOver()
  }

  #dialAgain(dial: Dial, nowMs: number): void {
    const other = dial.tries >= KEYING_DIAL_TRIES ? this.#paths.relayAfter(dial.path) : undefined
    if (other !== undefined) {
      this.#endDial()
      return this.#beginDial(other.id)
    }
    if (dial.message !== undefined) this.#paths.send(dial, dial.path, dial.message, nowMs)
  }

  #feed(task: number, bytes: Uint8Array): void {
    this.#emit({ kind: 'feed', task, bytes })
  }

  #endDial(): void {
    if (this.#dial !== undefined) this.#emit({ kind: 'end', task: this.#dial.task })
    this.#dial = undefined
  }

  #endAnswer(path: number): void {
    const answer = this.#answers.get(path)
    if (answer !== undefined) this.#emit({ kind: 'end', task: answer.task })
    this.#answers.delete(path)
  }

  #endAnswers(): void {
    for (const path of this.#answers.keys()) this.#endAnswer(path)
  }

  #endFinished(): void {
    if (this.#finished !== undefined) this.#emit({ kind: 'end', task: this.#finished.task })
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
