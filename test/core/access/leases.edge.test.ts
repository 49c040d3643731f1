// Tests who can renew the lease of a room's socket. The tests set the clock, so they never wait.

import { afterEach, expect, it, vi } from 'vitest'
import { createToken } from '../../../client/token.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { joinSubprotocols } from '../../../protocol/core/room/upgrade-headers.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { joinOf, newPeer, RoomSocket, upgrade } from '../../support/edge/socket.ts'
import { passFor } from '../../support/passes.ts'
import { ACCESS_LEASE_MS, CLOSED, TOKEN_SECRET } from '../../support/tokens.ts'
import { deployedWith } from '../signaling-room/rooms.edge.ts'

afterEach(() => void vi.restoreAllMocks())

/** Returns a pass and a token that are good for a lease of the minimum length. */
async function credentialsOf(peer: Uint8Array): Promise<string> {
  const expiresAt = new Date(Date.now() + ACCESS_LEASE_MS / 2)
  const token = await createToken(TOKEN_SECRET, { expiresAt })
  return `${await passFor(peer)}.${toBase64url(utf8(token))}`
}

/** Joins a room, has `renewer` renew the lease, and uses the socket after its original expiry. */
async function outliveLease(holder: Uint8Array, renewer: Uint8Array): Promise<RoomSocket> {
  const startMs = Date.now()
  const clock = vi.spyOn(Date, 'now').mockReturnValue(startMs)

  const path = `/v1/rooms/${crypto.randomUUID()}`
  const join = joinOf(holder)
  const response = await upgrade(path, joinSubprotocols(join, await credentialsOf(holder)))
  const socket = RoomSocket.of(response, join)
  await socket.welcomed()
  const [, leaseId] = (await socket.nextText()).split(' ')

  clock.mockReturnValue(startMs + ACCESS_LEASE_MS - 1)
  const renewal = await fetchEdge(`${path}/lease?lease=${leaseId}`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${await credentialsOf(renewer)}` },
  })
  expect(renewal.status).toBe(204)

  clock.mockReturnValue(startMs + ACCESS_LEASE_MS)
  await socket.settled()
  return socket
}

it('a peer can extend its own access to a room', async () => {
  const peer = newPeer()
  const socket = await deployedWith(CLOSED, () => outliveLease(peer, peer))

  expect(socket.closed).toBeUndefined()
  socket.close()
})

it('a peer cannot extend another peer’s access to a room', async () => {
  const socket = await deployedWith(CLOSED, () => outliveLease(newPeer(), newPeer()))

  expect(socket.closed).toMatchObject({ reason: expect.stringContaining('lease-ended') })
})
