// Tests which links the discovery machine opens and closes.

import { describe, expect, it } from 'vitest'
import {
  DISCOVERY_MARKERS,
  DISCOVERY_NEAREST,
} from '../../../../protocol/dht/mesh/discovery/limits.ts'
import {
  DISCOVERY_CONNECT_DELAY_MS,
  DISCOVERY_MEMBERS_MAX,
} from '../../../../protocol/dht/mesh/discovery/rooms.ts'
import {
  connectedPeers,
  countConnects,
  enter,
  joinRootRoom,
  nodeIdStartingWith,
  roomEffects,
  SingleMachine,
  setMarker,
} from './single-machine.ts'

describe('link discovery', () => {
  it('opens no link when the connection limit is reached', () => {
    expect(countConnects(joinRootRoom(0, 3, 0, true).joinEffects)).toBeGreaterThan(0)
    expect(countConnects(joinRootRoom(0, 3, 0, false).joinEffects)).toBe(0)
  })

  it('tries the next closest node if a link to one of the closest fails', () => {
    const { one, joinEffects } = joinRootRoom(0, DISCOVERY_NEAREST + 1)
    expect(countConnects(joinEffects)).toBe(DISCOVERY_NEAREST)
    const last = { kind: 'connect', room: '', peer: `peer ${DISCOVERY_NEAREST}` }
    expect(one.failLink('peer 0')).toEqual([last])
  })

  it('connects to the four closest nodes on joining, and connects to a later arrival only if that node does not connect first', () => {
    const one = new SingleMachine(nodeIdStartingWith(0))
    const joinEffects = one.joinRoom('', DISCOVERY_NEAREST + 1, 0, (i) =>
      nodeIdStartingWith(0x80, 9 - i),
    )
    expect(connectedPeers(joinEffects)).toEqual(['peer 4', 'peer 3', 'peer 2', 'peer 1'])

    for (const peer of connectedPeers(joinEffects)) {
      expect(one.dispatch({ kind: 'linked', peer, node: nodeIdStartingWith(0x80) })).toEqual([])
    }

    expect(connectedPeers(one.dispatch({ kind: 'unlinked', peer: 'peer 4' }))).toEqual(['peer 4'])
    const nearer = { peer: 'nearer', node: nodeIdStartingWith(0x80, 1), isMarker: false }
    one.nowMs++
    one.dispatch({ kind: 'memberUpdated', room: '', member: nearer })
    one.nowMs += DISCOVERY_CONNECT_DELAY_MS - 1
    expect(one.dispatch({ kind: 'memberUpdated', room: '', member: nearer })).toEqual([])
    expect(connectedPeers(one.onWake(1))).toEqual(['nearer'])
  })

  it('links only to nodes that belong to the neighbourhood, and tracks a limited number of members', () => {
    const askedBehind = (visitors: number) => {
      const one = new SingleMachine(nodeIdStartingWith(0))
      one.joinRoom('', DISCOVERY_MARKERS, DISCOVERY_MARKERS)
      return countConnects(
        one.joinRoom('0', visitors + 1, 0, (i) =>
          i < visitors ? nodeIdStartingWith(0x80, i) : nodeIdStartingWith(0, 0, 1),
        ),
      )
    }

    expect([3, DISCOVERY_MEMBERS_MAX - 1, DISCOVERY_MEMBERS_MAX].map(askedBehind)).toEqual([
      1, 1, 0,
    ])

    // Even at the limit, the machine still applies updates from members that it already tracks.
    const one = new SingleMachine(nodeIdStartingWith(0))
    one.joinRoom('', DISCOVERY_MARKERS, DISCOVERY_MARKERS)
    one.joinRoom('0', DISCOVERY_MEMBERS_MAX, 0, (i) =>
      i > 0 ? nodeIdStartingWith(0x80, i) : nodeIdStartingWith(0, 0, 1),
    )
    const marker = { peer: 'peer 0', node: nodeIdStartingWith(0, 0, 1), isMarker: true }
    one.nowMs++
    expect(roomEffects(one.dispatch({ kind: 'memberUpdated', room: '0', member: marker }))).toEqual(
      [setMarker('0', true), enter('00')],
    )
  })

  it('closes a link in the fullest bucket, but keeps the links to its closest nodes', () => {
    const one = new SingleMachine(nodeIdStartingWith(0))
    const far = { 'alone there': 0x40, 'one of two': 0x80, 'the other': 0x81 }
    for (const [peer, first] of Object.entries(far)) {
      one.dispatch({ kind: 'linked', peer, node: nodeIdStartingWith(first) })
    }

    for (let i = 0; i < DISCOVERY_NEAREST; i++) {
      one.dispatch({ kind: 'linked', peer: `near ${i}`, node: nodeIdStartingWith(0, 0, i + 1) })
    }

    const peers = [...Object.keys(far), 'near 0']
    for (const peer of ['one of two', 'the other', 'alone there']) {
      expect(one.discovery.leastUseful(peers)).toBe(peer)
      peers.splice(peers.indexOf(peer), 1)
    }

    expect(one.discovery.leastUseful(peers)).toBeUndefined()
  })

  it('closes an inbound link before an outbound one', () => {
    const { one } = joinRootRoom(0, 1)
    for (let i = 0; i < DISCOVERY_NEAREST; i++) {
      one.dispatch({ kind: 'linked', peer: `near ${i}`, node: nodeIdStartingWith(0, i + 1) })
    }

    for (const peer of ['peer 0', 'came']) {
      one.dispatch({ kind: 'linked', peer, node: nodeIdStartingWith(0x80) })
    }

    expect(one.discovery.leastUseful(['peer 0', 'came'])).toBe('came')
  })
})
