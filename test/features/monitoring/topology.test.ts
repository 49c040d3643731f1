// Checks that a network's topology lists each peer and link once, and stays within its size limits.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  buildTopology,
  findPeer,
  TOPOLOGY_LINKS_MAX,
} from '../../../protocol/features/monitoring/topology.ts'
import { idOf, summaryOf, type TestLink, type TestRoom } from './summaries.ts'

const id = (number: number) => peerIdText(idOf(number))
const topology = (rooms: readonly TestRoom[], limit: number) =>
  buildTopology(() => rooms.map(summaryOf), limit)

const ROOMS: readonly TestRoom[] = [
  { room: 'a', members: [1, 2], links: [[0, 1, { oneSided: true }]] },
  {
    room: 'b',
    members: [2, 1, 3],
    links: [
      [0, 1, { path: 'relay' }],
      [1, 2],
    ],
  },
  { room: 'c', members: [3, 1] },
]

describe('topology', () => {
  it('lists each peer and link once, and prefers a link that both ends report', () => {
    const { peers, rooms, links, truncated } = topology(ROOMS, 10)
    expect(peers.map((peer) => peer.id)).toEqual([1, 2, 3].map(id).sort())
    expect(rooms.map(({ name, members }) => `${name}${members}`)).toEqual(['a2', 'b3', 'c2'])
    expect(peers.find((peer) => peer.id === id(1))?.rooms).toEqual([0, 1, 2])
    expect(
      new Set(
        links.map(({ a, b, ...link }) => ({
          ends: new Set([peers[a]?.id, peers[b]?.id]),
          ...link,
        })),
      ),
    ).toEqual(
      new Set([
        { ends: new Set([id(1), id(2)]), path: 'relay', rttMs: 20 },
        { ends: new Set([id(1), id(3)]), path: 'direct', rttMs: 20 },
      ]),
    )

    expect(truncated).toBe(false)
  })

  it("does not show the tag of a room's password", () => {
    const rooms = [{ room: `lobby\n${'t'.repeat(22)}`, members: [1] }]
    expect(topology(rooms, 10).rooms).toMatchObject([{ name: 'lobby' }])
    expect(findPeer(rooms.map(summaryOf), id(1), 0).rooms).toMatchObject([{ name: 'lobby' }])
  })

  it('limits the number of peers, always samples the same ones, and lists only links between them', async () => {
    const numbers = fc.uniqueArray(fc.nat(500), { minLength: 1, maxLength: 60 })
    await fc.assert(
      fc.property(numbers, fc.integer({ min: 1, max: 40 }), (members, limit) => {
        const links: TestLink[] = members.slice(1).map((_, at) => [at, at + 1])
        const shown = topology([{ members, links }], limit)
        expect(shown.peers.map((peer) => peer.id)).toEqual(members.map(id).sort().slice(0, limit))
        expect(shown.truncated).toBe(members.length > limit)

        for (const { b } of shown.links) {
          expect(b).toBeLessThan(limit)
        }
      }),
    )
  })

  it('limits the number of links', () => {
    const members = Array.from({ length: 300 }, (_, number) => number)
    const links = members.flatMap((a) => members.filter((b) => b > a).map((b): TestLink => [a, b]))
    const shown = topology([{ members, links }], 2_000)
    expect([shown.links.length, shown.truncated]).toEqual([TOPOLOGY_LINKS_MAX, true])
  })

  it('assigns a room the most common known region of its members', () => {
    const { rooms } = topology(
      [{ members: [1, 2, 3, 4, 5, 6, 7], regions: ['oc', 'weur', 'weur'] }, { members: [8] }],
      10,
    )
    expect(rooms.map(({ region }) => region)).toEqual(['weur', 'unknown'])
  })

  it('finds the rooms and links of one peer', () => {
    const found = findPeer(ROOMS.map(summaryOf), id(3), 0)
    expect(found).toMatchObject({
      seenAtMs: 9,
      rooms: [{ name: 'b' }, { name: 'c' }],
      links: [{ peer: id(1) }],
    })

    expect(findPeer(ROOMS.map(summaryOf), id(4), 0).seenAtMs).toBeNull()
  })
})

it("lists the links of all of a peer's tabs in a room", () => {
  const room = summaryOf({ members: [1, 1, 2], links: [[1, 2]] })
  expect(findPeer([room], id(1), 0).links).toMatchObject([{ peer: id(2) }])
})
