// Tests who gets a room-wide message (section 2 of docs/guarantees.md) if its sender is
// reconnecting, or has blocked a member.

import { beforeEach, describe, expect, it } from 'vitest'
import { MINUTE, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'
import { enter, fillRoom, join, type Member, ROOM_SIZES, watch } from '../members.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function loseEdge({ device, room }: Member): Promise<void> {
  device.goOffline()
  await team.until(() => room.state === 'offline')
}

describe.each(ROOM_SIZES)('among %i members', (size) => {
  it('what is sent while reconnecting reaches a member that has reloaded, and stays in order', async () => {
    const { ada, bob, cy } = await fillRoom(team, size)
    await loseEdge(ada)
    const reloaded = await enter(await bob.tab.reload())

    const calls = [
      watch(ada.tab, () => ada.chat.send('first')),
      watch(ada.tab, () => ada.chat.send('given up', { timeoutMs: SECOND })),
      watch(ada.tab, () => ada.chat.send('for Cy', { to: cy.id })),
      watch(ada.tab, () => ada.chat.send('last')),
    ]
    await team.advance(5 * SECOND)
    ada.device.goOnline()
    await team.advance(MINUTE)

    expect(calls.map(({ code }) => code)).toEqual(['none', 'timeout', 'none', 'none'])
    expect(reloaded.received).toEqual(['first', 'last'])
    expect(cy.received).toEqual(['first', 'for Cy', 'last'])
    expect([...reloaded.events, ...cy.events]).not.toContain('missed')
  })

  it('blocking silences a member, and changes nothing about our own broadcasts', async () => {
    const { ada, bob, cy } = await fillRoom(team, size)
    await ada.tab.run((waypost) => waypost.block(cy.id))
    await cy.tab.run(() => cy.chat.send('noise'))
    await team.advance(5 * SECOND)

    // Only the log can supply this message to Bob.
    await loseEdge(bob)
    await ada.tab.run(() => ada.chat.send('goodbye'))
    ada.tab.crash()
    bob.device.goOnline()
    await team.advance(MINUTE)

    expect([bob.received, bob.events]).toEqual([['noise', 'goodbye'], ['leave ada']])
    expect([ada.received, cy.received]).toEqual([[], ['goodbye']])
  })
})

it('a member that has reloaded gets `missed` if the message could leave over a direct link', async () => {
  const { ada, bob, cy } = await fillRoom(team, 3, { relayOnly: false })
  await loseEdge(ada)
  const reloaded = await enter(await bob.tab.reload())

  await ada.tab.run(() => ada.chat.send('hello'))
  await team.advance(SECOND)
  const latecomer = await join(team, 'dan')
  ada.device.goOnline()
  await team.advance(MINUTE)

  expect(cy.received).toEqual(['hello'])
  expect(reloaded.events).toContain('missed')
  expect(latecomer.events).not.toContain('missed')
})

it('a member that reloads after the call gets `missed` if a direct link returns before the edge', async () => {
  const { ada, bob, cy } = await fillRoom(team, 3, { relayOnly: false })
  const untilMs = team.world.nowMs + 8 * SECOND
  for (const { tab } of [bob, cy]) {
    ada.tab.page.directCutUntilMs.set(tab.page, untilMs)
    tab.page.directCutUntilMs.set(ada.tab.page, untilMs)
  }

  await loseEdge(ada)
  await team.until(() => ada.room.peers.every(({ state }) => state === 'reconnecting'))
  const call = watch(ada.tab, () => ada.chat.send('hello'))
  await team.advance(SECOND)
  const reloaded = await enter(await bob.tab.reload())

  await team.until(() => call.code === 'none')
  ada.device.goOnline()
  await team.advance(MINUTE)

  expect(cy.received).toEqual(['hello'])
  expect(reloaded.events).toContain('missed')
})

it('a broadcast that has timed out during a long outage holds up no later message', async () => {
  const { ada, bob } = await fillRoom(team)
  await loseEdge(ada)
  watch(ada.tab, () => ada.chat.send('given up'))
  await team.advance(10 * MINUTE)

  ada.device.goOnline()
  await team.until(() => ada.room.state === 'online')
  await ada.tab.run(() => ada.chat.send('back', { to: bob.id }))

  expect(bob.received).toEqual(['back'])
})
