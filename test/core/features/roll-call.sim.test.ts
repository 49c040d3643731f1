// Tests the example feature of client/host/README.md with whole clients.

import { expect, it } from 'vitest'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { SECOND, startTeam, type Tab, type TabOptions, type Team } from '../../sim/clients/team.ts'
import { reportOf } from '../../support/clients/report.ts'
import { encodeFrame } from './roll-call/frames.ts'

it('names the member who does not answer, until the room closes', async () => {
  const team = await startTeam()
  const { openRollCall } = team.sdk // An imported copy would not accept the simulator's rooms.
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open()

  const room = await ada.run((waypost) => waypost.room('lobby'))
  const rollCall = await ada.run(() => openRollCall(room).ready)
  const findAbsent = () => rollCall.findAbsent()
  expect(rollCall.state).toBe('online')

  const bobsRoom = await bob.run((waypost) => waypost.room('lobby').ready)
  await team.until(() => room.peers.length === 1)
  expect(await ada.run(findAbsent)).toMatchObject([{ id: bobsRoom.self.id }])

  await bob.run(() => openRollCall(bobsRoom).ready)
  expect(await ada.run(findAbsent)).toEqual([])

  await ada.run(() => room.close())
  await expect(ada.run(findAbsent)).rejects.toMatchObject({ code: 'closed' })
})

it('gives up on a member after three rounds of one second', async () => {
  const team = await startTeam()
  const ada = await joinLobby(team, 'ada')
  const bob = await joinLobby(team, 'bob')
  await bob.tab.run(() => bob.rollCall.close())

  let absent: unknown
  ada.tab.start(async () => {
    absent = await ada.rollCall.findAbsent()
  })

  await team.advance(2.9 * SECOND) // Virtual time passes only while the test awaits the team.
  expect(absent).toBeUndefined()

  await team.advance(0.2 * SECOND)
  expect(absent).toMatchObject([{ id: bob.id }])
})

it('shares one instance between two handles, and keeps it until the last one closes', async () => {
  const team = await startTeam()
  const ada = await joinLobby(team, 'ada')
  const bob = await joinLobby(team, 'bob')

  const secondAskedBy: string[] = []
  await bob.tab.run(async (waypost) => {
    const second = await team.sdk.openRollCall(waypost.room('lobby')).ready
    second.on('asked', (by) => secondAskedBy.push(by))
  })

  expect(await ada.tab.run(() => ada.rollCall.findAbsent())).toEqual([])
  await bob.tab.run(() => bob.room.close())
  expect(await ada.tab.run(() => ada.rollCall.findAbsent())).toEqual([])

  expect(bob.askedBy).toEqual([ada.id])
  expect(secondAskedBy).toEqual([ada.id, ada.id])
})

it('refuses a peer that shares another room with us, until it joins this one', async () => {
  const team = await startTeam()
  const ada = await joinLobby(team, 'ada')
  const eve = await team.device('eve').open()
  const hall = await ada.tab.run((waypost) => waypost.room('hall').ready)
  await eve.run((waypost) => waypost.room('hall').ready)
  await team.until(() => hall.peers.length === 1)

  await forgeAsk(team, eve, ada.id)
  expect(ada.askedBy).toEqual([])
  expect(await dropsOf(ada.tab)).toMatchObject({ 'not-a-member': 1 })

  await eve.run((waypost) => waypost.room('lobby').ready)
  await team.until(() => ada.room.peers.length === 1)
  await forgeAsk(team, eve, ada.id)
  expect(ada.askedBy).toEqual([eve.waypost.id])
})

it('refuses a member who may not send in this room', async () => {
  const team = await startTeam()
  const ada = await joinLobby(team, 'ada')
  const eve = await joinLobby(team, 'eve', { access: { readOnly: ['lobby'] } })

  const honestCall = eve.tab.run(() => eve.rollCall.findAbsent())
  await expect(honestCall).rejects.toMatchObject({ code: 'not-allowed' })

  await forgeAsk(team, eve.tab, ada.id)
  expect(ada.askedBy).toEqual([])
  expect(await dropsOf(ada.tab)).toMatchObject({ 'not-a-member': 1 })
})

/** Opens the roll call in a new tab, and gives the other members time to see it join. */
async function joinLobby(team: Team, user: string, options?: TabOptions) {
  const tab = await team.device(user).open(options)
  const room = await tab.run((waypost) => waypost.room('lobby').ready)
  const rollCall = await tab.run(() => team.sdk.openRollCall(room).ready)

  const askedBy: string[] = []
  await tab.run(() => rollCall.on('asked', (by) => askedBy.push(by)))
  await team.advance(SECOND)

  return { tab, id: room.self.id, room, rollCall, askedBy }
}

/** Sends a question for the lobby straight over the link, as a modified client could. */
async function forgeAsk(team: Team, from: Tab, to: string): Promise<void> {
  const message = encodeFrame({ kind: 'ask', room: 'lobby' })

  await from.run((waypost) => {
    const { peers } = team.sdk.getFeatureHost(waypost, 'roll-call')
    return peers.send(to as PeerId, message, { waitsForKeys: true })
  })
}

function dropsOf(tab: Tab) {
  return tab.run((waypost) => reportOf(waypost).drops)
}
