// Tests when a document calls the application's webhook.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { HOUR_MS, NEVER, SECOND_MS } from '../../../../protocol/core/base/units.ts'
import {
  type Change,
  type WebhookInput,
  WebhookSchedule,
  type WebhookState,
} from '../../../../protocol/features/documents/webhook-schedule.ts'

const BY_USER: Change = { isByServer: false, isDeleted: false }
const BY_SERVER: Change = { isByServer: true, isDeleted: false }
const DELETION: Change = { isByServer: true, isDeleted: true }
const START_MS = Date.UTC(2027, 0)

/** A Durable Object, whose alarm and saved state outlast a restart. */
class Host {
  nowMs = START_MS
  saves = 0
  isCalling = false
  readonly calls: { atSeconds: number; change: Change }[] = []
  #saved: WebhookState | undefined
  #alarmAtMs = NEVER
  #schedule = new WebhookSchedule()

  change(change: Change): void {
    this.#dispatch({ kind: 'changed', change })
  }

  answer(kind: 'delivered' | 'failed'): void {
    if (this.isCalling) {
      this.isCalling = false
      this.#dispatch({ kind })
    }
  }

  restart(): void {
    this.isCalling = false
    this.#schedule = new WebhookSchedule(this.#saved)
  }

  /** Without an `answer`, the first call stays in flight, which holds back the alarm. */
  advance(ms: number, answer?: 'delivered' | 'failed'): void {
    const untilMs = this.nowMs + ms
    while (!this.isCalling && this.#alarmAtMs <= untilMs) {
      this.nowMs = Math.max(this.nowMs, this.#alarmAtMs)
      this.#alarmAtMs = NEVER
      this.#dispatch({ kind: 'wake' })

      if (answer !== undefined) {
        this.answer(answer)
      }
    }

    this.nowMs = untilMs
  }

  #dispatch(input: WebhookInput): void {
    for (const effect of this.#schedule.receive(input, this.nowMs)) {
      if (effect.kind === 'save') {
        this.#saved = effect.state
        this.saves++
      } else {
        this.isCalling = true
        this.calls.push({ atSeconds: (this.nowMs - START_MS) / SECOND_MS, change: effect.change })
      }
    }

    this.#alarmAtMs = Math.min(this.#alarmAtMs, this.#schedule.wakeAtMs ?? NEVER)
  }
}

const timesOf = ({ calls }: Host) => calls.map(({ atSeconds }) => atSeconds)

it('reports the first edit at once, and then every ten seconds with two saves for each call', () => {
  const host = new Host()
  for (let edit = 0; edit < 250; edit++) {
    host.change(BY_USER)
    host.advance(100, 'delivered')
  }

  host.advance(HOUR_MS, 'delivered')
  expect(timesOf(host)).toEqual([0, 10, 20, 30])
  expect(host.saves).toBe(8)
})

it('retries ever less often, down to once an hour, until a new edit resets the pause', () => {
  const host = new Host()
  host.change(BY_USER)
  host.advance(3 * HOUR_MS, 'failed')
  expect(timesOf(host)).toEqual([0, 10, 30, 70, 150, 310, 630, 1_270, 2_550, 5_110, 8_710])

  host.change(BY_USER)
  host.advance(HOUR_MS, 'delivered')
  expect(timesOf(host).slice(11)).toEqual([10_800])
})

it.each([
  [[BY_SERVER, BY_SERVER], BY_SERVER],
  [[BY_USER, BY_SERVER], BY_USER],
  [[BY_USER, DELETION], { isByServer: false, isDeleted: true }],
  [[DELETION, BY_SERVER], BY_SERVER],
])('sums up %j as %j, also across a failed call and a restart', (changes, sum) => {
  const host = new Host()
  for (const change of changes) {
    host.change(change)
    host.advance(0, 'failed')
    host.restart()
  }

  host.advance(HOUR_MS, 'delivered')
  expect(host.calls.at(-1)?.change).toEqual(sum)
})

it("reports the listener's own edit as the server's, although it lands during a user's call", () => {
  const host = new Host()
  host.change(BY_USER)
  host.advance(SECOND_MS)
  host.change(BY_SERVER)
  host.answer('delivered')

  host.advance(HOUR_MS, 'delivered')
  expect(host.calls.map(({ change }) => change)).toEqual([BY_USER, BY_SERVER])
})

it("follows a user's last edit with a call that succeeds, whatever fails in between", async () => {
  const step = fc.constantFrom('user', 'server', 'delivered', 'failed', 'restart', 0, 4_000, 60_000)

  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: 'max' }), (steps) => {
      const host = new Host()
      /** The index of the first call that began after the user's edit, until one has succeeded. */
      let owedFrom: number | undefined
      const deliver = () => {
        const isAfterEdit = host.calls.length > (owedFrom ?? NEVER)
        if (host.isCalling && isAfterEdit && !host.calls.at(-1)?.change.isByServer) {
          owedFrom = undefined
        }

        host.answer('delivered')
      }

      for (const step of [...steps, 'delivered', HOUR_MS, 'delivered'] as const) {
        if (typeof step === 'number') {
          host.advance(step)
        } else if (step === 'user') {
          host.change(BY_USER)
          owedFrom = host.calls.length
        } else if (step === 'server') {
          host.change(BY_SERVER)
        } else if (step === 'restart') {
          host.restart()
        } else if (step === 'failed') {
          host.answer(step)
        } else {
          deliver()
        }
      }

      expect(owedFrom).toBeUndefined()
    }),
  )
})

it('repeats a call that a restart has interrupted', () => {
  const host = new Host()
  host.change(BY_USER)
  host.advance(SECOND_MS)
  host.restart()

  host.advance(HOUR_MS, 'delivered')
  expect(timesOf(host)).toEqual([0, 10])
})
