// Tests the decisions of a single discovery machine: which neighbourhood it joins, where it looks
// for links, and where it stays as a marker (a node that remains in a split room to redirect
// joining nodes).

import { describe, expect, it } from 'vitest'
import {
  DISCOVERY_BITS_MAX,
  DISCOVERY_BUSY_WAKE_MS,
  DISCOVERY_IDLE_WAKE_MS,
  DISCOVERY_LONELY_MS,
  DISCOVERY_MARKERS,
  DISCOVERY_OTHERS_MIN,
  DISCOVERY_PARENT_STAY_MS,
  DISCOVERY_RESIDENTS_MAX,
  DISCOVERY_RETRY_MS,
  DISCOVERY_SPREAD_MS,
} from '../../../../protocol/dht/mesh/discovery/limits.ts'
import { DiscoveryMachine } from '../../../../protocol/dht/mesh/discovery/machine.ts'
import {
  DISCOVERY_CONNECT_DELAY_MS,
  type RoomPrefix,
} from '../../../../protocol/dht/mesh/discovery/rooms.ts'
import {
  connectedPeers,
  enter,
  joinRootRoom,
  leave,
  nodeIdStartingWith,
  roomEffects,
  SingleMachine,
  setMarker,
} from './single-machine.ts'

describe('a node choosing its neighbourhood', () => {
  it('splits a full room, and stays in it as a marker if the node has one of the lowest ids', () => {
    expect(roomEffects(joinRootRoom(0, DISCOVERY_RESIDENTS_MAX - 1).joinEffects)).toEqual([])
    expect(roomEffects(joinRootRoom(0, DISCOVERY_RESIDENTS_MAX).joinEffects)).toEqual([
      setMarker('', true),
      enter('0'),
    ])
    const between = (before: number) =>
      roomEffects(joinRootRoom([0x80, before - 1, 1], DISCOVERY_RESIDENTS_MAX).joinEffects)
    expect([between(DISCOVERY_MARKERS - 1).length, between(DISCOVERY_MARKERS).length]).toEqual([
      2, 0,
    ])
  })

  it('moves on from a split room that it has just joined, but stays as a marker if the room has too few markers', () => {
    expect(
      roomEffects(joinRootRoom(0, DISCOVERY_MARKERS - 1, DISCOVERY_MARKERS - 1).joinEffects),
    ).toEqual([setMarker('', true), enter('0')])
    const one = new SingleMachine(nodeIdStartingWith(0))
    one.random = 0.9
    expect(roomEffects(one.joinRoom('', DISCOVERY_MARKERS, DISCOVERY_MARKERS))).toEqual([
      leave(''),
      enter('0'),
    ])
  })

  it('moves to a child room at a random time after a split, unless the markers have left', () => {
    const one = new SingleMachine(nodeIdStartingWith(0))
    one.joinRoom('', DISCOVERY_OTHERS_MIN)
    one.random = 0.5
    const marker = (room: RoomPrefix) => {
      const member = { peer: 'marker', node: nodeIdStartingWith(0, 0, 99), isMarker: true }
      one.nowMs++
      return roomEffects(one.dispatch({ kind: 'memberUpdated', room, member }))
    }

    expect(marker('')).toEqual([])
    one.dispatch({ kind: 'memberLeft', room: '', peer: 'marker' })
    expect(roomEffects(one.onWake(DISCOVERY_SPREAD_MS))).toEqual([])

    for (const room of ['', '0']) {
      expect(marker(room)).toEqual([])
      expect(roomEffects(one.onWake(DISCOVERY_SPREAD_MS / 2 - 1))).toEqual([])
      expect(roomEffects(one.onWake(1))[1]).toEqual(enter(`${room}0`))
      one.joinRoom(`${room}0`, DISCOVERY_OTHERS_MIN)
    }
  })

  it('is a marker in only one room at a time', () => {
    const { one } = joinRootRoom(0, 1, 1)
    expect(roomEffects(one.joinRoom('0', 1, 1))).toEqual([leave('0'), enter('00')])
    one.dispatch({ kind: 'roomLost', room: '', isFull: false })
    expect(roomEffects(one.joinRoom('00', 1, 1))).toEqual([setMarker('00', true), enter('000')])
  })

  it('stops at the maximum depth, even if that room has markers or is full', () => {
    const one = new SingleMachine(nodeIdStartingWith(0))
    one.descendTo('0'.repeat(DISCOVERY_BITS_MAX), DISCOVERY_OTHERS_MIN)
    const marker = { peer: 'marker', node: nodeIdStartingWith(0, 0, 99), isMarker: true }
    const room = one.discovery.neighbourhood as RoomPrefix
    expect(roomEffects(one.dispatch({ kind: 'memberUpdated', room, member: marker }))).toEqual([])
    expect(roomEffects(one.dispatch({ kind: 'roomLost', room, isFull: true }))).toEqual([])
    expect(roomEffects(one.onWake(DISCOVERY_RETRY_MS - 1))).toEqual([])
    expect(roomEffects(one.onWake(1))).toEqual([enter('')])
  })

  it('moves up one level after being isolated for too long, and stays there for a while', () => {
    const one = new SingleMachine(nodeIdStartingWith(0))
    one.descendTo('00', DISCOVERY_OTHERS_MIN - 1)

    for (const home of ['00', '0']) {
      expect(roomEffects(one.onWake(DISCOVERY_LONELY_MS - 1))).toEqual([])
      expect(roomEffects(one.onWake(1))).toEqual([leave(home), enter(home.slice(1))])
      one.dispatch({ kind: 'joined', room: home.slice(1) })
    }

    one.joinRoom('', DISCOVERY_MARKERS, DISCOVERY_MARKERS)
    expect(roomEffects(one.onWake(DISCOVERY_PARENT_STAY_MS - 3))).toEqual([])
    expect(roomEffects(one.onWake(1))).toEqual([leave(''), enter('0')])
  })

  it('measures its isolation time from the last moment at which it had enough neighbours', () => {
    const one = new SingleMachine(nodeIdStartingWith(0))
    one.descendTo('0', DISCOVERY_OTHERS_MIN)
    one.nowMs += DISCOVERY_LONELY_MS
    one.dispatch({ kind: 'memberLeft', room: '0', peer: 'peer 0' })
    expect(roomEffects(one.onWake(DISCOVERY_LONELY_MS - 1))).toEqual([])
    const back = { peer: 'peer 0', node: nodeIdStartingWith(0, 0, 1), isMarker: false }
    one.dispatch({ kind: 'memberUpdated', room: '0', member: back })
    one.dispatch({ kind: 'memberLeft', room: '0', peer: 'peer 0' })
    expect(roomEffects(one.onWake(DISCOVERY_LONELY_MS - 1))).toEqual([])
    expect(roomEffects(one.onWake(1))).toEqual([leave('0'), enter('')])
  })

  it('stops being a marker in a room when it moves back up into that room', () => {
    const { one: lonely } = joinRootRoom(0, 1, 1)
    lonely.joinRoom('0')
    expect(roomEffects(lonely.onWake(DISCOVERY_LONELY_MS))).toEqual([
      leave('0'),
      setMarker('', false),
    ])
    const { one: thrown } = joinRootRoom(0, 1, 1)
    thrown.joinRoom('0', DISCOVERY_OTHERS_MIN)
    thrown.dispatch({ kind: 'roomLost', room: '0', isFull: false })
    expect(roomEffects(thrown.onWake(DISCOVERY_RETRY_MS))).toEqual([setMarker('', false)])
    expect(thrown.discovery.neighbourhood).toBe('')
    expect(roomEffects(thrown.dispatch({ kind: 'roomLost', room: '', isFull: false }))).toEqual([])
    expect(thrown.discovery.neighbourhood).toBe(undefined)
  })

  it('ignores events from rooms that it has left', () => {
    const one = new SingleMachine(nodeIdStartingWith(0))
    one.descendTo('0', DISCOVERY_OTHERS_MIN)

    for (const isFull of [true, false]) {
      one.dispatch({ kind: 'roomLost', room: '', isFull })
    }

    expect(one.discovery.neighbourhood).toBe('0')
  })
})

