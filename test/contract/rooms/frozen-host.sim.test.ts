// Tests that players get a new host when theirs freezes, and keep one that is merely slow.

import { describe, expect, it } from 'vitest'
import { errorCode, SECOND, startTeam } from '../../sim/clients/team.ts'

/** Ada joins first, so she is the host, and Bob is next in line. */
async function startGame(via: 'relay' | 'direct') {
  const team = await startTeam()

  const seat = async (userId: string) => {
    const tab = await team.device(userId).open({ relayOnly: via === 'relay' })
    const room = await tab.run((waypost) => waypost.room('game').ready)
    await tab.run(() => room.channel('grab').on('message', () => 'won'))

    const grab = () => errorCode(room.channel('grab').request({ to: room.host, timeoutMs: 3_000 }))
    return { tab, room, grab }
  }

  const ada = await seat('ada')
  const bob = await seat('bob')
  await team.advance(20 * SECOND)
  expect(bob.room.peers.map((peer) => peer.via)).toEqual([via])

  return { team, seat, ada, bob }
}

describe.each(['relay', 'direct'] as const)('over a %s link', (via) => {
  it('replaces a frozen host after one move, and lets it return as a player', async () => {
    const { team, ada, bob } = await startGame(via)
    const leaves: unknown[] = []
    bob.room.on('leave', (peer) => leaves.push(peer))

    ada.tab.page.suspend()
    bob.tab.start(bob.grab)
    await team.until(() => bob.room.host.isSelf, 8 * SECOND)
    expect(bob.room.peers[0]?.state).toBe('reconnecting')

    await team.advance(20 * SECOND)
    ada.tab.page.resume()
    await team.until(() => ada.room.state === 'online' && ada.room.host.userId === 'bob')

    expect(await ada.tab.run(ada.grab)).toBe('none')
    expect(leaves).toEqual([])
  })

  it('keeps a host that is busy for three seconds at a time', async () => {
    const { team, ada, bob } = await startGame(via)
    const { host } = bob.room

    for (let round = 0; round < 10; round++) {
      ada.tab.page.sleep(3 * SECOND, false)
      bob.tab.start(bob.grab)
      await team.advance(3.3 * SECOND)
    }

    await team.advance(10 * SECOND)
    expect(bob.room.host).toBe(host)
  })
})

it('replaces a host whose network has died, although the room hibernates meanwhile', async () => {
  const { team, ada, bob } = await startGame('relay')

  ada.tab.page.refusedUntilMs = Number.POSITIVE_INFINITY
  ada.tab.page.breakConnections({ page: false, edge: false })
  bob.tab.start(bob.grab)

  for (let second = 0; second < 8; second++) {
    await team.advance(SECOND)
    team.edge.hibernate()
  }

  expect(bob.room.host.isSelf).toBe(true)
})

it('replaces a frozen host for a newcomer that has no link to it yet', async () => {
  const { team, seat, ada, bob } = await startGame('relay')

  ada.tab.page.suspend()
  const frozenAtMs = team.world.nowMs
  const cy = await seat('cy')
  cy.tab.start(cy.grab)

  await team.until(() => bob.room.host.isSelf && cy.room.host.userId === 'bob')
  expect(team.world.nowMs - frozenAtMs).toBeLessThan(10 * SECOND)
})

it('replaces a frozen host for a player who sends it only unreliable messages', async () => {
  const { team, ada, bob } = await startGame('direct')

  ada.tab.page.suspend()
  for (let tick = 0; tick < 50; tick++) {
    bob.tab.start(() => bob.room.channel('input').send(tick, { reliable: false }), 100 * tick)
  }

  await team.until(() => bob.room.host.isSelf, 10 * SECOND)
})

it('keeps a host that is three seconds of round trip away', async () => {
  const { team, ada, bob } = await startGame('relay')
  const { host } = bob.room

  ada.tab.page.extraLatencyMs = 1_500
  for (let move = 0; move < 10; move++) {
    await bob.tab.run(bob.grab)
  }

  await team.advance(10 * SECOND)
  expect(bob.room.host).toBe(host)
})

it('leaves a frozen player that is not the host its socket', async () => {
  const { team, ada, bob } = await startGame('relay')

  bob.tab.page.suspend()
  ada.tab.start(() => errorCode(ada.room.channel('grab').send(1, { to: bob.room.self })))
  await team.advance(15 * SECOND)

  expect(ada.room.peers[0]?.state).toBe('connected')
})
