// Tests what a room's host needs: sending to itself, and stepping down while it is disconnected.

import { expect, it, vi } from 'vitest'
import { errorCode, SECOND, startTeam, type Tab } from '../sim/clients/team.ts'

/** Ada joins first, so she is the host. */
async function startGame() {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open()
  const adas = await ada.run((waypost) => waypost.room('game', { presence: { name: 'Ada' } }).ready)
  const bobs = await bob.run((waypost) => waypost.room('game').ready)

  return { team, ada, bob, adas, bobs }
}

it('delivers copies to our own tab, later and in order, but no broadcasts', async () => {
  const { ada, adas } = await startGame()
  const received: unknown[] = []

  const reply = await ada.run(async () => {
    const moves = adas.channel('moves')
    moves.on('message', (move, { from }) => {
      received.push(move)
      return from
    })
    await moves.send('to the others')

    const move = { step: 1 }
    const sending = moves.send(move, { to: [adas.self] })
    move.step = 2
    expect(received).toEqual([])

    const [from] = await Promise.all([moves.request(move, { to: adas.host }), sending])
    return from
  })

  expect(received).toEqual([{ step: 1 }, { step: 2 }])
  expect(reply).toEqual({ ...adas.self, state: 'connected', via: 'direct' })
})

it('describes the host like any other peer, and marks only our own tab with isSelf', async () => {
  const { adas, bobs } = await startGame()
  const { state, via, ...ada } = bobs.peers[0] ?? {}

  expect(bobs.host).toStrictEqual({ ...ada, term: adas.host.term })
  expect(bobs.everyone.map(({ isSelf }) => isSelf)).toEqual([true, false])
})

it('removes a listener when its signal is aborted, but not another use of the function', async () => {
  const { team, ada, bob, adas, bobs } = await startGame()
  const [stopped, shared, leaving] = [vi.fn(), vi.fn(), new AbortController()]
  const { signal } = leaving

  await ada.run((waypost) => {
    waypost.on('close', stopped, { signal })
    waypost.channel('invites').on('message', stopped, { signal })
    adas.on('change', stopped, { signal })
    adas.channel('moves').on('message', shared, { signal })
    adas.channel('moves').on('message', shared)
    waypost.channel('invites').on('message', shared)
    leaving.abort()
  })
  await bob.run(async (waypost) => {
    bobs.updatePresence({ name: 'Bob' })
    await bobs.channel('moves').send('move')
    await waypost.channel('invites').send('invite', { to: adas.self.id })
  })
  await team.advance(SECOND)
  await ada.run((waypost) => waypost.close())

  expect(stopped).not.toHaveBeenCalled()
  expect(shared.mock.calls.map(([message]) => message)).toEqual(['move', 'invite'])
  expect(() => adas.on('change', stopped, { once: true } as object)).toThrow("option 'once'")
})

it('fails a call to our own tab as it would fail at a peer', async () => {
  const { ada, adas } = await startGame()
  const schema = { '~standard': { validate: () => ({ issues: ['never valid'] }) } }
  const options = { to: adas.host, timeoutMs: SECOND }

  const codes = await ada.run(() => {
    const strict = adas.channel('strict', { schema })
    const unheard = adas.channel('unheard')
    const calls = [strict.send(1, options), strict.request(1, options), unheard.request(1, options)]
    return Promise.all(calls.map(errorCode))
  })

  expect(codes).toEqual(['declined', 'declined', 'timeout'])
})

it('says so if a stream or a user id would reach only our own tab', async () => {
  const { ada, adas } = await startGame()

  const opening = ada.run(() => adas.channel('moves').open({ to: adas.self }))
  await expect(opening).rejects.toThrow('but this tab')

  const sending = ada.run(() => adas.channel('moves').send(1, { to: { userId: 'ada' } }))
  await expect(sending).rejects.toThrow('but this tab')
})

