// Tests that mail leaves promptly when the recipient's devices have only just changed.

import { describe, expect, it } from 'vitest'
import { MINUTE, SECOND, startTeam, type Tab, type Team } from '../../sim/clients/team.ts'

const PROMPTLY_MS = 5 * SECOND

function send(from: Tab, text: string, userId: string) {
  const options = { to: { userId }, keepForNextLogin: true }
  return from.run((waypost) => waypost.channel('dm').send(text, options), PROMPTLY_MS)
}

async function listen(tab: Tab): Promise<unknown[]> {
  const received: unknown[] = []
  await tab.run((waypost) => waypost.channel('dm').on('message', (text) => received.push(text)))

  return received
}

describe.each([{ sharesRoom: true }, { sharesRoom: false }])('%o', ({ sharesRoom }) => {
  /** Ada and Di have just exchanged mail. */
  async function startConversation(team: Team) {
    const ada = await team.device('ada').open()
    const di = await team.device('di').open()
    for (const tab of [ada, di]) {
      await listen(tab)
      if (sharesRoom) {
        await tab.run((waypost) => waypost.room('lobby').ready)
      }
    }

    await team.advance(10 * SECOND)
    await send(ada, 'Hello', 'di')
    await send(di, 'Hello', 'ada')
    await team.advance(3 * SECOND)

    return { ada, di }
  }

  it('keeps a message at the edge for a user who has just signed out', async () => {
    const team = await startTeam()
    const { ada, di } = await startConversation(team)

    await di.run((waypost) => waypost.signOut())
    await team.advance(SECOND)
    await send(ada, 'See you tomorrow', 'di')
    ada.crash()

    const received = await listen(await team.device('di').open())
    await team.advance(MINUTE)
    expect(received).toEqual(['See you tomorrow'])
  })

  it('reaches the device that has just removed the one that the sender knows', async () => {
    const team = await startTeam()
    const { ada } = await startConversation(team)
    const phone = await team.device('di', 'phone').open()
    const received = await listen(phone)

    const devices = await phone.run(team.sdk.listDevices)
    const laptopId = devices.find(({ isCurrent }) => !isCurrent)?.id ?? ''
    await phone.run((waypost) => team.sdk.removeDevice(waypost, laptopId))
    await send(ada, 'New phone?', 'di')
    ada.crash()

    await team.advance(MINUTE)
    expect(received).toEqual(['New phone?'])
  })

  it('reaches a user who has just replaced their identity', async () => {
    const team = await startTeam()
    const { ada, di } = await startConversation(team)

    const secret = () => team.secret('di', 2)
    await di.run((waypost) => team.sdk.replaceIdentity(waypost, { secret }))
    const received = await listen(await team.device('di').open({ version: 2 }))
    await send(ada, 'New key?', 'di')
    ada.crash()

    await team.advance(MINUTE)
    expect(received).toEqual(['New key?'])
  })
})
