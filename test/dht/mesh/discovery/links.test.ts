// Tests which links the discovery machine opens and closes.

import { describe, expect, it } from 'vitest'
import {
  DISCOVERY_MARKERS,
  DISCOVERY_NEAREST,
} from '../../../../protocol/dht/mesh/discovery/machine.ts'
import {
  DISCOVERY_CONNECT_DELAY_MS,
  DISCOVERY_MEMBERS_MAX,
} from '../../../../protocol/dht/mesh/discovery/room-view.ts'
import { Alone, among, asked, enter, moved, names, placed, say } from './single-machine.ts'

describe('link discovery', () => {
  it('opens no link when the connection limit is reached', () => {
    expect(asked(among(0, 3, 0, true).came)).toBeGreaterThan(0)
    expect(asked(among(0, 3, 0, false).came)).toBe(0)
  })

  it('tries the next closest node if a link to one of the closest fails', () => {
    const { one, came } = among(0, DISCOVERY_NEAREST + 1)
    expect(asked(came)).toBe(DISCOVERY_NEAREST)
    const last = { kind: 'connect', room: '', peer: `peer ${DISCOVERY_NEAREST}` }
    expect(one.fails('peer 0')).toEqual([last])
  })

  it('connects to the four closest nodes on joining, and connects to a later arrival only if that node does not connect first', () => {
    const one = new Alone(placed(0))
    const came = one.comesInto('', DISCOVERY_NEAREST + 1, 0, (i) => placed(0x80, 9 - i))
    expect(names(came)).toEqual(['peer 4', 'peer 3', 'peer 2', 'peer 1'])

    for (const peer of names(came)) {
      expect(one.tell({ kind: 'linked', peer, node: placed(0x80) })).toEqual([])
    }

    expect(names(one.tell({ kind: 'unlinked', peer: 'peer 4' }))).toEqual(['peer 4'])
    const nearer = { peer: 'nearer', node: placed(0x80, 1), isMarker: false }
    one.nowMs++
    one.tell({ kind: 'seen', room: '', member: nearer })
    one.nowMs += DISCOVERY_CONNECT_DELAY_MS - 1
    expect(one.tell({ kind: 'seen', room: '', member: nearer })).toEqual([])
    expect(names(one.onWake(1))).toEqual(['nearer'])
  })

  it('links only to nodes that belong to the neighbourhood, and tracks a limited number of members', () => {
    const askedBehind = (visitors: number) => {
      const one = new Alone(placed(0))
      one.comesInto('', DISCOVERY_MARKERS, DISCOVERY_MARKERS)
      return asked(
        one.comesInto('0', visitors + 1, 0, (i) =>
          i < visitors ? placed(0x80, i) : placed(0, 0, 1),
        ),
      )
    }

    expect([3, DISCOVERY_MEMBERS_MAX - 1, DISCOVERY_MEMBERS_MAX].map(askedBehind)).toEqual([
      1, 1, 0,
    ])

    // Even at the limit, the machine still applies updates from members that it already tracks.
    const one = new Alone(placed(0))
    one.comesInto('', DISCOVERY_MARKERS, DISCOVERY_MARKERS)
    one.comesInto('0', DISCOVERY_MEMBERS_MAX, 0, (i) => (i > 0 ? placed(0x80, i) : placed(0, 0, 1)))
    const marker = { peer: 'peer 0', node: placed(0, 0, 1), isMarker: true }
    one.nowMs++
    expect(moved(one.tell({ kind: 'seen', room: '0', member: marker }))).toEqual([
      say('0', true),
      enter('00'),
    ])
  })

  it('closes a link in the fullest bucket, but keeps the links to its closest nodes', () => {
    const one = new Alone(placed(0))
    const far = { 'alone there': 0x40, 'one of two': 0x80, 'the other': 0x81 }
    for (const [peer, first] of Object.entries(far)) {
      one.tell({ kind: 'linked', peer, node: placed(first) })
    }

    for (let i = 0; i < DISCOVERY_NEAREST; i++) {
      one.tell({ kind: 'linked', peer: `near ${i}`, node: placed(0, 0, i + 1) })
    }

    const peers = [...Object.keys(far), 'near 0']
    for (const peer of ['one of two', 'the other', 'alone there']) {
      expect(one.meeting.leastUseful(peers)).toBe(peer)
      peers.splice(peers.indexOf(peer), 1)
    }

    expect(one.meeting.leastUseful(peers)).toBeUndefined()
  })

  it('closes an inbound link before an outbound one', () => {
    const { one } = among(0, 1)
    for (let i = 0; i < DISCOVERY_NEAREST; i++) {
      one.tell({ kind: 'linked', peer: `near ${i}`, node: placed(0, i + 1) })
    }

    for (const peer of ['peer 0', 'came']) {
      one.tell({ kind: 'linked', peer, node: placed(0x80) })
    }

    expect(one.meeting.leastUseful(['peer 0', 'came'])).toBe('came')
  })
})