it('reaches our own tab once if a list names it beside our user or our id', async () => {
  const { ada, adas } = await startGame()
  const received: unknown[] = []

  await ada.run(async () => {
    const moves = adas.channel('moves')
    moves.on('message', (move) => {
      received.push(move)
    })

    await moves.send('with our user', { to: [adas.self, { userId: 'ada' }, { userId: 'bob' }] })
    await moves.send('with our id', { to: [adas.self.id, adas.self] })
  })

  expect(received).toEqual(['with our user', 'with our id'])
})

it('takes a request that has only options, in a room and outside', async () => {
  const { ada, bob, adas, bobs } = await startGame()
  const answer = (message: unknown) => `round 1, asked with ${message}`
  await ada.run(async (waypost) => {
    adas.channel('round').on('message', answer)
    waypost.channel('round').on('message', answer)
  })

  const replies = await bob.run((waypost) =>
    Promise.all([
      bobs.channel('round').request({ to: bobs.host }),
      waypost.channel('round').request({ to: bobs.host }),
    ]),
  )

  expect(replies).toEqual([answer(undefined), answer(undefined)])
})

it('steps down while it is disconnected, and returns if nobody else is left', async () => {
  const { team, ada, bob, adas, bobs } = await startGame()
  expect([adas.host.userId, bobs.host.userId]).toEqual(['ada', 'ada'])

  const events: boolean[] = []
  adas.on('host', ({ isSelf }) => events.push(isSelf))

  ada.device.goOffline()
  await team.until(() => adas.state === 'offline' && bobs.host.isSelf)
  expect(adas.host.isSelf).toBe(false)

  await bob.run(() => bobs.close())
  expect(bobs.host.isSelf).toBe(false)

  ada.device.goOnline()
  await team.until(() => adas.host.isSelf)
  expect(events).toEqual([false, true])
})

it('emits `change` for peers, presence, the host and the state', async () => {
  const { team, ada, bob, adas, bobs } = await startGame()
  let shown = {}
  bobs.on('change', () => {
    const names = [bobs.self, ...bobs.peers].map(({ presence }) => presence.name).join()
    shown = { names, isHost: bobs.host.isSelf, state: bobs.state }
  })
  const shows = (names: string, isHost: boolean, state = 'online') =>
    team.until(() => JSON.stringify(shown) === JSON.stringify({ names, isHost, state }))

  await bob.run(async () => bobs.updatePresence({ name: 'Bob' }))
  await shows('Bob,Ada', false)

  await ada.run(async () => adas.updatePresence({ name: 'Countess' }))
  await shows('Bob,Countess', false)

  await ada.run(() => adas.close())
  await shows('Bob', true)

  await bob.run(() => bobs.close())
  await shows('Bob', false, 'closed')
})

/** Four players with direct links, in the order in which they would become the host. */
async function startDirectGame() {
  const team = await startTeam()
  const seat = async (userId: string) => {
    const tab = await team.device(userId).open({ relayOnly: false })
    return { tab, room: await tab.run((waypost) => waypost.room('game').ready) }
  }

  const players = [
    await seat('ada'),
    await seat('bob'),
    await seat('cy'),
    await seat('di'),
  ] as const
  const rooms = players.map(({ room }) => room)
  await team.until(() => rooms.every(({ peers }) => peers.every(({ via }) => via === 'direct')))

  /** Waits for the condition, and checks at each step that there are never two hosts. */
  const until = (condition: () => boolean, withinMs?: number) =>
    team.until(() => {
      expect(rooms.filter(({ host }) => host.isSelf).length).toBeLessThanOrEqual(1)
      return condition()
    }, withinMs)

  return { team, players, rooms, until }
}

/** Neither the tab nor the edge is told that their connections no longer work. */
function stall({ page }: Tab): void {
  page.refusedUntilMs = Number.POSITIVE_INFINITY
  page.breakConnections({ page: false, edge: false })
}

it('replaces a host within a second of its noticing a stall, and for good', async () => {
  const { players, rooms, until } = await startDirectGame()
  const [ada, bob, cy] = players

  stall(ada.tab)
  await until(() => !ada.room.host.isSelf)
  await until(() => bob.room.host.isSelf && cy.room.host.userId === 'bob', SECOND)

  // Ada is back before the edge has missed her.
  ada.tab.device.goOnline()
  await until(() => ada.room.state === 'online')
  expect(rooms.map(({ host }) => host.userId)).toEqual(['bob', 'bob', 'bob', 'bob'])
})

