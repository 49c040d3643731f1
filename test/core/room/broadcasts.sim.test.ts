// Broadcasts that the edge's log has lost or cannot take, with whole clients.

import { beforeEach, describe, expect, it } from 'vitest'
import { APPEND_BYTES_MAX } from '../../../protocol/core/room/server/limits.ts'
import { fillRoom, ROOM_SIZES, watch } from '../../contract/members.ts'
import { MINUTE, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function restartEdge(): Promise<void> {
  team.world.after(0, () => team.edge.restart(SECOND))
  await team.advance(2 * MINUTE)
}

describe.each(ROOM_SIZES)('in a room of %i', (size) => {
  it.each([true, false])('a restart causes no event if all return (relay only: %s)', async (relayOnly) => {
    const { ada, bob, members } = await fillRoom(team, size, { relayOnly })
    await ada.tab.run(() => ada.chat.send('before'))
    await team.advance(SECOND)

    await restartEdge()
    await ada.tab.run(() => ada.chat.send('after'))
    await team.advance(MINUTE)

    expect(bob.received).toEqual(['before', 'after'])
    expect(members.flatMap(({ events }) => events)).toEqual([])
  })

  it('a broadcast that only the lost log held is fetched from its sender', async () => {
    const { ada, bob, members } = await fillRoom(team, size)
    bob.tab.page.downStalledUntilMs = team.world.nowMs + 3 * SECOND
    await ada.tab.run(() => ada.chat.send('in the log'))
    expect(bob.received).toEqual([])

    await restartEdge()

    expect(bob.received).toEqual(['in the log'])
    expect(members.flatMap(({ events }) => events)).toEqual([])
  })

  it('it is reported as missed if its sender does not return', async () => {
    const { ada, bob } = await fillRoom(team, size)
    bob.tab.page.downStalledUntilMs = team.world.nowMs + 3 * SECOND
    await ada.tab.run(() => ada.chat.send('in the log'))

    ada.tab.crash()
    await restartEdge()

    expect([bob.received, bob.events]).toEqual([[], ['missed', 'leave ada']])
  })

  it('a broadcast that is too large for the log reaches everyone in its place', async () => {
    const { ada, members } = await fillRoom(team, size)
    const messages = ['before', new Uint8Array(2 * APPEND_BYTES_MAX).fill(7), 'after']
    const calls = messages.map((message) => watch(ada.tab, () => ada.chat.send(message)))
    await team.advance(MINUTE)

    expect(calls.map(({ code }) => code)).toEqual(['none', 'none', 'none'])
    for (const { received, events } of members.slice(1)) {
      const lengths = received.map((message) => (message as string | Uint8Array).length)
      expect([lengths, events]).toEqual([messages.map(({ length }) => length), []])
    }
  })
})
