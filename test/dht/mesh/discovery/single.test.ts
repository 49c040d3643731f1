// Tests the decisions of a single discovery machine: which neighbourhood it joins, where it looks
// for links, and where it stays as a marker (a node that remains in a split room to redirect
// joining nodes).

import { describe, expect, it } from 'vitest'
import {
  DISCOVERY_BITS_MAX,
  DISCOVERY_BUSY_MS,
  DISCOVERY_IDLE_MS,
  DISCOVERY_LONELY_MS,
  DISCOVERY_MARKERS,
  DISCOVERY_OTHERS_MIN,
  DISCOVERY_RESIDENTS_MAX,
  DISCOVERY_RETRY_MS,
  DISCOVERY_RETURNED_MS,
  DISCOVERY_SPREAD_MS,
  DiscoveryMachine,
} from '../../../../protocol/dht/mesh/discovery/machine.ts'
import {
  type Bits,
  DISCOVERY_CONNECT_DELAY_MS,
} from '../../../../protocol/dht/mesh/discovery/room-view.ts'
import { Alone, among, enter, leave, moved, names, placed, say } from './single-machine.ts'

describe('a node choosing its neighbourhood', () => {
  it('splits a full room, and stays in it as a marker if the node has one of the lowest ids', () => {
    expect(moved(among(0, DISCOVERY_RESIDENTS_MAX - 1).came)).toEqual([])
    expect(moved(among(0, DISCOVERY_RESIDENTS_MAX).came)).toEqual([say('', true), enter('0')])
    const between = (before: number) =>
      moved(among([0x80, before - 1, 1], DISCOVERY_RESIDENTS_MAX).came)
    expect([between(DISCOVERY_MARKERS - 1).length, between(DISCOVERY_MARKERS).length]).toEqual([
      2, 0,
    ])
  })

  it('moves on from a split room that it has just joined, but stays as a marker if the room has too few markers', () => {
    expect(moved(among(0, DISCOVERY_MARKERS - 1, DISCOVERY_MARKERS - 1).came)).toEqual([
      say('', true),
      enter('0'),
    ])
    const one = new Alone(placed(0))
    one.random = 0.9
    expect(moved(one.comesInto('', DISCOVERY_MARKERS, DISCOVERY_MARKERS))).toEqual([
      leave(''),
      enter('0'),
    ])
  })

  it('moves to a child room at a random time after a split, unless the markers have left', () => {
    const one = new Alone(placed(0))
    one.comesInto('', DISCOVERY_OTHERS_MIN)
    one.random = 0.5
    const marker = (room: Bits) => {
      const member = { peer: 'marker', node: placed(0, 0, 99), isMarker: true }
      one.nowMs++
      return moved(one.tell({ kind: 'seen', room, member }))
    }

    expect(marker('')).toEqual([])
    one.tell({ kind: 'gone', room: '', peer: 'marker' })
    expect(moved(one.onWake(DISCOVERY_SPREAD_MS))).toEqual([])

    for (const room of ['', '0']) {
      expect(marker(room)).toEqual([])
      expect(moved(one.onWake(DISCOVERY_SPREAD_MS / 2 - 1))).toEqual([])
      expect(moved(one.onWake(1))[1]).toEqual(enter(`${room}0`))
      one.comesInto(`${room}0`, DISCOVERY_OTHERS_MIN)
    }
  })

  it('is a marker in only one room at a time', () => {
    const { one } = among(0, 1, 1)
    expect(moved(one.comesInto('0', 1, 1))).toEqual([leave('0'), enter('00')])
    one.tell({ kind: 'ended', room: '', isFull: false })
    expect(moved(one.comesInto('00', 1, 1))).toEqual([say('00', true), enter('000')])
  })

  it('stops at the maximum depth, even if that room has markers or is full', () => {
    const one = new Alone(placed(0))
    one.livesIn('0'.repeat(DISCOVERY_BITS_MAX), DISCOVERY_OTHERS_MIN)
    const marker = { peer: 'marker', node: placed(0, 0, 99), isMarker: true }
    const room = one.meeting.neighbourhood as Bits
    expect(moved(one.tell({ kind: 'seen', room, member: marker }))).toEqual([])
    expect(moved(one.tell({ kind: 'ended', room, isFull: true }))).toEqual([])
    expect(moved(one.onWake(DISCOVERY_RETRY_MS - 1))).toEqual([])
    expect(moved(one.onWake(1))).toEqual([enter('')])
  })

  it('moves up one level after being isolated for too long, and stays there for a while', () => {
    const one = new Alone(placed(0))
    one.livesIn('00', DISCOVERY_OTHERS_MIN - 1)

    for (const home of ['00', '0']) {
      expect(moved(one.onWake(DISCOVERY_LONELY_MS - 1))).toEqual([])
      expect(moved(one.onWake(1))).toEqual([leave(home), enter(home.slice(1))])
      one.tell({ kind: 'entered', room: home.slice(1) })
    }

    one.comesInto('', DISCOVERY_MARKERS, DISCOVERY_MARKERS)
    expect(moved(one.onWake(DISCOVERY_RETURNED_MS - 3))).toEqual([])
    expect(moved(one.onWake(1))).toEqual([leave(''), enter('0')])
  })

  it('measures its isolation time from the last moment at which it had enough neighbours', () => {
    const one = new Alone(placed(0))
    one.livesIn('0', DISCOVERY_OTHERS_MIN)
    one.nowMs += DISCOVERY_LONELY_MS
    one.tell({ kind: 'gone', room: '0', peer: 'peer 0' })
    expect(moved(one.onWake(DISCOVERY_LONELY_MS - 1))).toEqual([])
    const back = { peer: 'peer 0', node: placed(0, 0, 1), isMarker: false }
    one.tell({ kind: 'seen', room: '0', member: back })
    one.tell({ kind: 'gone', room: '0', peer: 'peer 0' })
    expect(moved(one.onWake(DISCOVERY_LONELY_MS - 1))).toEqual([])
    expect(moved(one.onWake(1))).toEqual([leave('0'), enter('')])
  })

  it('stops being a marker in a room when it moves back up into that room', () => {
    const { one: lonely } = among(0, 1, 1)
    lonely.comesInto('0')
    expect(moved(lonely.onWake(DISCOVERY_LONELY_MS))).toEqual([leave('0'), say('', false)])
    const { one: thrown } = among(0, 1, 1)
    thrown.comesInto('0', DISCOVERY_OTHERS_MIN)
    thrown.tell({ kind: 'ended', room: '0', isFull: false })
    expect(moved(thrown.onWake(DISCOVERY_RETRY_MS))).toEqual([say('', false)])
    expect(thrown.meeting.neighbourhood).toBe('')
    expect(moved(thrown.tell({ kind: 'ended', room: '', isFull: false }))).toEqual([])
    expect(thrown.meeting.neighbourhood).toBe(undefined)
  })

  it('ignores events from rooms that it has left', () => {
    const one = new Alone(placed(0))
    one.livesIn('0', DISCOVERY_OTHERS_MIN)

    for (const isFull of [true, false]) {
      one.tell({ kind: 'ended', room: '', isFull })
    }

    expect(one.meeting.neighbourhood).toBe('0')
  })
})