it('counts the resignations that it cannot deliver', async () => {
  const { team, players } = await startDirectGame()
  const [ada, bob] = players

  // Ada's direct link to Bob still looks alive when she loses her socket.
  bob.tab.crash()
  ada.tab.device.goOffline()
  await team.until(() => ada.room.state === 'offline')

  const report = await ada.tab.run(async (waypost) => {
    await waypost.close()
    return waypost.status().report
  })
  expect(report).toMatchObject({ drops: { 'resignation-unsent': 1 } })
})

it('lets a host that has resigned play on with its successor, over their direct link', async () => {
  const { players, until } = await startDirectGame()
  const [ada, bob] = players
  await bob.tab.run(async () => bob.room.channel('grab').on('message', () => 'won'))

  stall(ada.tab)
  await until(() => bob.room.host.isSelf)
  expect(ada.room.host).toMatchObject({ userId: 'bob', term: bob.room.host.term, isSelf: false })

  const reply = await ada.tab.run(() => ada.room.channel('grab').request({ to: ada.room.host }))
  expect([reply, ada.room.state]).toEqual(['won', 'offline'])
})

it('skips a successor whose connection has stalled too', async () => {
  const { players, until } = await startDirectGame()
  const [ada, bob, cy, di] = players

  stall(bob.tab)
  await until(() => bob.room.state === 'offline')
  stall(ada.tab)
  await until(() => !ada.room.host.isSelf)

  await until(() => cy.room.host.isSelf && di.room.host.userId === 'cy', SECOND)
})

it('shows the current presence of the host, and lists everyone', async () => {
  const { team, ada, adas, bobs } = await startGame()
  const { host } = bobs

  await ada.run(() => adas.updatePresence({ name: 'Countess' }))
  await team.until(() => bobs.peers[0]?.presence.name === 'Countess')

  expect(bobs.host).toBe(host)
  expect([host.presence, adas.host.presence]).toEqual([adas.presence, adas.presence])
  expect(bobs.everyone.map(({ userId }) => userId)).toEqual(['bob', 'ada'])
})

it('gives our own entry the state of the room', async () => {
  const { team, ada, adas } = await startGame()
  await team.until(() => adas.peers.length > 0)
  expect(adas.everyone.map(({ state }) => state)).toEqual(['connected', 'connected'])

  ada.device.goOffline()
  await team.until(() => adas.state === 'offline')

  expect(adas.self.state).toBe('reconnecting')
  expect(adas.everyone[0]).toBe(adas.self)
})

it.each([0, 5 * SECOND])('leaves if the signal of `room()` aborts after %i ms', async (delayMs) => {
  const { team, adas } = await startGame()
  const cy = await team.device('cy').open()

  const code = await cy.run((waypost) => {
    const leaving = new AbortController()
    cy.start(() => leaving.abort(), delayMs)
    return errorCode(waypost.room('game', { signal: leaving.signal }).ready)
  })
  await team.advance(10 * SECOND)

  expect(code === 'aborted').toBe(delayMs === 0)
  expect(adas.peers.map(({ userId }) => userId)).toEqual(['bob'])
})

it('says what to do about a room that is not allowed, and about a failed schema', async () => {
  const { team, ada, adas } = await startGame()
  const cy = await team.device('cy').open({ access: { rooms: ['lobby'] } })
  const schema = { '~standard': { validate: () => ({ issues: ['never valid'] }) } }

  await expect(cy.run((waypost) => waypost.room('table/'.repeat(10)).ready)).rejects.toMatchObject({
    message: expect.stringContaining("may not join 'table/table/"),
    hint: 'Add it to `rooms` in your login handler or token',
  })

  const sending = ada.run(() => adas.channel('strict', { schema }).send(1, { to: adas.self }))
  await expect(sending).rejects.toMatchObject({ hint: expect.stringContaining('version') })
})
