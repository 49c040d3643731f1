// The choice of a room's host.

import { expect, it } from 'vitest'
import { HostElection } from '../../protocol/rooms/host-election.ts'

function electionAmong(members: Record<string, number>, readOnly: string[] = []) {
  const election = new HostElection()
  const report = (member: string, term: number) =>
    election.receive(
      term === 0
        ? { kind: 'disconnected', member }
        : { kind: 'connected', member, term, isReadOnly: readOnly.includes(member) },
    )

  for (const [member, connectedAtMs] of Object.entries(members)) {
    report(member, connectedAtMs)
  }

  return { election, report, first: election.receive({ kind: 'entered' }) }
}

it('chooses the member that has been connected longest, whoever joins later', () => {
  const { first, report } = electionAmong({ bob: 20, ada: 10 })

  expect(first).toMatchObject([{ member: 'ada', term: 10 }])
  expect([...report('eve', 30), ...report('bob', 0), ...report('ada', 10)]).toEqual([])
})

it('replaces a host that has lost its socket, and does not give the role back', () => {
  const { report } = electionAmong({ ada: 10, bob: 20 })

  expect(report('ada', 0)).toMatchObject([{ member: 'bob', term: 20 }])
  expect(report('ada', 30)).toEqual([])
})

it('keeps the host while we are disconnected, and skips the hosts that we have missed', () => {
  const { election, report } = electionAmong({ ada: 10, bob: 20, eve: 30 })
  election.receive({ kind: 'interrupted' })

  expect([...report('ada', 40), ...report('bob', 0)]).toEqual([])
  expect(election.receive({ kind: 'entered' })).toMatchObject([{ member: 'eve', term: 30 }])
})

it('starts a new term for the same host after a restart', () => {
  const { election, report } = electionAmong({ ada: 10 })
  election.receive({ kind: 'interrupted' })
  report('ada', 50)

  expect(election.receive({ kind: 'entered' })).toMatchObject([{ member: 'ada', term: 50 }])
})

it('replaces a departed host even if its successor has obtained the same term', () => {
  const { election, report } = electionAmong({ ada: 10 })
  election.receive({ kind: 'interrupted' })
  report('ada', 0)
  report('eve', 10)

  expect(election.receive({ kind: 'entered' })).toMatchObject([{ member: 'eve', term: 10 }])
})

it('skips a member that has resigned its current term, even if the edge still lists it', () => {
  const { election, report } = electionAmong({ ada: 10, bob: 20 })
  const resign = (term: number) => election.receive({ kind: 'resignation', member: 'ada', term })

  expect(resign(5)).toEqual([])
  expect(resign(10)).toMatchObject([{ member: 'bob', term: 20 }])
  expect([...report('ada', 10), ...election.receive({ kind: 'entered' })]).toEqual([])

  report('ada', 30)
  expect(report('bob', 0)).toMatchObject([{ member: 'ada', term: 30 }])
})

it('follows resignations while we are disconnected, until nobody is left', () => {
  const { election } = electionAmong({ ada: 10, bob: 20 })
  const resign = (member: string, term: number) =>
    election.receive({ kind: 'resignation', member, term })
  election.receive({ kind: 'interrupted' })

  expect(resign('ada', 10)).toMatchObject([{ member: 'bob', term: 20 }])
  expect(resign('bob', 20)).toEqual([])
})

it('chooses a read-only member only while nobody may send, and never lowers the term', () => {
  const { first, report } = electionAmong({ eve: 10, ada: 20, fay: 30 }, ['eve', 'fay'])

  expect(first).toMatchObject([{ member: 'ada', term: 20 }])
  expect(report('ada', 0)).toMatchObject([{ member: 'eve', term: 20 }])
  expect(report('fay', 40)).toEqual([])
  expect(report('eve', 0)).toMatchObject([{ member: 'fay', term: 40 }])
  expect(report('ada', 50)).toMatchObject([{ member: 'ada', term: 50 }])
})