describe('the discovery timer', () => {
  it('is not set before the machine starts, is short while work is pending, and is long otherwise', () => {
    expect(
      new DiscoveryMachine({
        self: placed(0),
        random: () => 0,
        hasCapacity: () => true,
        isBackingOff: () => false,
      }).wakeAtMs,
    ).toBe(undefined)

    const one = new Alone(placed(0))
    one.livesIn('000', DISCOVERY_OTHERS_MIN)
    const isBusy = (isIt: boolean) =>
      expect(one.meeting.wakeAtMs).toBe(one.nowMs + (isIt ? DISCOVERY_BUSY_MS : DISCOVERY_IDLE_MS))
    isBusy(true)

    for (let i = 0; i < DISCOVERY_OTHERS_MIN; i++) {
      one.tell({ kind: 'linked', peer: `peer ${i}`, node: placed(0, 0, i + 1) })
    }

    isBusy(true) // The members have just joined.
    one.onWake(DISCOVERY_CONNECT_DELAY_MS)
    isBusy(false)
    one.tell({
      kind: 'seen',
      room: '000',
      member: { peer: 'late', node: placed(0x10), isMarker: false },
    })

    isBusy(true)
    one.tell({ kind: 'gone', room: '000', peer: 'late' })
    one.onWake(DISCOVERY_CONNECT_DELAY_MS)
    isBusy(false)
    one.tell({ kind: 'wanted', buckets: [0] })
    isBusy(true)
    one.tell({ kind: 'ended', room: '100', isFull: false })
    isBusy(false)
    one.random = 0.9
    one.tell({
      kind: 'seen',
      room: '000',
      member: { peer: 'peer 0', node: placed(0, 0, 1), isMarker: true },
    })

    one.onWake(DISCOVERY_CONNECT_DELAY_MS)
    isBusy(true)
    one.tell({ kind: 'gone', room: '000', peer: 'peer 0' })
    isBusy(false)
  })
})

