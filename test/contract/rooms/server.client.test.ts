// Tests the calls of `waypost/server` that name a room, and how a room's members see the server.

import { afterAll, beforeAll, expect, it } from 'vitest'
import {
  type Backend,
  createBackend,
  SERVER_USER_ID,
} from '../../../client/features/server/index.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { CLOSED, TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { IDENTITY_SECRET } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let backend: Backend

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { ...CLOSED, IDENTITY_SECRET } })
  backend = createBackend({ TOKEN_SECRET, IDENTITY_SECRET }, { edge: edge.url })
})
afterAll(() => edge.stop())

it('online() lists each user once, and nobody notices it', async () => {
  const name = newRoom()
  expect(await backend.online(name)).toEqual([])

  const ada = withAccess({ userId: 'ada', claims: { role: 'lead' } })
  const room = await (await openClient(edge.url, ada)).room(name).ready
  await (await openClient(edge.url, ada)).room(name).ready
  await (await openClient(edge.url, withAccess({ userId: 'bob' }))).room(name).ready
  await expect.poll(() => room.peers.length).toBe(2)

  const events: unknown[] = []
  room.on('join', (peer) => events.push(peer))

  expect(await backend.online(name)).toMatchObject([
    { userId: 'ada', claims: { role: 'lead' } },
    { userId: 'bob' },
  ])
  expect(events).toEqual([])
})

it('the server sends as a peer with a mark, and then leaves', async () => {
  const name = newRoom()
  await backend.send('toasts', 'to nobody', { to: { room: name } })
  const room = await (await openClient(edge.url, withAccess({ userId: 'ada' }))).room(name).ready
  expect(room.host.isSelf).toBe(true)
  await expect.poll(() => room.peers).toEqual([]) // The server lingers after its first message.

  const seen: unknown[] = []
  room.on('join', ({ userId }) => seen.push(`join ${userId}`))
  room.on('leave', ({ userId }) => seen.push(`leave ${userId}`))
  room.channel('toasts').on('message', (message, { from }) => {
    const marks = room.everyone.map(({ isServer }) => isServer)
    seen.push({ message, from: from.userId, marks })
  })
  await backend.send('toasts', 'deployed', { to: { room: name } })

  await expect
    .poll(() => seen)
    .toEqual([
      `join ${SERVER_USER_ID}`,
      { message: 'deployed', from: SERVER_USER_ID, marks: [false, true] },
      `leave ${SERVER_USER_ID}`,
    ])
  expect(room.peers).toEqual([])
})

it('the server reaches only the room without a password', async () => {
  const name = newRoom()
  const ada = await openClient(edge.url, withAccess({ userId: 'ada' }))
  const bob = await openClient(edge.url, withAccess({ userId: 'bob' }))
  const rooms = [
    await ada.room(name, { password: 'of this test' }).ready,
    await bob.room(name).ready,
  ]
  const receivers: unknown[] = []
  for (const room of rooms) {
    room.channel('toasts').on('message', () => void receivers.push(room.self.userId))
  }

  await backend.send('toasts', 'deployed', { to: { room: name } })
  await expect.poll(() => receivers).toEqual(['bob'])
  expect(await backend.online(name)).toMatchObject([{ userId: 'bob' }])
})
