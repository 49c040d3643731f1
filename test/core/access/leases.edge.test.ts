// Tests how a room enforces and renews leases. The tests set the clock, so they never wait.

import { afterEach, expect, it, vi } from 'vitest'
import { createToken } from '../../../client/core/login/create-token.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { joinSubprotocols } from '../../../protocol/rooms/upgrade-headers.ts'
import { askWith, deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../support/clients/passes.ts'
import { ACCESS_LEASE_MS, CLOSED, TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { fetchEdge, ORIGIN } from '../../support/edge/request.ts'
import {
  createJoinFrame,
  newPeer,
  RoomSocket,
  returningFrom,
  upgrade,
} from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'

afterEach(() => void vi.restoreAllMocks())

/** Returns a pass and a token that are good for a lease of the minimum length. */
async function credentialsOf(peer: Uint8Array, access = {}): Promise<string> {
  const expiresAt = new Date(Date.now() + ACCESS_LEASE_MS / 2)
  const token = await createToken(TOKEN_SECRET, { expiresAt, ...access })
  return `${await passFor(peer)}.${toBase64url(utf8(token))}`
}

/** Joins a room, has `renewer` renew the lease, and uses the socket after its original expiry. */
async function outliveLease(holder: Uint8Array, renewer: Uint8Array): Promise<RoomSocket> {
  const startMs = Date.now()
  const clock = freezeClock(startMs)

  const path = `/v1/rooms/${crypto.randomUUID()}`
  const join = createJoinFrame(holder)
  const response = await upgrade(path, joinSubprotocols(join, await credentialsOf(holder)))
  const socket = RoomSocket.of(response, join)
  await socket.welcomed()
  const [, leaseId] = (await socket.nextText()).split(' ')

  clock.set(startMs + ACCESS_LEASE_MS - 1)
  const renewal = await fetchEdge(`${path}/lease?lease=${leaseId}`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${await credentialsOf(renewer)}` },
  })
  expect(renewal.status).toBe(204)

  clock.set(startMs + ACCESS_LEASE_MS)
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

async function connect(room: string, join = createJoinFrame(), access = {}): Promise<RoomSocket> {
  const offered = joinSubprotocols(join, await credentialsOf(join.peer, access))
  return RoomSocket.of(await upgrade(`/v1/rooms/${room}`, offered), join)
}

it('a member that is refused while it reconnects is revoked at once', async () => {
  freezeClock()
  await deployedWith(CLOSED, async () => {
    const alice = await connect('refused')
    const join = createJoinFrame()
    const bob = await connect('refused', join)
    const { address } = await bob.welcomed()
    bob.close(null)
    await alice.nextMember('reconnecting')

    const membership = returningFrom(bob.view.positionMs)
    await connect('refused', { ...join, membership }, { rooms: ['another'] })
    expect(await alice.nextMember('revoked')).toMatchObject({ address })
  })
})

it('a stranger without a token wakes no room by claiming to reconnect', async () => {
  const membership = returningFrom(1)
  const join = { ...createJoinFrame(), membership }
  const getByName = vi.fn(() => ({ revoke: async () => {} }))
  const reconnectWith = (credentials: string) => {
    const offered = joinSubprotocols(join, credentials).join(', ')
    const headers = { Upgrade: 'websocket', 'Sec-WebSocket-Protocol': offered }
    const settings = { ...CLOSED, ROOMS: { getByName } }

    return askWith(settings, `${ORIGIN}/v1/rooms/asleep`, { headers })
  }

  freezeClock()
  await reconnectWith(await passFor(join.peer))
  expect(getByName).not.toHaveBeenCalled()

  await reconnectWith(await credentialsOf(join.peer, { userId: 'bob', rooms: [] }))
  expect(getByName).toHaveBeenCalledOnce()
})

it('a read-only member cannot append to the log', async () => {
  freezeClock()
  await deployedWith(CLOSED, async () => {
    const reader = await connect('stage', createJoinFrame(), { readOnly: ['stage'] })
    await reader.welcomed()
    reader.send({ kind: 'append', mark: { number: 1, seenAtMs: 0 }, payload: utf8('hello') })
    await reader.settled()

    expect(reader.frames.at(-1)).toMatchObject({ kind: 'refusal', code: 'not-allowed' })
  })
})
