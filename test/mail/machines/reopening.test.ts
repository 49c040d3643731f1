// Tests when a mailbox that its edge has refused is opened again.

import { expect, it } from 'vitest'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import type { SocketEnd } from '../../../protocol/core/reconnecting-socket/types.ts'
import {
  REOPEN_BASE_MS,
  REOPEN_MAX_MS,
  ReopeningMachine,
  TOKEN_RETRY_INTERVAL_MS,
} from '../../../protocol/mail/reopening.ts'

function createMachine() {
  const machine = new ReopeningMachine<string>()
  const refuse = (mailbox: string, reason: SocketEnd, nowMs = DAY_MS) =>
    machine.receive({ kind: 'refused', mailbox, reason }, nowMs)

  return { machine, refuse }
}

it('backs off even if the mailbox is accepted in between', () => {
  const { machine, refuse } = createMachine()
  const delays: number[] = []
  let nowMs = DAY_MS

  for (let round = 0; round < 12; round++) {
    refuse('main', 'superseded', nowMs)
    delays.push((machine.wakeAtMs as number) - nowMs)
    nowMs = machine.wakeAtMs as number

    expect(machine.receive({ kind: 'wake' }, nowMs)).toContainEqual({
      kind: 'reopen',
      mailbox: 'main',
    })
    expect(machine.isRefused('main')).toBe(true)
    machine.receive({ kind: 'accepted', mailbox: 'main' }, nowMs)
    expect(machine.isRefused('main')).toBe(false)
  }

  expect(delays.slice(0, 2)).toEqual([REOPEN_BASE_MS, 2 * REOPEN_BASE_MS])
  expect(delays.at(-1)).toBe(REOPEN_MAX_MS)

  refuse('main', 'superseded', nowMs + DAY_MS)
  expect(machine.wakeAtMs).toBe(nowMs + DAY_MS + REOPEN_BASE_MS)
})

it('starts with the shortest delay while the clock is young', () => {
  const { machine, refuse } = createMachine()
  refuse('main', 'not-allowed', 100)

  expect(machine.wakeAtMs).toBe(100 + REOPEN_BASE_MS)
})

it('gives up when the device has been removed', () => {
  const { machine, refuse } = createMachine()
  refuse('main', 'device-removed')

  expect(machine.wakeAtMs).toBeUndefined()
  expect(machine.receive({ kind: 'retryNow' }, 2 * DAY_MS)).toEqual([])
})

it('skips the backoff on request, except where another socket has taken over', () => {
  const { machine, refuse } = createMachine()
  refuse('main', 'not-allowed')
  refuse('spare', 'superseded')

  expect(machine.receive({ kind: 'retryNow' }, DAY_MS)).toEqual([
    { kind: 'reopen', mailbox: 'main' },
  ])
  expect(machine.receive({ kind: 'retryNow' }, DAY_MS)).toEqual([])
})

it('questions a refusal at most once a minute, for all mailboxes together', () => {
  const { machine, refuse } = createMachine()
  refuse('main', 'not-allowed')
  refuse('spare', 'not-allowed')

  const effects = machine.receive({ kind: 'wake' }, DAY_MS + TOKEN_RETRY_INTERVAL_MS)
  expect(effects.map(({ kind }) => kind)).toEqual(['allowTokenRetry', 'reopen', 'reopen'])
})
