// Broadcasts that the edge's log has lost or cannot take, with whole clients.

import { beforeEach, describe, expect, it } from 'vitest'
import { APPEND_BYTES_MAX } from '../../protocol/rooms/server/limits.ts'
import { fillRoom, join, numbers, ROOM_SIZES, watch } from '../contract/members.ts'
import { MINUTE, SECOND, startTeam, type Team } from '../sim/clients/team.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function restartEdge(): Promise<void> {
  team.world.after(0, () => team.edge.restart(SECOND))
  await team.advance(2 * MINUTE)
}

describe.each(ROOM_SIZES)('in a room of %i', (size) => {
  it.each([true, false])(
    'a restart causes no event if all return (relay only: %s)',
    async (relayOnly) => {
      const { ada, bob, members } = await fillRoom(team, size, { relayOnly })
      await ada.tab.run(() => ada.chat.send('before'))
      await team.advance(SECOND)

      await restartEdge()
      await ada.tab.run(() => ada.chat.send('after'))
      await team.advance(MINUTE)

      expect(bob.received).toEqual(['before', 'after'])
      expect(members.flatMap(({ events }) => events)).toEqual([])
    },
  )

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

describe('a broadcast whose call has resolved', () => {
  const DIRECT = { relayOnly: false }

  it('reaches a member whose direct path has just broken, although its sender reloads', async () => {
    const { ada, cy } = await fillRoom(team, 3, DIRECT)
    const untilMs = team.world.nowMs + 5 * SECOND
    ada.tab.page.directCutUntilMs.set(cy.tab.page, untilMs)
    cy.tab.page.directCutUntilMs.set(ada.tab.page, untilMs)

    await ada.tab.run(() => ada.chat.send('last words'))
    await ada.tab.reload()
    await team.advance(MINUTE)

    expect(cy.received).toEqual(['last words'])
  })

  it('reaches a relayed member, although a direct one was faster and the sender closes', async () => {
    const ada = await join(team, 'ada', DIRECT)
    await join(team, 'bob', DIRECT)
    const cy = await join(team, 'cy')
    await team.advance(10 * SECOND)

    await ada.tab.run(async () => {
      await Promise.all(numbers(1_000).map((number) => ada.chat.send(number)))
      await ada.room.close()
    })
    await team.advance(MINUTE)

    expect(cy.received).toEqual(numbers(1_000))
  })
})

it('a direct member that has stopped reading delays one call, and not each', async () => {
  const { ada, cy } = await fillRoom(team, 3, { relayOnly: false })
  await cy.tab.run(() => cy.chat.on('message', () => new Promise(() => {})))
  const startedAtMs = team.world.nowMs

  await ada.tab.run(async () => {
    for (const _ of numbers(100)) {
      await ada.chat.send(new Uint8Array(50_000))
    }
  })

  expect(team.world.nowMs - startedAtMs).toBeLessThan(20 * SECOND)
})

it('a member that has stopped reading does not fill the queue for the others', async () => {
  const { ada, bob, cy } = await fillRoom(team, 3, { relayOnly: false })
  await cy.tab.run(() => cy.chat.on('message', () => new Promise(() => {})))

  const sendAll = (messages: unknown[]) =>
    ada.tab.run(() => Promise.all(messages.map((message) => ada.chat.send(message))))

  await sendAll(numbers(25).map(() => new Uint8Array(100_000)))
  for (const _ of numbers(21)) {
    await sendAll(numbers(500))
  }

  expect(bob.received).toHaveLength(25 + 21 * 500)
})

it('a critical broadcast overtakes those that are waiting for the log', async () => {
  const { ada, bob } = await fillRoom(team)

  for (const _ of numbers(100)) {
    watch(ada.tab, () => ada.chat.send(new Uint8Array(20_000), { priority: 'low' }))
  }
  await team.advance(10)
  watch(ada.tab, () => ada.chat.send('urgent', { priority: 'critical' }))
  await team.advance(MINUTE)

  expect([bob.received.length, bob.events]).toEqual([101, []])
  expect(bob.received.indexOf('urgent')).toBeLessThan(20)
})