describe('the discovery timer', () => {
  it('is not set before the machine starts, is short while work is pending, and is long otherwise', () => {
    expect(
      new DiscoveryMachine({
        self: nodeIdStartingWith(0),
        random: () => 0,
        hasCapacity: () => true,
        isBackingOff: () => false,
      }).wakeAtMs,
    ).toBe(undefined)

    const one = new SingleMachine(nodeIdStartingWith(0))
    one.descendTo('000', DISCOVERY_OTHERS_MIN)
    const isBusy = (isIt: boolean) =>
      expect(one.discovery.wakeAtMs).toBe(
        one.nowMs + (isIt ? DISCOVERY_BUSY_WAKE_MS : DISCOVERY_IDLE_WAKE_MS),
      )
    isBusy(true)

    for (let i = 0; i < DISCOVERY_OTHERS_MIN; i++) {
      one.dispatch({ kind: 'linked', peer: `peer ${i}`, node: nodeIdStartingWith(0, 0, i + 1) })
    }

    isBusy(true) // The members have just joined.
    one.onWake(DISCOVERY_CONNECT_DELAY_MS)
    isBusy(false)
    one.dispatch({
      kind: 'memberUpdated',
      room: '000',
      member: { peer: 'late', node: nodeIdStartingWith(0x10), isMarker: false },
    })

    isBusy(true)
    one.dispatch({ kind: 'memberLeft', room: '000', peer: 'late' })
    one.onWake(DISCOVERY_CONNECT_DELAY_MS)
    isBusy(false)
    one.dispatch({ kind: 'needsNeighbours', buckets: [0] })
    isBusy(true)
    one.dispatch({ kind: 'roomLost', room: '100', isFull: false })
    isBusy(false)
    one.random = 0.9
    one.dispatch({
      kind: 'memberUpdated',
      room: '000',
      member: { peer: 'peer 0', node: nodeIdStartingWith(0, 0, 1), isMarker: true },
    })

    one.onWake(DISCOVERY_CONNECT_DELAY_MS)
    isBusy(true)
    one.dispatch({ kind: 'memberLeft', room: '000', peer: 'peer 0' })
    isBusy(false)
  })
})

