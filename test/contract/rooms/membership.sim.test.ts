// Tests sections 5 and 6 of docs/guarantees.md, with whole clients in virtual time.

import { describe, expect, it } from 'vitest'
import { FakeRequest, FakeResponse } from '../../sim/clients/platform/http.ts'
import { HOUR, MINUTE, SECOND, startTeam } from '../../sim/clients/team.ts'
import { enter, fillRoom, join, ROOM_SIZES } from '../members.ts'

const DIRECT = { relayOnly: false }
const ADMIN_TOKEN = 'an-administrator-of-no-deployment-0123456789'

describe.each(ROOM_SIZES)('among %i members', (size) => {
  it('a peer that loses its connection is `reconnecting` for 30 seconds, and then leaves', async () => {
    const team = await startTeam()
    const { ada, bob } = await fillRoom(team, size)

    bob.device.goOffline()
    await team.advance(29 * SECOND)
    expect([ada.peer('bob')?.state, ada.events]).toEqual(['reconnecting', []])

    await team.advance(3 * SECOND)
    expect([ada.peer('bob'), ada.events]).toEqual([undefined, ['leave bob']])
  })

  it('a client keeps its peers during an outage, and then gets the joins, leaves and presence', async () => {
    const team = await startTeam()
    const { ada, bob, cy } = await fillRoom(team, size)

    ada.device.goOffline()
    await cy.tab.close()
    await join(team, 'di')
    await bob.tab.run(() => bob.room.updatePresence({ mood: 'bored' }))
    await team.advance(5 * MINUTE)
    expect([ada.room.peers.length, ada.events]).toEqual([size - 1, []])

    ada.device.goOnline()
    await team.advance(MINUTE)
    expect(ada.events.filter((event) => event !== 'missed').sort()).toEqual(['join di', 'leave cy'])
    expect(ada.peer('bob')?.presence).toEqual({ mood: 'bored' })
  })

  it('a newcomer that gets a message is listed within ten seconds, even if it freezes', async () => {
    const team = await startTeam()
    const { ada } = await fillRoom(team, size)
    const eve = await join(team, 'eve')

    for (let attempt = 0; attempt < 100; attempt++) {
      ada.tab.start(() => ada.chat.send('secret'), 100 * attempt)
    }

    await team.until(() => eve.received.length > 0)
    eve.tab.page.suspend()

    await team.until(() => ada.events.includes('join eve'), 10 * SECOND)
  })
})

it('shows a peer that goes silent as connected for 20 to 45 seconds', async () => {
  const team = await startTeam()
  const { ada, bob } = await fillRoom(team)

  bob.tab.page.suspend()
  await team.advance(20 * SECOND)
  expect(ada.peer('bob')?.state).toBe('connected')

  await team.until(() => ada.peer('bob')?.state === 'reconnecting', 25 * SECOND)
})

it('keeps a peer `connected` over its direct link while it reconnects to the edge', async () => {
  const team = await startTeam()
  const { ada, bob } = await fillRoom(team, 3, DIRECT)

  bob.device.goOffline()
  await team.advance(20 * SECOND)

  expect(ada.peer('bob')).toMatchObject({ state: 'connected', via: 'direct' })
})

it('keeps direct links for a whole outage of the edge', async () => {
  const team = await startTeam()
  const { ada, bob } = await fillRoom(team, 3, DIRECT)

  team.edge.restart(4 * MINUTE)
  await team.advance(3 * MINUTE)
  await ada.tab.run(() => ada.chat.send('to Bob', { to: bob.id }))
  await ada.tab.run(() => ada.chat.send('to all'))
  await team.until(() => bob.received.length === 2, SECOND)

  await team.advance(2 * MINUTE)
  expect([ada.room.state, bob.received]).toEqual(['online', ['to Bob', 'to all']])
  expect(bob.events.filter((event) => event !== 'missed')).toEqual([])
})

