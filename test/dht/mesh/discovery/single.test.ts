// The decisions of one discovery machine: where it lives, which room it keeps, and where it looks for links.

import { describe, expect, it } from 'vitest'
import {
  DISCOVERY_BITS_MAX,
  DISCOVERY_BUSY_MS,
  DISCOVERY_IDLE_MS,
  DISCOVERY_KEEPERS,
  DISCOVERY_LONELY_MS,
  DISCOVERY_NEWCOMER_MS,
  DISCOVERY_OTHERS_MIN,
  DISCOVERY_RESIDENTS_MAX,
  DISCOVERY_RETRY_MS,
  DISCOVERY_RETURNED_MS,
  DISCOVERY_SPREAD_MS,
} from '../../../../protocol/dht/mesh/discovery/limits.ts'
import { DiscoveryMachine } from '../../../../protocol/dht/mesh/discovery/machine.ts'
import type { Bits } from '../../../../protocol/dht/mesh/discovery/types.ts'
import { Alone, among, enter, leave, moved, names, placed, say } from './single-machine.ts'

describe('discovery: choosing a neighbourhood', () => {
  it('neighbourhood: the first residents of a full room split it, and become its keepers', () => {
    expect(moved(among(0, DISCOVERY_RESIDENTS_MAX - 1).came)).toEqual([])
    expect(moved(among(0, DISCOVERY_RESIDENTS_MAX).came)).toEqual([say('', true), enter('0')])
    const between = (before: number) => moved(among([0x80, before - 1, 1], DISCOVERY_RESIDENTS_MAX).came)
    expect([between(DISCOVERY_KEEPERS - 1).length, between(DISCOVERY_KEEPERS).length]).toEqual([2, 0])
  })

  it('neighbourhood: a newcomer in a split room goes on, and becomes a keeper if there are too few', () => {
    expect(moved(among(0, DISCOVERY_KEEPERS - 1, DISCOVERY_KEEPERS - 1).came)).toEqual([
      say('', true),
      enter('0'),
    ])
    const one = new Alone(placed(0))
    one.random = 0.9
    expect(moved(one.comesInto('', DISCOVERY_KEEPERS, DISCOVERY_KEEPERS))).toEqual([leave(''), enter('0')])
  })

  it('neighbourhood: residents of a split room follow at random times, unless the keepers have left', () => {
    const one = new Alone(placed(0))
    one.comesInto('', DISCOVERY_OTHERS_MIN)
    one.random = 0.5
    const keeper = (room: Bits) => {
      const member = { peer: 'keeper', node: placed(0, 0, 99), isKeeper: true }
      one.nowMs++
      return moved(one.tell({ kind: 'seen', room, member }))
    }
    expect(keeper('')).toEqual([])
    one.tell({ kind: 'gone', room: '', peer: 'keeper' })
    expect(moved(one.wakes(DISCOVERY_SPREAD_MS))).toEqual([])
    for (const room of ['', '0']) {
      expect(keeper(room)).toEqual([])
      expect(moved(one.wakes(DISCOVERY_SPREAD_MS / 2 - 1))).toEqual([])
      expect(moved(one.wakes(1))[1]).toEqual(enter(`${room}0`))
      one.comesInto(`${room}0`, DISCOVERY_OTHERS_MIN)
    }
  })

  it('neighbourhood: a node keeps only one room, and another one after it was removed from the first', () => {
    const { one } = among(0, 1, 1)
    expect(moved(one.comesInto('0', 1, 1))).toEqual([leave('0'), enter('00')])
    one.tell({ kind: 'ended', room: '', isFull: false })
    expect(moved(one.comesInto('00', 1, 1))).toEqual([say('00', true), enter('000')])
  })

  it('neighbourhood: has a maximum depth, even if it has keepers or is full', () => {
    const one = new Alone(placed(0))
    one.livesIn('0'.repeat(DISCOVERY_BITS_MAX), DISCOVERY_OTHERS_MIN)
    const keeper = { peer: 'keeper', node: placed(0, 0, 99), isKeeper: true }
    const room = one.meeting.neighbourhood as Bits
    expect(moved(one.tell({ kind: 'seen', room, member: keeper }))).toEqual([])
    expect(moved(one.tell({ kind: 'ended', room, isFull: true }))).toEqual([])
    expect(moved(one.wakes(DISCOVERY_RETRY_MS - 1))).toEqual([])
    expect(moved(one.wakes(1))).toEqual([enter('')])
  })

  it('neighbourhood: a node that was lonely for long goes back one level, and stays there for a while', () => {
    const one = new Alone(placed(0))
    one.livesIn('00', DISCOVERY_OTHERS_MIN - 1)
    for (const home of ['00', '0']) {
      expect(moved(one.wakes(DISCOVERY_LONELY_MS - 1))).toEqual([])
      expect(moved(one.wakes(1))).toEqual([leave(home), enter(home.slice(1))])
      one.tell({ kind: 'entered', room: home.slice(1) })
    }
    one.comesInto('', DISCOVERY_KEEPERS, DISCOVERY_KEEPERS)
    expect(moved(one.wakes(DISCOVERY_RETURNED_MS - 3))).toEqual([])
    expect(moved(one.wakes(1))).toEqual([leave(''), enter('0')])
  })

  it('neighbourhood: a node is lonely from the moment when it last had enough others', () => {
    const one = new Alone(placed(0))
    one.livesIn('0', DISCOVERY_OTHERS_MIN)
    one.nowMs += DISCOVERY_LONELY_MS
    one.tell({ kind: 'gone', room: '0', peer: 'peer 0' })
    expect(moved(one.wakes(DISCOVERY_LONELY_MS - 1))).toEqual([])
    const back = { peer: 'peer 0', node: placed(0, 0, 1), isKeeper: false }
    one.tell({ kind: 'seen', room: '0', member: back })
    one.tell({ kind: 'gone', room: '0', peer: 'peer 0' })
    expect(moved(one.wakes(DISCOVERY_LONELY_MS - 1))).toEqual([])
    expect(moved(one.wakes(1))).toEqual([leave('0'), enter('')])
  })

  it('neighbourhood: a keeper that was lonely or removed below lives in its own room again, and keeps it no longer', () => {
    const { one: lonely } = among(0, 1, 1)
    lonely.comesInto('0')
    expect(moved(lonely.wakes(DISCOVERY_LONELY_MS))).toEqual([leave('0'), say('', false)])
    const { one: thrown } = among(0, 1, 1)
    thrown.comesInto('0', DISCOVERY_OTHERS_MIN)
    thrown.tell({ kind: 'ended', room: '0', isFull: false })
    expect(moved(thrown.wakes(DISCOVERY_RETRY_MS))).toEqual([say('', false)])
    expect(thrown.meeting.neighbourhood).toBe('')
    expect(moved(thrown.tell({ kind: 'ended', room: '', isFull: false }))).toEqual([])
    expect(thrown.meeting.neighbourhood).toBe(undefined)
  })

  it('neighbourhood: events of rooms that the node has left are ignored', () => {
    const one = new Alone(placed(0))
    one.livesIn('0', DISCOVERY_OTHERS_MIN)
    for (const isFull of [true, false]) one.tell({ kind: 'ended', room: '', isFull })
    expect(one.meeting.neighbourhood).toBe('0')
  })
})

