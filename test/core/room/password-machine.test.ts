// Tests when a peer with a password enters a room, and when it is refused.

import { expect, it } from 'vitest'
import {
  CONFIRMATION_WAIT_MS,
  PasswordMachine,
  QUESTION_INTERVAL_MS,
} from '../../../protocol/core/room/password/machine.ts'

const ENTER = [{ kind: 'enter', isRejoin: false }]
const REFUSE = [{ kind: 'refuse' }]
const question = (to: string) => ({ kind: 'signal', to, signal: 'question' })

/** Joins after members whose names begin with `same`, `other` or `offline`. */
function joinAfter(...members: string[]) {
  const machine = new PasswordMachine()
  for (const [index, member] of members.entries()) {
    const hasOurPassword = member.startsWith('same')
    const isPresent = !member.startsWith('offline')
    machine.receive(
      { kind: 'memberChanged', member, hasOurPassword, isPresent, joinPosition: index },
      0,
    )
  }

  const effects = machine.receive({ kind: 'connected', joinPosition: members.length }, 0)
  return { machine, effects }
}

it('enters at once if it is the first, or if the oldest member has its password', () => {
  expect(joinAfter().effects).toEqual(ENTER)
  expect(joinAfter('offline').effects).toEqual(ENTER)
  expect(joinAfter('same', 'other').effects).toEqual(ENTER)
})

it('is refused at once if no earlier member has its password', () => {
  expect(joinAfter('other 1', 'other 2').effects).toEqual(REFUSE)
})

it('is not admitted by another newcomer with the same wrong password', () => {
  const { machine, effects } = joinAfter('other', 'same')
  expect(effects).toEqual([question('same')])
  expect(machine.receive({ kind: 'signal', from: 'same', signal: 'question' }, 1)).toEqual([])
  expect(machine.receive({ kind: 'departed', member: 'same' }, 2)).toEqual(REFUSE)
})

it('is not locked out by an intruder that is older than the members', () => {
  const { machine } = joinAfter('other', 'same')
  expect(machine.receive({ kind: 'signal', from: 'other', signal: 'confirmation' }, 1)).toEqual([])
  expect(machine.receive({ kind: 'signal', from: 'same', signal: 'confirmation' }, 2)).toEqual(
    ENTER,
  )
  expect(machine.wakeAtMs).toBeUndefined()
})

it('asks other members in each round, and is refused if none confirms', () => {
  const { machine, effects } = joinAfter('other', ...[1, 2, 3, 4, 5].map((n) => `same ${n}`))
  expect(effects).not.toContainEqual(question('same 5'))
  expect(machine.receive({ kind: 'wake' }, QUESTION_INTERVAL_MS)).toContainEqual(question('same 5'))
  expect(machine.receive({ kind: 'wake' }, CONFIRMATION_WAIT_MS)).toEqual(REFUSE)
})

it('does not decide while its socket is lost', () => {
  const { machine } = joinAfter('other', 'same')
  machine.receive({ kind: 'interrupted' }, 1)
  expect(machine.wakeAtMs).toBeUndefined()
  expect(machine.receive({ kind: 'connected', joinPosition: 2 }, 60_000)).toEqual([
    question('same'),
  ])
})

it('stays inside whoever else is in the room, and answers questions at a limited rate', () => {
  const { machine } = joinAfter('same', 'other')
  const ask = (from: string) => machine.receive({ kind: 'signal', from, signal: 'question' }, 1)
  expect(ask('same')).toEqual([{ kind: 'signal', to: 'same', signal: 'confirmation' }])
  expect([...ask('same'), ...ask('other')]).toEqual([])

  machine.receive({ kind: 'departed', member: 'same' }, 2)
  machine.receive({ kind: 'interrupted' }, 3)
  expect(machine.receive({ kind: 'connected', joinPosition: 9 }, 4)).toEqual([
    { kind: 'enter', isRejoin: true },
  ])
})

it('permits a link once the member has sent a link proof, until that member leaves', () => {
  const { machine } = joinAfter('same', 'other')
  const want = (member: string, nowMs: number) =>
    machine.receive({ kind: 'linkWanted', member }, nowMs)
  const request = [{ kind: 'signal', to: 'same', signal: 'linkRequest' }]
  expect([want('same', 0), want('same', 1), want('same', 500), want('other', 500)]).toEqual([
    request,
    [],
    request,
    [],
  ])

  expect(machine.permitsLink('same')).toBe(false)

  expect(machine.receive({ kind: 'signal', from: 'same', signal: 'linkRequest' }, 501)).toEqual([
    { kind: 'signal', to: 'same', signal: 'linkAnswer' },
  ])
  expect(machine.permitsLink('same')).toBe(true)

  machine.receive({ kind: 'departed', member: 'same' }, 502)
  expect(machine.permitsLink('same')).toBe(false)
})
