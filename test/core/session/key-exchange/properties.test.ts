// Feeds the key exchange machine random inputs from peers, rooms, tasks and hosts. The machine
// never loops, its effects are consistent, and it releases everything that it holds.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { KeyExchangeMachine } from '../../../../protocol/core/session/key-exchange/machine.ts'
import type {
  KeyExchangeEffect,
  KeyExchangeInput,
  TaskResult,
} from '../../../../protocol/core/session/key-exchange/types.ts'
import { cases } from '../../../support/cases.ts'
import { expectReleased } from '../../../support/released.ts'
import { KEY_EXCHANGE } from '../../resources.ts'

type Begun = Extract<KeyExchangeEffect, { kind: 'beginTask' }>
const TYPES = ['m1', 'm2', 'm3', 'join', 'accept'] as const

/** Follows the effects as a host would, and throws if they are inconsistent. */
class Watch {
  readonly tasks = new Map<number, Begun>()
  readonly sessions = new Set<number>()
  readonly attached = new Map<number, number>()
  readonly open = new Set<number>()
  current: number | undefined
  /** The highest task number so far. */
  begun = 0

  see(effect: KeyExchangeEffect): void {
    switch (effect.kind) {
      case 'beginTask':
        if (effect.taskId <= this.begun) {
          throw new Error('a task number was used twice')
        }

        this.begun = effect.taskId
        this.tasks.set(effect.taskId, effect)
        return

      case 'endTask':
        if (!this.tasks.delete(effect.taskId)) {
          throw new Error(`${effect.taskId} ended twice`)
        }
        return

      case 'passToTask':
        if (!this.tasks.has(effect.taskId)) {
          throw new Error(`task ${effect.taskId} got input after it ended`)
        }
        return

      case 'eraseSession':
        if (!this.sessions.delete(effect.sessionId)) {
          throw new Error(`${effect.sessionId} retired twice`)
        }
        return

      case 'attach':
        if (effect.sessionId !== this.current) {
          if (this.attached.size > 0) {
            throw new Error('paths are still attached to the previous session')
          }

          if (!this.sessions.has(effect.sessionId)) {
            throw new Error('attached to a session that is not established')
          }

          this.current = effect.sessionId
        }

        this.attached.set(effect.pathId, effect.pathNumber)
        return

      case 'open':
        if (!this.attached.has(effect.pathId)) {
          throw new Error('a path was opened before it was attached')
        }

        this.open.add(effect.pathId)
        return

      case 'detach':
        if (!this.attached.delete(effect.pathId)) {
          throw new Error('a path was detached twice')
        }

        this.open.delete(effect.pathId)
        return

      default:
        return
    }
  }
}

interface Step {
  readonly what:
    | 'keysWanted'
    | 'up'
    | 'down'
    | 'message'
    | 'result'
    | 'firstRecord'
    | 'pathBroken'
    | 'unanswered'
    | 'wait'
  readonly a: number
  readonly b: number
  readonly c: number
}

const step: fc.Arbitrary<Step> = fc.record({
  what: fc.constantFrom(
    ...(['keysWanted', 'up', 'up', 'down', 'message', 'message', 'message'] as const),
    ...([
      'result',
      'result',
      'result',
      'result',
      'firstRecord',
      'pathBroken',
      'unanswered',
      'wait',
      'wait',
    ] as const),
  ),
  a: fc.nat(1_000),
  b: fc.nat(1_000),
  c: fc.nat(1_000),
})

const WAITS = [0, 1, 500, 1_000, 3_000, 10_000, 100_000, 86_400_000]
const bytes = (n: number) => Uint8Array.of(n % 3)

class Run {
  readonly watch = new Watch()
  readonly machine: KeyExchangeMachine
  nowMs = 1_000_000
  #lastPath = 0

  constructor(wins: boolean) {
    this.machine = new KeyExchangeMachine({ winsTies: wins })
  }

  dispatch(input: KeyExchangeInput): void {
    for (const effect of this.machine.receive(input, this.nowMs)) {
      this.watch.see(effect)
    }
  }