describe('discovery: timer', () => {
  it('discovery timer: is unset before the start, short while something is in progress, and long otherwise', () => {
    expect(
      new DiscoveryMachine({
        self: placed(0),
        random: () => 0,
        hasPlace: () => true,
        isBackingOff: () => false,
      }).wakeAtMs,
    ).toBe(undefined)
    const one = new Alone(placed(0))
    one.livesIn('000', DISCOVERY_OTHERS_MIN)
    const isBusy = (isIt: boolean) =>
      expect(one.meeting.wakeAtMs).toBe(one.nowMs + (isIt ? DISCOVERY_BUSY_MS : DISCOVERY_IDLE_MS))
    isBusy(true)
    for (let i = 0; i < DISCOVERY_OTHERS_MIN; i++)
      one.tell({ kind: 'linked', peer: `peer ${i}`, node: placed(0, 0, i + 1) })
    isBusy(true) // They have just arrived.
    one.wakes(DISCOVERY_NEWCOMER_MS)
    isBusy(false)
    one.tell({ kind: 'seen', room: '000', member: { peer: 'late', node: placed(0x10), isKeeper: false } })
    isBusy(true)
    one.tell({ kind: 'gone', room: '000', peer: 'late' })
    one.wakes(DISCOVERY_NEWCOMER_MS)
    isBusy(false)
    one.tell({ kind: 'wanted', buckets: [0] })
    isBusy(true)
    one.tell({ kind: 'ended', room: '100', isFull: false })
    isBusy(false)
    one.random = 0.9
    one.tell({ kind: 'seen', room: '000', member: { peer: 'peer 0', node: placed(0, 0, 1), isKeeper: true } })
    one.wakes(DISCOVERY_NEWCOMER_MS)
    isBusy(true)
    one.tell({ kind: 'gone', room: '000', peer: 'peer 0' })
    isBusy(false)
  })
})

