// Drives a key exchange machine without any cryptography. The test supplies the result of each
// task, and effects are recorded as short strings.

import type { PathName } from '../../../../protocol/core/base/traffic.ts'
import type { MessageType } from '../../../../protocol/core/session/handshake/header.ts'
import type { Role } from '../../../../protocol/core/session/handshake/session.ts'
import { KeyExchangeMachine } from '../../../../protocol/core/session/key-exchange/machine.ts'
import type {
  KeyExchangeEffect,
  KeyExchangeInput,
  TaskResult,
} from '../../../../protocol/core/session/key-exchange/types.ts'

export class MachineDriver {
  readonly machine: KeyExchangeMachine
  nowMs = 1_000_000
  /** The `overdue` effects accompany each repetition, so they are counted instead of listed. */
  overdueCount = 0
  readonly #begun: Extract<KeyExchangeEffect, { kind: 'beginTask' }>[] = []

  constructor(wins = true) {
    this.machine = new KeyExchangeMachine({ winsTies: wins })
  }

  dispatch(input: KeyExchangeInput): string[] {
    const effects = this.machine.receive(input, this.nowMs)
    for (const effect of effects) {
      if (effect.kind === 'beginTask') {
        this.#begun.push(effect)
      }
    }

    this.overdueCount += effects.filter(({ kind }) => kind === 'overdue').length
    return effects.filter((effect) => effect.kind !== 'overdue').map(describeEffect)
  }

  /**
   * Returns the id of the most recently started task. If `as` is given, only tasks of that kind are
   * considered.
   */
  task(as?: string): number {
    const found = this.#begun.findLast((begun) => as === undefined || begun.goal.kind === as)
    if (found === undefined) {
      throw new Error(`no ${as ?? 'task'} was begun`)
    }

    return found.taskId
  }

  up(path: number, via: PathName = 'relay'): string[] {
    return this.dispatch({ kind: 'pathAdded', pathId: path, via })
  }

  down(path: number): string[] {
    return this.dispatch({ kind: 'pathRemoved', pathId: path })
  }

  requestKeys(): string[] {
    return this.dispatch({ kind: 'keysWanted' })
  }

  onMessage(path: number, type: MessageType, text: string = type): string[] {
    return this.dispatch({
      kind: 'message',
      pathId: path,
      type,
      bytes: new TextEncoder().encode(text),
    })
  }

  result(task: number, result: TaskResult): string[] {
    return this.dispatch({ kind: 'result', taskId: task, result })
  }

  taskSends(task: number, text: string): string[] {
    return this.result(task, { kind: 'send', bytes: new TextEncoder().encode(text) })
  }

  taskDrops(
    task: number,
    reason: Extract<TaskResult, { kind: 'drop' }>['reason'] = 'mac',
  ): string[] {
    return this.result(task, { kind: 'drop', reason })
  }

  established(task: number, role: Role, reply?: string): string[] {
    const bytes = reply === undefined ? undefined : new TextEncoder().encode(reply)
    return this.result(task, { kind: 'established', role, reply: bytes })
  }

  joined(task: number, number: number, reply?: string): string[] {
    const bytes = reply === undefined ? undefined : new TextEncoder().encode(reply)
    return this.result(task, { kind: 'joined', pathNumber: number, reply: bytes })
  }

  /**
   * Advances the time and runs the due timers. Returns the effects, each with its delay in seconds.
   */
  after(ms: number): string[] {
    const sinceMs = this.nowMs
    const untilMs = sinceMs + ms
    const log: string[] = []

    for (let wakes = 0; ; wakes++) {
      const atMs = this.machine.wakeAtMs
      if (atMs === undefined || atMs > untilMs) {
        break
      }

      if (wakes > 1_000) {
        throw new Error('the machine keeps waking')
      }

      this.nowMs = Math.max(this.nowMs, atMs)

      const seconds = (this.nowMs - sinceMs) / 1_000
      for (const effect of this.dispatch({ kind: 'wake' })) {
        log.push(`${seconds}: ${effect}`)
      }
    }

    this.nowMs = untilMs
    return log
  }

  /** Returns a driver that has already established a session in the given role, over path 1. */
  static with(role: Role): MachineDriver {
    const driver = new MachineDriver()
    driver.up(1)

    if (role === 'initiator') {
      driver.requestKeys()
      driver.taskSends(driver.task('dial'), 'm1')
      driver.onMessage(1, 'm2')
      driver.established(driver.task('dial'), 'initiator', 'm3')
    } else {
      driver.onMessage(1, 'm1')
      driver.taskSends(driver.task('answer'), 'm2')
      driver.onMessage(1, 'm3')
      driver.established(driver.task('answer'), 'responder')
    }

    driver.dispatch({ kind: 'firstRecord', sessionId: driver.task(), pathId: 1 })
    return driver
  }
}

function describeEffect(effect: Exclude<KeyExchangeEffect, { kind: 'overdue' }>): string {
  const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes)
  switch (effect.kind) {
    case 'beginTask':
      return `${effect.goal.kind} ${effect.taskId} on ${effect.pathId}`
    case 'passToTask':
      return `feed ${effect.taskId} ${text(effect.bytes)}`
    case 'transmit':
      return `say ${text(effect.bytes)} on ${effect.pathId}`
    case 'endTask':
      return `end ${effect.taskId}`
    case 'eraseSession':
      return `retire ${effect.sessionId}`
    case 'attach':
      return `attach ${effect.pathId} as number ${effect.pathNumber} of ${effect.sessionId}`
    case 'open':
      return `open ${effect.pathId}${effect.sendsFirst ? ' first' : ''}`
    case 'detach':
    case 'giveUp':
      return `${effect.kind} ${effect.pathId}`
    case 'drop':
      return `drop ${effect.reason}`
  }
}