describe('an empty bucket', () => {
  const WANTED = { kind: 'needsNeighbours', buckets: [0] } as const
  const OTHER = (peer: string) => ({ peer, node: nodeIdStartingWith(0x80), isMarker: false })

  /** Returns a machine that has joined a neighbourhood and has links to its members. */
  function settled(home: RoomPrefix = '000'): SingleMachine {
    const one = new SingleMachine(nodeIdStartingWith(0))
    one.descendTo(home, DISCOVERY_OTHERS_MIN)

    for (let i = 0; i < DISCOVERY_OTHERS_MIN; i++) {
      one.dispatch({ kind: 'linked', peer: `peer ${i}`, node: nodeIdStartingWith(0, 0, i + 1) })
    }

    return one
  }

  it("is filled by searching one room at a time, starting at the node's own depth and moving to shorter prefixes", () => {
    const one = settled('00000')
    expect(one.dispatch({ kind: 'needsNeighbours', buckets: [1] })).toEqual([enter('01000')])
    expect(one.dispatch(WANTED)).toEqual([])
    expect(one.joinRoom('01000')).toEqual([leave('01000'), enter('010')])
    expect(one.joinRoom('010')).toEqual([leave('010'), enter('01')])
    expect(one.joinRoom('01')).toEqual([leave('01'), enter('10000')])
  })

  it('triggers a search as soon as the node has joined a neighbourhood', () => {
    const one = new SingleMachine(nodeIdStartingWith(0))
    one.dispatch({ kind: 'memberUpdated', room: '', member: OTHER('far') })
    expect(one.dispatch(WANTED)).toEqual([])
    expect(connectedPeers(one.dispatch({ kind: 'joined', room: '' }))).toEqual(['far'])
  })

  it("is filled from the node's own room if the bucket lies within the node's neighbourhood", () => {
    const one = settled()
    expect(one.dispatch({ kind: 'needsNeighbours', buckets: [3] })).toEqual([])
    const late = { peer: 'late', node: nodeIdStartingWith(0x10), isMarker: false }
    expect(one.dispatch({ kind: 'memberUpdated', room: '000', member: late })).toEqual([])
    expect(one.dispatch({ kind: 'needsNeighbours', buckets: [3] })).toEqual([
      { kind: 'connect', room: '000', peer: 'late' },
    ])
  })

  it('triggers another search on request, even if the last search was interrupted', () => {
    const one = settled()
    one.dispatch(WANTED)
    expect(one.dispatch({ kind: 'roomLost', room: '100', isFull: true })).toEqual([])
    expect(one.dispatch(WANTED)).toEqual([enter('100')])
  })

  it('triggers no more searches once the node has linked to a candidate or has tried every candidate', () => {
    const one = settled()
    one.dispatch(WANTED)

    for (const peer of ['far', 'farther']) {
      one.dispatch({ kind: 'memberUpdated', room: '100', member: OTHER(peer) })
    }

    one.random = 0.9
    expect(one.joinRoom('100')).toEqual([{ kind: 'connect', room: '100', peer: 'farther' }])
    expect(one.onWake(1)).toEqual([])
    expect(connectedPeers(one.failLink('farther'))).toEqual(['far'])
    expect(one.failLink('far')).toEqual([leave('100')])
    one.random = 0
    one.dispatch(WANTED)
    expect(
      one.dispatch({ kind: 'linked', peer: 'friend', node: nodeIdStartingWith(0x80) }),
    ).toEqual([])
    expect(one.joinRoom('100')).toEqual([leave('100')])
    expect(one.dispatch(WANTED)).toEqual([])
  })

  it('triggers no search when the connection limit is reached', () => {
    const one = settled()
    one.hasCapacity = false
    expect(one.dispatch(WANTED)).toEqual([])
    one.hasCapacity = true
    expect(one.onWake(1)).toEqual([enter('100')])
    one.hasCapacity = false
    one.dispatch({ kind: 'memberUpdated', room: '100', member: OTHER('far') })
    expect(one.joinRoom('100')).toEqual([leave('100')])
  })
})