describe('discovery: empty buckets', () => {
  const WANTED = { kind: 'wanted', buckets: [0] } as const
  const OTHER = (peer: string) => ({ peer, node: placed(0x80), isKeeper: false })

  /** Returns a machine that lives in a neighbourhood, and has links with its residents. */
  function settled(home: Bits = '000'): Alone {
    const one = new Alone(placed(0))
    one.livesIn(home, DISCOVERY_OTHERS_MIN)
    for (let i = 0; i < DISCOVERY_OTHERS_MIN; i++)
      one.tell({ kind: 'linked', peer: `peer ${i}`, node: placed(0, 0, i + 1) })
    return one
  }

  it('empty bucket: is searched in a room of our own depth, then in larger ones, one at a time', () => {
    const one = settled('00000')
    expect(one.tell({ kind: 'wanted', buckets: [1] })).toEqual([enter('01000')])
    expect(one.tell(WANTED)).toEqual([])
    expect(one.comesInto('01000')).toEqual([leave('01000'), enter('010')])
    expect(one.comesInto('010')).toEqual([leave('010'), enter('01')])
    expect(one.comesInto('01')).toEqual([leave('01'), enter('10000')])
  })

  it('empty bucket: is searched as soon as the node lives in a room', () => {
    const one = new Alone(placed(0))
    one.tell({ kind: 'seen', room: '', member: OTHER('far') })
    expect(one.tell(WANTED)).toEqual([])
    expect(names(one.tell({ kind: 'entered', room: '' }))).toEqual(['far'])
  })

  it('empty bucket: is searched among our residents if it is as deep as our neighbourhood', () => {
    const one = settled()
    expect(one.tell({ kind: 'wanted', buckets: [3] })).toEqual([])
    const late = { peer: 'late', node: placed(0x10), isKeeper: false }
    expect(one.tell({ kind: 'seen', room: '000', member: late })).toEqual([])
    expect(one.tell({ kind: 'wanted', buckets: [3] })).toEqual([
      { kind: 'connect', room: '000', peer: 'late' },
    ])
  })

  it('empty bucket: is searched again on request, even if the last search was interrupted', () => {
    const one = settled()
    one.tell(WANTED)
    expect(one.tell({ kind: 'ended', room: '100', isFull: true })).toEqual([])
    expect(one.tell(WANTED)).toEqual([enter('100')])
  })

  it('empty bucket: the search stops when one of its nodes was asked, or a link exists', () => {
    const one = settled()
    one.tell(WANTED)
    for (const peer of ['far', 'farther']) one.tell({ kind: 'seen', room: '100', member: OTHER(peer) })
    one.random = 0.9
    expect(one.comesInto('100')).toEqual([{ kind: 'connect', room: '100', peer: 'farther' }])
    expect(one.wakes(1)).toEqual([])
    expect(names(one.fails('farther'))).toEqual(['far'])
    expect(one.fails('far')).toEqual([leave('100')])
    one.random = 0
    one.tell(WANTED)
    expect(one.tell({ kind: 'linked', peer: 'friend', node: placed(0x80) })).toEqual([])
    expect(one.comesInto('100')).toEqual([leave('100')])
    expect(one.tell(WANTED)).toEqual([])
  })

  it('empty bucket: is not searched at the limit of connections', () => {
    const one = settled()
    one.hasPlace = false
    expect(one.tell(WANTED)).toEqual([])
    one.hasPlace = true
    expect(one.wakes(1)).toEqual([enter('100')])
    one.hasPlace = false
    one.tell({ kind: 'seen', room: '100', member: OTHER('far') })
    expect(one.comesInto('100')).toEqual([leave('100')])
  })
})
