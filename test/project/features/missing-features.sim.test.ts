// Tests clients whose application has imported no feature. They say what is missing, work together
// with clients that have features, and check users as strictly as those do.

import { beforeEach, describe, expect, it } from 'vitest'
import { errorCode, MINUTE, startTeam, type Tab, type Team } from '../../sim/clients/team.ts'

const BARE = { features: [] }
const BOB = { userId: 'bob' }

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const join = (tab: Tab) => tab.run((waypost) => waypost.room('lobby').ready)

describe('a call that needs a feature', () => {
  it('names the import', async () => {
    const ada = await team.device('ada').open(BARE)
    await join(ada)
    const channel = ada.waypost.channel('dm')
    const hintOf = (call: () => unknown) =>
      ada.run(async () => {
        try {
          await call()
        } catch (error) {
          return (error as { hint?: string }).hint
        }

        return 'no error'
      })

    const mail = "`openMail(waypost)`, from 'waypost/mail'"
    expect(await hintOf(() => channel.send('hello', { to: BOB }))).toContain(mail)
    expect(await hintOf(() => channel.send('hello', { to: BOB, ttlMs: 1_000 }))).toContain(mail)
  })
})

describe('without mail', () => {
  it('exchanges messages with an online peer that has mail', async () => {
    const tabs = [await team.device('ada').open(), await team.device('bob').open(BARE)] as const
    const received: unknown[] = []

    for (const tab of tabs) {
      await tab.run((waypost) => waypost.channel('dm').on('message', (text) => received.push(text)))
      await join(tab)
    }

    await tabs[0].run((waypost) => waypost.channel('dm').send('to Bob', { to: BOB }))
    await tabs[1].run((waypost) => waypost.channel('dm').send('to Ada', { to: { userId: 'ada' } }))
    await team.advance(MINUTE)
    expect(received).toEqual(['to Bob', 'to Ada'])
  })

  it('does not sign out while another page has left unsent mail', async () => {
    await (await team.device('bob').open()).run((waypost) => waypost.close())
    const device = team.device('ada')
    const withMail = await device.open()
    await withMail.run((waypost) => team.sdk.findUser(waypost, 'bob'))

    device.goOffline()
    await errorCode(withMail.run((waypost) => waypost.channel('dm').send('queued', { to: BOB })))
    await withMail.run((waypost) => waypost.close())

    const bare = await device.open(BARE)
    expect(await errorCode(bare.run((waypost) => waypost.signOut()))).toBe('unsent-work')
  })
})

describe('without any feature', () => {
  it('keeps a verified user with another key out of rooms, and sends it nothing', async () => {
    const device = team.device('ada')
    const first = await device.open()
    await team.device('bob').open()
    await first.run(async (waypost) => {
      const { safetyNumber } = await team.sdk.findUser(waypost, 'bob')
      await team.sdk.verifyUser(waypost, 'bob', safetyNumber)
      await waypost.close()
    })

    const replace = { identity: true } as const
    await join(await team.device('bob', 'stolen').open({ version: 2, replace }))
    const ada = await device.open(BARE)
    const room = await join(ada)
    expect(room.peers).toEqual([])

    await team.advance(MINUTE)
    const sending = ada.run((waypost) => waypost.channel('dm').send('secret', { to: BOB }))
    expect(await errorCode(sending)).toBe('key-changed')
  })

  it("does not let another key appear as the device's own user", async () => {
    const room = await join(await team.device('ada').open(BARE))
    await join(await team.device('ada', 'impostor').open({ identity: undefined }))
    await join(await team.device('bob').open(BARE))

    await team.advance(MINUTE)
    expect(room.peers.map(({ userId }) => userId)).toEqual(['bob'])
  })

  it.each(['online', 'offline'])('closes after its device was removed while %s', async (state) => {
    const laptop = await team.device('ada', 'laptop').open()
    const phone = await team.device('ada', 'phone').open(BARE)
    const closed: unknown[] = []
    await phone.run((waypost) => waypost.on('close', (error) => closed.push(error?.reason)))
    await join(phone)

    if (state === 'offline') {
      phone.device.goOffline()
    }

    await laptop.run(async (waypost) => {
      const devices = await team.sdk.listDevices(waypost)
      await team.sdk.removeDevice(waypost, devices.find(({ isCurrent }) => !isCurrent)!.id)
    })

    await team.advance(MINUTE / 2)
    phone.device.goOnline()
    await team.advance(MINUTE)
    expect(closed).toEqual(['device-removed'])
  })
})
