// Tests which messages count as a chat, to which the bulk streams of features give way.

import { expect, it } from 'vitest'
import { SECOND, startTeam, type Tab } from '../../../sim/clients/team.ts'

it("counts the messages and replies of a room's channels and of the client's own", async () => {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open()

  const room = await ada.run((waypost) => waypost.room('lobby').ready)
  await bob.run((waypost) => waypost.room('lobby').ready)
  await bob.run((waypost) => waypost.channel('dm').on('message', () => 'an answer'))
  await team.until(() => room.peers.length === 1)

  const readMessageAtMs = ({ waypost }: Tab) =>
    team.sdk.getLinkTuning(team.sdk.getFeatureHost(waypost, 'test')).activity.messageAtMs

  async function countsAsActivity(tab: Tab, callOfAda: () => Promise<unknown>) {
    await team.advance(SECOND)
    const beforeMs = readMessageAtMs(tab)
    await ada.run(callOfAda)

    return readMessageAtMs(tab) > beforeMs
  }

  const to = { userId: 'bob' }
  const channel = await ada.run((waypost) => waypost.channel('dm'))

  expect(await countsAsActivity(ada, () => room.channel('chat').send('hello'))).toBe(true)
  expect(await countsAsActivity(ada, () => channel.send('hello', { to }))).toBe(true)
  expect(await countsAsActivity(bob, () => channel.send('hello', { to }))).toBe(false)
  expect(await countsAsActivity(bob, () => channel.request('hello?', { to }))).toBe(true)
})
