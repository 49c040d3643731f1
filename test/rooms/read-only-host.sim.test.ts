// Tests that a read-only peer is the host only while nobody in the room may send.

import { expect, it } from 'vitest'
import type { Access } from '../../protocol/core/access/access.ts'
import { SECOND, startTeam } from '../sim/clients/team.ts'

/** Eve arrives first and is read-only. Ada follows, and may send. */
async function startGame() {
  const team = await startTeam()
  const readOnlyUsers = new Set(['eve', 'fay'])

  async function enter(userId: string) {
    const getAccess = (): Access => ({
      userId,
      readOnly: readOnlyUsers.has(userId) ? ['game'] : [],
      expiresAt: new Date(team.world.nowMs + 60 * SECOND),
    })
    const tab = await team.device(userId).open({ token: () => team.token(getAccess()) })
    const room = await tab.run((waypost) => waypost.room('game').ready)

    const hosts = [room.host]
    room.on('host', (host) => hosts.push(host))
    await team.advance(SECOND)

    return { tab, room, hosts }
  }

  return { team, readOnlyUsers, enter, eve: await enter('eve'), ada: await enter('ada') }
}

it('lets a read-only peer stand in while no sender is present, without lowering the term', async () => {
  const { team, enter, eve, ada } = await startGame()
  expect([eve.room.host.userId, ada.room.host.userId]).toEqual(['ada', 'ada'])

  await ada.tab.close()
  const fay = await enter('fay')
  expect([eve.room.host.userId, fay.room.host.userId]).toEqual(['eve', 'eve'])

  const bob = await enter('bob')
  await team.advance(SECOND)
  expect(eve.hosts.map(({ userId }) => userId)).toEqual(['eve', 'ada', 'eve', 'bob'])
  expect([eve.room.host.term, fay.room.host.term]).toEqual([bob.room.host.term, bob.room.host.term])

  const terms = eve.hosts.map(({ term }) => term)
  expect(terms).toEqual(terms.toSorted((one, other) => one - other))
})

it('ranks a peer as the newest when it gains or loses the right to send', async () => {
  const { team, readOnlyUsers, enter, eve, ada } = await startGame()
  const adasTerm = ada.room.host.term

  // The new rights take effect when the tokens are renewed.
  readOnlyUsers.delete('eve')
  await team.advance(120 * SECOND)
  const bob = await enter('bob')
  const rooms = [eve.room, ada.room, bob.room]
  expect(rooms.map(({ host }) => host.term)).toEqual([adasTerm, adasTerm, adasTerm])

  readOnlyUsers.add('ada')
  await team.advance(120 * SECOND)
  expect(rooms.map(({ host }) => host.userId)).toEqual(['eve', 'eve', 'eve'])
  expect(rooms.map(({ state }) => state)).toEqual(['online', 'online', 'online'])
  expect(eve.room.host.term).toBeGreaterThan(adasTerm)
})