  takes({ what, a, b, c }: Step): void {
    const path = 1 + (b % Math.max(1, this.#lastPath))
    switch (what) {
      case 'up':
        this.#lastPath++
        return this.dispatch({
          kind: 'pathAdded',
          pathId: this.#lastPath,
          via: a % 3 ? 'relay' : 'direct',
        })

      case 'down':
        // A real host also stops all records on the path before it informs the machine.
        this.watch.attached.delete(path)
        this.watch.open.delete(path)
        return this.dispatch({ kind: 'pathRemoved', pathId: path })

      case 'message':
        return this.dispatch({
          kind: 'message',
          pathId: path,
          type: TYPES[a % TYPES.length] as 'm1',
          bytes: bytes(c),
        })

      case 'result':
        return this.#result(a, b, c)

      case 'firstRecord': {
        const sessions = [...this.watch.sessions]
        return sessions.length === 0
          ? undefined
          : this.dispatch({
              kind: 'firstRecord',
              sessionId: sessions[a % sessions.length] as number,
              pathId: path,
            })
      }

      case 'pathBroken':
        return this.dispatch({ kind: 'pathBroken', pathId: path })

      case 'wait':
        return this.waits(WAITS[a % WAITS.length] as number)

      default:
        return this.dispatch({ kind: what })
    }
  }

  /** Supplies a plausible result for a running task, or a late result for a task that has ended. */
  #result(a: number, b: number, c: number): void {
    const tasks = [...this.watch.tasks.values()]
    const begun = tasks[a % Math.max(1, tasks.length)]
    if (begun === undefined) {
      return this.dispatch({ kind: 'result', taskId: b, result: { kind: 'failed' } })
    }

    const { taskId: task } = begun
    const as = begun.goal.kind
    const reply = c % 2 ? bytes(c) : undefined
    const result: TaskResult[] = [
      { kind: 'send', bytes: bytes(c) },
      { kind: 'resendReply', reply: bytes(c) },
      { kind: 'drop', reason: 'mac' },
      { kind: 'failed' },
    ]

    if (as === 'join' || as === 'accept') {
      result.push({ kind: 'joined', pathNumber: 2 + c, reply })
    }
    // A task establishes only one session, which handshake-tasks.ts guarantees in the real host.
    else if (!this.watch.sessions.has(task) && task !== this.watch.current) {
      this.watch.sessions.add(task)
      const role = as === 'dial' ? 'initiator' : 'responder'
      const said = as === 'answer' ? undefined : bytes(c)
      const known = this.watch.sessions.size
      this.dispatch({
        kind: 'result',
        taskId: task,
        result: { kind: 'established', role, reply: said },
      })

      if (known < this.watch.sessions.size) {
        throw new Error('a session appeared that no task established')
      }

      return
    }

    this.dispatch({ kind: 'result', taskId: task, result: result[b % result.length] as TaskResult })
  }

  waits(ms: number): void {
    const untilMs = this.nowMs + ms
    for (
      let at = this.machine.wakeAtMs;
      at !== undefined && at <= untilMs;
      at = this.machine.wakeAtMs
    ) {
      this.nowMs = Math.max(this.nowMs, at)
      this.dispatch({ kind: 'wake' })
      const next = this.machine.wakeAtMs
      if (next !== undefined && next <= this.nowMs) {
        throw new Error(`woken at ${this.nowMs}, and again at ${next}`)
      }
    }

    this.nowMs = untilMs
  }
}

describe('the key exchange machine', () => {
  it('makes progress on every wake-up, and produces consistent effects', () => {
    fc.assert(
      fc.property(fc.boolean(), fc.array(step, { maxLength: 120 }), (ours, steps) => {
        const run = new Run(ours)
        for (const each of steps) {
          run.takes(each)
          const of = (...as: string[]) =>
            [...run.watch.tasks.values()].filter((task) => as.includes(task.goal.kind))

          // There can be one dial in progress, one finished dial that is kept to resend M3, and one
          // response in progress.
          expect(of('dial').length).toBeLessThanOrEqual(2)
          expect(of('answer').length).toBeLessThanOrEqual(1)
          expect(run.watch.sessions.size).toBeLessThanOrEqual(2)
        }
      }),
      { numRuns: cases(3_000) },
    )
  })

  it('stops and releases all tasks when no more messages arrive', () => {
    fc.assert(
      fc.property(fc.boolean(), fc.array(step, { maxLength: 80, size: 'max' }), (ours, steps) => {
        const run = new Run(ours)
        for (const each of steps) {
          run.takes(each)
        }

        for (let path = 0; path <= 120; path++) {
          run.takes({ what: 'down', a: 0, b: path, c: 0 })
        }

        run.waits(3_600_000)
        expect(run.machine.wakeAtMs).toBeUndefined()
        expect(run.machine.isBusy).toBe(false)
        expect(run.watch.tasks.size).toBe(0)
        expectReleased(run.machine, KEY_EXCHANGE)
      }),
      { numRuns: cases(1_000) },
    )
  })
})
