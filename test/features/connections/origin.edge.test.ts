// Tests that the edge reports the origin of each group member, and that members cannot forge it.

import { exports } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { isOwnEntry, ORIGIN_BYTES, readOrigin, toGridCell } from '../../../protocol/rooms/origin.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { createJoinFrame, newPeer, RoomSocket } from '../../support/edge/socket.ts'

const BERLIN = { latitude: '52.5', longitude: '13.4', asn: 3320 }
const TOKYO = { latitude: '35.7', longitude: '139.7', asn: 2516 }
const FORGED = new Uint8Array(ORIGIN_BYTES + 1).fill(7)

async function joinFrom(
  room: string,
  cf: object,
  join = createJoinFrame(newPeer(), { metadata: FORGED }),
) {
  const headers = {
    Upgrade: 'websocket',
    'Sec-WebSocket-Protocol': (await createSubprotocols(join)).join(', '),
  }
  const url = `https://edge.example/v1/rooms/${encodeURIComponent(room)}`
  const socket = RoomSocket.of(
    await exports.default.fetch(url, { headers, cf } as RequestInit),
    join,
  )

  return { socket, join, ...(await socket.welcomed()) }
}

it('a group shows the location, network and join time of every member', async () => {
  const room = 'waypost/group/places'
  await joinFrom(room, BERLIN)
  await joinFrom(room, TOKYO)
  const { roster } = await joinFrom(room, BERLIN)
  expect(roster.map(isOwnEntry)).toEqual([true, false, false])
  const [own, berlin, tokyo] = roster.map(({ metadata }) => readOrigin(metadata))
  expect([own?.cell, berlin?.cell, tokyo?.cell]).toEqual([
    toGridCell(52, 13),
    toGridCell(52, 13),
    toGridCell(36, 139),
  ])

  expect([own?.network === berlin?.network, own?.network === tokyo?.network]).toEqual([true, false])
  expect(own?.joinedAtSeconds).toBeCloseTo(Date.now() / 1_000, -2)
})

it('a group keeps the origin of a member that changes its metadata or reconnects from elsewhere', async () => {
  const room = 'waypost/group/forgery'
  const { socket, join, roster } = await joinFrom(room, BERLIN)
  const origin = [...(roster[0]?.metadata.subarray(0, ORIGIN_BYTES) ?? [])]
  const shown = async () => {
    const entry = (await joinFrom(room, TOKYO)).roster.find(
      ({ peer }) => String(peer) === String(join.peer),
    )
    return [...(entry?.metadata ?? [])]
  }

  socket.send({ kind: 'metadata', address: 0, metadata: Uint8Array.of(1, 2) })
  await socket.settled()
  expect(await shown()).toEqual([...origin, 1, 2])
  await joinFrom(room, TOKYO, join)
  expect(await shown()).toEqual([...origin, ...FORGED])
})

it('an application’s room does not reveal the origin of its members', async () => {
  await joinFrom('no group', BERLIN)
  expect((await joinFrom('no group', TOKYO)).roster.map(({ metadata }) => metadata)).toEqual([
    FORGED,
  ])
})
