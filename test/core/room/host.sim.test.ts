// Tests what a room's host needs: sending to itself, and stepping down while it is disconnected.

import { expect, it } from 'vitest'
import { errorCode, SECOND, startTeam } from '../../sim/clients/team.ts'

/** Ada joins first, so she is the host. */
async function startGame() {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open()
  const adas = await ada.run((waypost) => waypost.join('game', { presence: { name: 'Ada' } }))
  const bobs = await bob.run((waypost) => waypost.join('game'))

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
  await team.until(() => adas.state === 'reconnecting' && bobs.host.isSelf)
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
  const shows = (names: string, isHost: boolean, state = 'connected') =>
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