describe('a peer leaves without a grace period', () => {
  it.each(['room', 'tab'])('if it closes its %s', async (what) => {
    const team = await startTeam()
    const { ada, bob } = await fillRoom(team)

    if (what === 'room') {
      bob.tab.start(() => bob.room.close())
    } else {
      await bob.tab.reload()
    }

    await team.until(() => ada.events.includes('leave bob'), 2 * SECOND)
  })

  it('if it is banned', async () => {
    const team = await startTeam({ vars: { ADMIN_TOKEN, REPORT_EVERY_MS: 300_000 } })
    const { ada, bob } = await fillRoom(team)
    const ban = new FakeRequest('https://edge.test/network/blacklist', {
      method: 'POST',
      headers: { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' },
      body: JSON.stringify({
        network: 'default',
        id: bob.id,
        reason: 'admin',
        untilMs: team.world.nowMs + HOUR,
      }),
    })

    team.edge.realm.after(0, () => void team.edge.answer(ban))
    await team.until(() => bob.room.state === 'closed', SECOND)

    await team.until(() => ada.events.includes('leave bob'), 2 * SECOND)
  })

  it('if the edge refuses its access', async () => {
    const team = await startTeam()
    const ada = await join(team, 'ada')
    const phone = await enter(await team.device('bob', 'phone').open())
    const laptop = await team.device('bob').open()

    await laptop.run(async (waypost) => {
      const devices = await team.sdk.listDevices(waypost)
      await team.sdk.removeDevice(waypost, devices.find(({ isCurrent }) => !isCurrent)?.id ?? '')
    })
    await team.until(() => phone.room.state === 'closed')

    await team.until(() => ada.events.includes('leave bob'), 2 * SECOND)
  })
})

it('treats the same name with another password as another room, whoever comes first', async () => {
  const team = await startTeam()
  const open = (userId: string) => team.device(userId).open({ identity: undefined })
  const eve = await enter(await open('eve'), { password: 'a guess' })
  const ada = await enter(await open('ada'), { password: 'correct horse' })
  const bob = await enter(await open('bob'), { password: 'correct horse' })
  const cy = await enter(await open('cy'))

  await team.until(() => ada.peer('bob'))
  await ada.tab.run(() => ada.chat.send('secret'))
  await team.advance(MINUTE)

  expect([bob.received, eve.received, cy.received]).toEqual([['secret'], [], []])
  expect([ada.room.peers.length, eve.room.peers, cy.room.peers]).toEqual([1, [], []])
})

describe('a room, a topic and a document', () => {
  /** Opens all three. The test controls the status with which the token endpoint answers. */
  async function openAll() {
    const team = await startTeam()
    const endpoint = { status: 200, calls: 0 }
    const token = () => {
      endpoint.calls++
      return endpoint.status === 200
        ? team.token({ userId: 'ada', expiresAt: new Date(team.world.nowMs + 5 * MINUTE) })
        : (new FakeResponse('', { status: endpoint.status }) as unknown as Response)
    }

    const { tab, room } = await join(team, 'ada', { token })
    const topic = await tab.run((waypost) => team.sdk.openTopic(waypost, 'news').ready)
    const notes = await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
    const states = () => [room.state, topic.state, notes.state]
    const areConnected = () => states().every((state) => state === 'online')
    await team.until(areConnected)

    return { team, room, endpoint, states, areConnected }
  }

  it.each(['edge', 'token endpoint'])(
    'reconnect after the %s was down for 20 minutes',
    async (what) => {
      const { team, endpoint, states, areConnected } = await openAll()

      if (what === 'edge') {
        team.edge.restart(20 * MINUTE)
      } else {
        // An idle socket can outlast its token, so the edge restarts once that has expired.
        endpoint.status = 503
        team.world.after(10 * MINUTE, () => team.edge.restart(SECOND))
      }

      await team.advance(20 * MINUTE - SECOND)
      expect(states()).toEqual(['offline', 'offline', 'offline'])

      endpoint.status = 200
      await team.until(areConnected)
    },
  )

  it('report a permanent refusal once, with its cause, and do not retry it in a loop', async () => {
    const { team, room, endpoint, states } = await openAll()
    const errors: unknown[] = []
    room.on('state', (_, error) => error && errors.push(error))

    endpoint.status = 403
    await team.advance(20 * MINUTE)
    expect(states()).not.toContain('online')
    expect(errors).toMatchObject([{ code: 'not-allowed', message: expect.stringContaining('403') }])

    endpoint.calls = 0
    await team.advance(HOUR)
    expect(endpoint.calls).toBeLessThanOrEqual(10)
  })
})

it('returns to a room that has filled up during its outage, once there is space', async () => {
  const team = await startTeam({ vars: { ROOM_PEERS_MAX: 3 } })
  const { ada, bob } = await fillRoom(team)
  bob.device.goOffline()
  await team.until(() => ada.events.includes('leave bob'))
  const di = await join(team, 'di')

  bob.device.goOnline()
  await team.advance(5 * MINUTE)
  expect(bob.room.state).toBe('offline')

  await di.tab.close()
  await team.until(() => bob.room.state === 'online' && ada.peer('bob'))
})
