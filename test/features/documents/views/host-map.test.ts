// Tests `hostMap` between hosts whose Y.Docs are merged late, and in any order.

import { expect, expectTypeOf, it, vi } from 'vitest'
import * as Y from 'yjs'
import type { ReadyRoom } from '../../../../client/core/index.ts'
import { fields, hostMap } from '../../../../client/features/documents/index.ts'

const NOW_MS = 1_000

function player(term: number, { name = 'table', isSelf = true, clientID = term } = {}) {
  const doc = new Y.Doc()
  doc.clientID = clientID
  const room = { name, host: { term, isSelf }, now: () => NOW_MS } as ReadyRoom

  return { doc, room, map: hostMap<Record<string, string>>({ doc }, 'winners', room) }
}

function merge(...players: { doc: Y.Doc }[]): void {
  const updates = players.map(({ doc }) => Y.encodeStateAsUpdate(doc))
  for (const { doc } of players) {
    Y.applyUpdate(doc, Y.mergeUpdates(updates))
  }
}

it.each([1, 99])('the later host wins if the earlier one has the Yjs id %i', (clientID) => {
  const [earlier, later] = [player(10, { clientID }), player(20)]
  later.map.set('contested', 'bob')
  later.map.delete('deleted')
  for (const key of ['contested', 'contested', 'deleted', 'uncontested']) {
    earlier.map.set(key, 'ada')
  }

  merge(earlier, later)

  for (const { map } of [earlier, later]) {
    expect(Object.fromEntries(map.entries())).toEqual({ contested: 'bob', uncontested: 'ada' })
    expect([map.get('contested'), map.has('deleted')]).toEqual(['bob', false])
  }
})

it('refuses a write by a player, and by a host that can see that it has been replaced', () => {
  const [earlier, later, guest] = [player(10), player(20), player(30, { isSelf: false })]
  later.map.set('coin', 'bob')
  merge(earlier, later)

  const refusal = expect.objectContaining({ code: 'not-allowed' })
  expect(() => guest.map.set('coin', 'cy')).toThrow(refusal)
  expect(() => earlier.map.delete('coin')).toThrow(refusal)
  expect(() => earlier.map.delete('coin')).toThrow("a later host has written 'coin' in 'winners'")
})

it('lets the host replace a write whose term lies in the future', () => {
  const [host, forger] = [player(10), player(Number.MAX_SAFE_INTEGER, { clientID: 1 })]
  forger.map.set('coin', 'forged')
  merge(host, forger)

  host.map.set('coin', 'ada')
  merge(host, forger)

  expect([host.map.get('coin'), forger.map.get('coin')]).toEqual(['ada', 'ada'])
})

const FORGED = { key: 'coin', room: 'other', term: 1, revision: 1, value: undefined }

it.each([
  null,
  'text',
  { ...FORGED, key: 7, value: Uint8Array.of(1) },
  { ...FORGED, room: 1n },
  { ...FORGED, room: 'table', term: 'late' },
  { ...FORGED, revision: 1n },
  { ...FORGED, revision: Number.NaN },
  { ...FORGED, revision: Number.MAX_VALUE },
  { ...FORGED, value: 'text' },
  { ...FORGED, value: Uint8Array.of(0xff) },
])('can still be read and written after a modified client has added %o', (element) => {
  const [host, forger] = [player(10), player(20)]
  forger.doc.getArray('winners').push([element])
  merge(host, forger)
  expect(host.map.entries()).toEqual([])

  host.map.set('coin', 'ada')
  expect(host.map.entries()).toEqual([['coin', 'ada']])
})

it('keeps values in agreement under one key, when a replaced host has played on', () => {
  const [replaced, successor] = [player(10), player(20)]
  const open = ({ room, doc }: typeof replaced) =>
    hostMap<{ game: { round: number; winners: string[] } }>({ doc }, 'state', room)

  const win = (host: typeof replaced, winner: string) => {
    const { round, winners } = open(host).get('game') ?? { round: 1, winners: [] }
    open(host).set('game', { round: round + 1, winners: [...winners, winner] })
  }

  win(replaced, 'bob')
  merge(replaced, successor)
  for (const host of [replaced, replaced, replaced, successor]) {
    win(host, host === replaced ? 'ada' : 'bob')
  }

  merge(replaced, successor)
  win(successor, 'cy')

  expect(open(replaced).get('game')).toEqual({ round: 3, winners: ['bob', 'bob'] })
  expect(open(successor).get('game')).toEqual({ round: 4, winners: ['bob', 'bob', 'cy'] })
})

