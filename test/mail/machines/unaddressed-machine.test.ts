// Tests the order, expiry and lookups of messages to users whose key is not known yet.

import { expect, it } from 'vitest'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  type Ordered,
  UnaddressedMachine,
  type WaitingMessage,
} from '../../../protocol/mail/unaddressed.ts'

const user = { to: 'the key of Ada' as PeerId, formerIds: [] }

function toAda(id: string, expiresAtMs = Infinity): WaitingMessage {
  return { id, userId: 'ada', data: new Uint8Array(1), expiresAtMs }
}

function createMachine(stored: Ordered<WaitingMessage>[] = []) {
  const limits = { messagesMax: 3, bytesMax: 100 }
  return new UnaddressedMachine<WaitingMessage>({ stored, dateMs: (nowMs) => nowMs, ...limits })
}

it('keeps the order of sending across a restart, and leaves out what has expired', () => {
  const machine = createMachine([
    { ...toAda('expired', 10), order: 8 },
    { ...toAda('first'), order: 7 },
  ])
  machine.receive({ kind: 'add', message: toAda('last') }, 0)

  const effects = machine.receive({ kind: 'found', userId: 'ada', user }, 10)
  expect(effects.filter(({ kind }) => kind !== 'erase')).toMatchObject([
    { kind: 'expired', message: { id: 'expired' } },
    { kind: 'moveToOutbox', message: { id: 'first' }, user },
    { kind: 'moveToOutbox', message: { id: 'last', order: 9 }, user },
  ])
  expect(machine.wakeAtMs).toBeUndefined()
})

it('looks up a user once at a time, with delays that double up to a minute', () => {
  const machine = createMachine()
  const lookUp = { kind: 'lookUp', userId: 'ada' }
  expect(machine.receive({ kind: 'add', message: toAda('first') }, 0)).toContainEqual(lookUp)
  expect(machine.receive({ kind: 'add', message: toAda('second') }, 0)).not.toContainEqual(lookUp)

  const seconds: number[] = []
  for (let round = 0; round < 8; round++) {
    const nowMs = machine.wakeAtMs as number
    machine.receive({ kind: 'lookupFailed', userId: 'ada' }, nowMs)
    expect(machine.receive({ kind: 'wake' }, nowMs)).toEqual([lookUp])
    seconds.push(((machine.wakeAtMs as number) - nowMs) / 1_000)
  }

  expect(seconds).toEqual([2, 4, 8, 16, 32, 60, 60, 60])
})

it('fails only the messages to a user who does not exist', () => {
  const machine = createMachine()
  machine.receive({ kind: 'add', message: toAda('to Ada') }, 0)
  machine.receive({ kind: 'add', message: { ...toAda('to Bob'), userId: 'bob' } }, 0)

  const failure = { code: 'not-allowed', message: 'no such user' } as const
  expect(machine.receive({ kind: 'lookupFailed', userId: 'ada', failure }, 1)).toMatchObject([
    { kind: 'erase', id: 'to Ada' },
    { kind: 'failed', failure },
  ])
  expect(machine.ids).toEqual(['to Bob'])
})