describe('an empty bucket', () => {
  const WANTED = { kind: 'wanted', buckets: [0] } as const
  const OTHER = (peer: string) => ({ peer, node: placed(0x80), isMarker: false })

  /** Returns a machine that has joined a neighbourhood and has links to its members. */
  function settled(home: Bits = '000'): Alone {
    const one = new Alone(placed(0))
    one.livesIn(home, DISCOVERY_OTHERS_MIN)

    for (let i = 0; i < DISCOVERY_OTHERS_MIN; i++) {
      one.tell({ kind: 'linked', peer: `peer ${i}`, node: placed(0, 0, i + 1) })
    }

    return one
  }

  it("is filled by searching one room at a time, starting at the node's own depth and moving to shorter prefixes", () => {
    const one = settled('00000')
    expect(one.tell({ kind: 'wanted', buckets: [1] })).toEqual([enter('01000')])
    expect(one.tell(WANTED)).toEqual([])
    expect(one.comesInto('01000')).toEqual([leave('01000'), enter('010')])
    expect(one.comesInto('010')).toEqual([leave('010'), enter('01')])
    expect(one.comesInto('01')).toEqual([leave('01'), enter('10000')])
  })

  it('triggers a search as soon as the node has joined a neighbourhood', () => {
    const one = new Alone(placed(0))
    one.tell({ kind: 'seen', room: '', member: OTHER('far') })
    expect(one.tell(WANTED)).toEqual([])
    expect(names(one.tell({ kind: 'entered', room: '' }))).toEqual(['far'])
  })

  it("is filled from the node's own room if the bucket lies within the node's neighbourhood", () => {
    const one = settled()
    expect(one.tell({ kind: 'wanted', buckets: [3] })).toEqual([])
    const late = { peer: 'late', node: placed(0x10), isMarker: false }
    expect(one.tell({ kind: 'seen', room: '000', member: late })).toEqual([])
    expect(one.tell({ kind: 'wanted', buckets: [3] })).toEqual([
      { kind: 'connect', room: '000', peer: 'late' },
    ])
  })

  it('triggers another search on request, even if the last search was interrupted', () => {
    const one = settled()
    one.tell(WANTED)
    expect(one.tell({ kind: 'ended', room: '100', isFull: true })).toEqual([])
    expect(one.tell(WANTED)).toEqual([enter('100')])
  })

  it('triggers no more searches once the node has linked to a candidate or has tried every candidate', () => {
    const one = settled()
    one.tell(WANTED)

    for (const peer of ['far', 'farther']) {
      one.tell({ kind: 'seen', room: '100', member: OTHER(peer) })
    }

    one.random = 0.9
    expect(one.comesInto('100')).toEqual([{ kind: 'connect', room: '100', peer: 'farther' }])
    expect(one.onWake(1)).toEqual([])
    expect(names(one.fails('farther'))).toEqual(['far'])
    expect(one.fails('far')).toEqual([leave('100')])
    one.random = 0
    one.tell(WANTED)
    expect(one.tell({ kind: 'linked', peer: 'friend', node: placed(0x80) })).toEqual([])
    expect(one.comesInto('100')).toEqual([leave('100')])
    expect(one.tell(WANTED)).toEqual([])
  })

  it('triggers no search when the connection limit is reached', () => {
    const one = settled()
    one.hasCapacity = false
    expect(one.tell(WANTED)).toEqual([])
    one.hasCapacity = true
    expect(one.onWake(1)).toEqual([enter('100')])
    one.hasCapacity = false
    one.tell({ kind: 'seen', room: '100', member: OTHER('far') })
    expect(one.comesInto('100')).toEqual([leave('100')])
  })
})