it('does not compare the terms of different rooms, and still overrules a replaced host', () => {
  const [replaced, red, blue] = [player(10), player(20), player(5, { name: 'blue' })]
  for (const value of ['one', 'two', 'three']) {
    replaced.map.set('best', value)
  }

  red.map.set('best', 'red')
  merge(red, blue)
  blue.map.set('best', 'blue')
  merge(replaced, red, blue)

  expect([replaced, red, blue].flatMap(({ map }) => map.values())).toEqual(['blue', 'blue', 'blue'])
})

it('keeps one write for each key, however many hosts there have been', () => {
  const hosts = Array.from({ length: 20 }, (_, index) => player(index + 1))
  for (const { map } of hosts) {
    map.set('coin', 'mine')
  }

  const last = player(100)
  merge(...hosts, last)
  last.map.set('round', 'next')

  expect(last.doc.getArray('winners').length).toBe(2)
})

it('reports local and remote changes until the listener is removed', () => {
  const [ada, bob] = [player(10), player(20)]
  const listener = vi.fn()
  const stop = bob.map.on('change', listener)

  ada.map.set('first', 'ada')
  merge(ada, bob)
  bob.map.set('second', 'bob')
  stop()
  bob.map.set('third', 'bob')

  expect(listener).toHaveBeenCalledTimes(2)
})

it('stops reporting when the signal is aborted, and starts afresh for a new listener', () => {
  const { doc, map } = player(10)
  const [stopped, later, leaving] = [vi.fn(), vi.fn(), new AbortController()]
  const settings = fields(doc, 'settings')
  map.on('change', stopped, { signal: leaving.signal })
  settings.on('change', stopped, { signal: leaving.signal })

  leaving.abort()
  settings.set('title', 'Coins')
  map.set('coin', 'ada')
  map.on('change', later)
  map.set('coin', 'bob')

  expect(stopped).not.toHaveBeenCalled()
  expect(later.mock.calls).toEqual([[[{ key: 'coin', value: 'bob', previous: 'ada' }]]])
})

it('tells a replaced host which value was overruled, and its successor only what is new', () => {
  const [earlier, later] = [player(10), player(20)]
  earlier.map.set('contested', 'ada')
  earlier.map.set('uncontested', 'ada')
  later.map.set('contested', 'bob')

  const [toEarlier, toLater] = [vi.fn(), vi.fn()]
  earlier.map.on('change', toEarlier)
  later.map.on('change', toLater)
  merge(earlier, later)
  later.map.set('contested', 'bob')
  later.map.delete('uncontested')

  expect(toEarlier.mock.calls).toEqual([[[{ key: 'contested', value: 'bob', previous: 'ada' }]]])
  expect(toLater.mock.calls).toEqual([
    [[{ key: 'uncontested', value: 'ada', previous: undefined }]],
    [[{ key: 'uncontested', value: undefined, previous: 'ada' }]],
  ])
})

it('reads the results of several rooms from a Y.Doc, without a room', () => {
  const [red, blue, doc] = [player(10), player(20, { name: 'blue' }), new Y.Doc()]
  const results = hostMap(doc, 'winners')
  red.map.set('red match', 'ada')
  blue.map.set('blue match', 'ada')
  blue.map.delete('cancelled match')
  merge(red, blue, { doc })

  expect(results.keys().sort()).toEqual(['blue match', 'red match'])
  expect([results.size, results.values()]).toEqual([2, ['ada', 'ada']])
  expectTypeOf(results).not.toHaveProperty('set')
})

it('gives each key its own type', () => {
  const { doc, room } = player(10)
  const state = hostMap<{ phase: 'lobby' | 'play'; endsAt: number }>(doc, 'state', room)

  expectTypeOf(state.get('endsAt')).toEqualTypeOf<number | undefined>()
  expectTypeOf(state.set<'phase'>).parameters.toEqualTypeOf<['phase', 'lobby' | 'play']>()
  state.on('change', ([change]) => {
    if (change?.key === 'endsAt') {
      expectTypeOf(change.previous).toEqualTypeOf<number | undefined>()
    }
  })
})

it('explains wrong arguments from JavaScript', () => {
  const { doc, room, map } = player(10)
  const open = hostMap as (...args: unknown[]) => typeof map

  expect(() => open(room, { doc }, 'state')).toThrow('hostMap: the first argument must be a Y.Doc')
  expect(() => open(undefined, 'state')).toThrow('hostMap: the first argument')
  expect(() => open({ doc }, room, 'state')).toThrow('hostMap: the second argument must be a name')
  expect(() => open({ doc }, 'state', 'table')).toThrow('hostMap: the third argument')
  expect(() => open({ doc }, 'state').set('coin', 'ada')).toThrow('pass the room')
  expect(() => map.set(7 as never, 'ada')).toThrow('a key must be a string')
  expect(() => fields(room as never, 'state')).toThrow('fields: the first argument')
})
