// Tests that handles can be used at once, and keep trying until they are closed or refused.

import { expect, it } from 'vitest'
import type { Access } from '../../../client/features/server/index.ts'
import { MINUTE, SECOND, startTeam, type Tab } from '../../sim/clients/team.ts'
import { join, numbers, watch } from '../members.ts'

/** Ada is in the lobby. `start` runs code right after Bob's page has created a client. */
async function startWithAda() {
  const team = await startTeam()
  const ada = await join(team, 'ada')
  const page: Tab = await team.device('bob').open({ features: [], identity: undefined })

  const createClient = (access: Access = {}) => {
    const token = async () => team.token({ userId: 'bob', ...access })
    return team.sdk.createClient({ edge: 'https://edge.test', token, relayOnly: true })
  }

  return { team, ada, page, createClient }
}

it('sends what was sent before the room was ready, in order and as it was then', async () => {
  const { team, ada, page, createClient } = await startWithAda()

  const { room, stateAtFirst, joins } = await page.run(() => {
    const room = createClient().room('lobby', { presence: { mood: 'early' } })
    const chat = room.channel('chat')
    const joins: unknown[] = []

    room.on('join', ({ userId }) => joins.push(userId))
    room.on('state', (state) => void (state === 'online' && chat.send({ count: 3 })))
    room.updatePresence({ mood: 'eager' })

    const message = { count: 0 }
    for (const count of numbers(3)) {
      message.count = count
      void chat.send(message, count === 1 ? { to: { userId: 'ada' } } : undefined)
    }

    return { room, stateAtFirst: room.state, joins }
  })
  await team.advance(5 * SECOND)

  expect([stateAtFirst, room.state, joins]).toEqual(['loading', 'online', ['ada']])
  expect(ada.received).toEqual(numbers(4).map((count) => ({ count })))
  expect(ada.peer('bob')?.presence).toEqual({ mood: 'eager' })
})

it('joins a room and a topic that were opened during an outage, once that is over', async () => {
  const { team, ada, page, createClient } = await startWithAda()
  page.device.goOffline()

  const { room, topic } = await page.run(() => {
    const waypost = createClient()
    return { room: waypost.room('lobby'), topic: team.sdk.openTopic(waypost, 'news') }
  })
  const ready = watch(page, () => Promise.all([room.ready, topic.ready]))
  const early = watch(page, () => room.channel('chat').send('too early'))
  await team.advance(20 * MINUTE)

  const outage = { state: 'offline', error: expect.objectContaining({ code: 'edge-unreachable' }) }
  expect([room, topic]).toMatchObject([outage, outage])
  expect([ready.code, early.code, room.self, room.host]).toEqual([
    'pending',
    'timeout',
    undefined,
    undefined,
  ])

  page.device.goOnline()
  await team.advance(30 * SECOND)

  const working = { state: 'online', error: undefined }
  expect([room, topic]).toMatchObject([working, working])
  expect([ready.code, room.peers.length, ada.received]).toEqual(['none', 1, []])
})

it('closes with the cause at `timeoutMs`, and only if it is not ready by then', async () => {
  const { team, page, createClient } = await startWithAda()
  const inTime = await page.run(() => createClient().room('lobby', { timeoutMs: 5 * SECOND }).ready)

  page.device.goOffline()
  const late = await page.run(() => createClient().room('lobby', { timeoutMs: 5 * SECOND }))
  const ready = watch(page, () => late.ready)
  await team.advance(MINUTE)

  expect([inTime.state, late.state, ready.code]).toEqual(['offline', 'closed', 'edge-unreachable'])
})

it('closes a room that is refused for good, and fails its waiting calls with the cause', async () => {
  const { team, page, createClient } = await startWithAda()

  const room = await page.run(() => createClient({ rooms: ['kitchen'] }).room('lobby'))
  const sending = watch(page, () => room.channel('chat').send('Hello'))
  const ready = watch(page, () => room.ready)
  await team.advance(5 * SECOND)

  expect(room).toMatchObject({ state: 'closed', error: { code: 'not-allowed' } })
  expect([sending.code, ready.code]).toEqual(['not-allowed', 'not-allowed'])
})

it.each(['room', 'client'])('never joins if the %s is closed at once', async (closed) => {
  const { team, ada, page, createClient } = await startWithAda()

  const room = await page.run(async () => {
    const waypost = createClient()
    const room = waypost.room('lobby')
    await (closed === 'room' ? room : waypost).close()

    return room
  })
  const ready = watch(page, () => room.ready)
  await team.advance(MINUTE)

  expect([room.state, room.error, ready.code, ada.events]).toEqual([
    'closed',
    undefined,
    'closed',
    [],
  ])
})
