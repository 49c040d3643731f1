// Tests for which peers `close()` waits, with whole clients.

import { expect, it } from 'vitest'
import { SECOND, startTeam } from '../../sim/clients/team.ts'

/** Puts Ada, Bob and Cy in a room. `closeAda` returns whether she has closed in half a second. */
async function startRoom() {
  const team = await startTeam()
  const join = async (userId: string) => {
    const tab = await team.device(userId).open({ features: [], identity: undefined })
    return { tab, room: await tab.run((waypost) => waypost.room('lobby').ready) }
  }

  const ada = await join('ada')
  const bob = await join('bob')
  const cy = await join('cy')
  await team.advance(SECOND)

  async function closeAda(): Promise<boolean> {
    let hasClosed = false
    ada.tab.start(async (waypost) => {
      await waypost.close()
      hasClosed = true
    }, 1)

    await team.advance(SECOND / 2)
    return hasClosed
  }

  return { team, ada, bob, cy, closeAda }
}

/** For a call that fails because its client closes. */
function ignore(): void {}

it('waits for a first message, and for the exchange of keys that it needs', async () => {
  const { team, ada, bob } = await startRoom()
  const received: unknown[] = []
  await bob.tab.run(() => bob.room.channel('chat').on('message', (text) => received.push(text)))

  await ada.tab.run(() => Promise.all([ada.room.channel('chat').send('bye'), ada.room.close()]))
  await team.advance(SECOND)

  expect(received).toEqual(['bye'])
})

it('does not wait for a peer that has left to acknowledge a message', async () => {
  const { ada, bob, closeAda } = await startRoom()
  const to = bob.room.self.id

  bob.tab.start((waypost) => waypost.close())
  ada.tab.start(() => ada.room.channel('chat').send('bye', { to }).catch(ignore))

  expect(await closeAda()).toBe(true)
})

it('does not wait for a peer that has left to learn that its stream has ended', async () => {
  const { team, ada, bob, cy, closeAda } = await startRoom()
  const openStream = (to: string) => ada.room.channel('files').open({ to }).catch(ignore)

  // The first stream loads the code, so that the second one starts before Ada closes.
  ada.tab.start(() => openStream(cy.room.self.id))
  await team.advance(SECOND)

  const to = bob.room.self.id
  bob.tab.start((waypost) => waypost.close())
  ada.tab.start(() => openStream(to))

  expect(await closeAda()).toBe(true)
})

it('waits for a silent peer that is still in the room', async () => {
  const { ada, bob, closeAda } = await startRoom()
  const to = bob.room.self.id

  bob.tab.device.suspend()
  ada.tab.start(() => ada.room.channel('chat').send('bye', { to }).catch(ignore))

  expect(await closeAda()).toBe(false)
})
