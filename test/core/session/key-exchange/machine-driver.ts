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
  readonly #begun: Extract<KeyExchangeEffect, { kind: 'begin' }>[] = []

  constructor(wins = true) {
    this.machine = new KeyExchangeMachine({ winsTies: wins })
  }

  dispatch(input: KeyExchangeInput): string[] {
    const effects = this.machine.receive(input, this.nowMs)
    for (const effect of effects) {
      if (effect.kind === 'begin') {
        this.#begun.push(effect)
      }
    }

    return effects.map(describeEffect)
  }

  /**
   * Returns the id of the most recently started task. If `as` is given, only tasks of that kind are
   * considered.
   */
  task(as?: string): number {
    const found = this.#begun.findLast((begun) => as === undefined || begun.as === as)
    if (found === undefined) {
      throw new Error(`no ${as ?? 'task'} was begun`)
    }

    return found.task
  }

  up(path: number, via: PathName = 'relay'): string[] {
    return this.dispatch({ kind: 'pathUp', path, via })
  }

  down(path: number): string[] {
    return this.dispatch({ kind: 'pathDown', path })
  }

  requestKeys(): string[] {
    return this.dispatch({ kind: 'wanted' })
  }

  onMessage(path: number, type: MessageType, text: string = type): string[] {
    return this.dispatch({ kind: 'message', path, type, bytes: new TextEncoder().encode(text) })
  }

  result(task: number, result: TaskResult): string[] {
    return this.dispatch({ kind: 'result', task, result })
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

    driver.dispatch({ kind: 'received', session: driver.task(), path: 1 })
    return driver
  }
}

function describeEffect(effect: KeyExchangeEffect): string {
  const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes)
  switch (effect.kind) {
    case 'begin':
      return `${effect.as} ${effect.task} on ${effect.path}`
    case 'feed':
      return `feed ${effect.task} ${text(effect.bytes)}`
    case 'transmit':
      return `say ${text(effect.bytes)} on ${effect.path}`
    case 'end':
      return `end ${effect.task}`
    case 'retire':
      return `retire ${effect.session}`
    case 'attach':
      return `attach ${effect.path} as number ${effect.pathNumber} of ${effect.session}`
    case 'open':
      return `open ${effect.path}${effect.sendsFirst ? ' first' : ''}`
    case 'detach':
    case 'giveUp':
      return `${effect.kind} ${effect.path}`
    case 'drop':
      return `drop ${effect.reason}`
  }
}
