// Tests signing out, and forgetting an identity that is in use.

import { beforeEach, expect, it } from 'vitest'
import { withLogin } from '../../sim/clients/login.ts'
import { type Device, errorCode, startTeam, type Tab, type Team } from '../../sim/clients/team.ts'

const STORED_IDENTITY = {
  name: 'ada',
  secret: () => Promise.reject(new Error('must not be called')),
}

let team: Team
let laptop: Device
let phone: Device
beforeEach(async () => {
  team = await startTeam()
  laptop = team.device('ada', 'laptop')
  phone = team.device('ada', 'phone')
})

const signOut = (tab: Tab, options = {}) => tab.run((waypost) => waypost.signOut(options))
const join = (tab: Tab, room = 'lobby') => tab.run((waypost) => waypost.room(room).ready)

it('closes all tabs, deletes the local data, and removes only this device', async () => {
  const tabs = [await laptop.open(), await laptop.open()]
  const onPhone = await phone.open()

  for (const tab of tabs) {
    await signOut(tab)
    expect(await laptop.disk.databases()).toEqual([])

    for (const each of tabs) {
      expect(await each.closeCode()).toBe('signed-out')
    }
  }

  expect(await onPhone.run(team.sdk.listDevices)).toMatchObject([{ isCurrent: true }])

  const signedInAgain = await laptop.open()
  expect(signedInAgain.waypost.id).toBe(onPhone.waypost.id)
})

it('refuses to delete unsent mail of any tab, unless it is told to', async () => {
  const { waypost: bob } = await team.device('bob').open()
  const sender = await laptop.open()
  laptop.goOffline()
  const sending = sender.run((waypost) => waypost.channel('dm').send('Hi', { to: bob.id }))
  expect(await errorCode(sending)).toBe('timeout')

  const tab = await laptop.open()
  await expect(signOut(tab)).rejects.toMatchObject({
    code: 'unsent-work',
    message: `this device has not yet sent 1 message to ${bob.id}`,
  })
  expect(await sender.run((waypost) => waypost.status().unsent)).toBe(1)

  const failure = await signOut(tab).catch((error: unknown) => error)
  expect(team.sdk.hasErrorCode(failure, 'unsent-work')).toBe(true)
  expect(team.sdk.hasErrorCode(failure, 'timeout')).toBe(false)
  expect(team.sdk.hasErrorCode({ code: 'unsent-work' }, 'unsent-work')).toBe(false)

  await signOut(tab, { discardUnsent: true })
  expect(await laptop.disk.databases()).toEqual([])
})

it('deletes the data of a device that has been removed', async () => {
  const onLaptop = await laptop.open()
  const onPhone = await phone.open()
  const devices = await onLaptop.run(team.sdk.listDevices)
  const phoneId = devices.find(({ isCurrent }) => !isCurrent)?.id ?? ''

  await onLaptop.run((waypost) => team.sdk.removeDevice(waypost, phoneId))
  expect(await onPhone.closeCode()).toBe('device-removed')

  await signOut(onPhone)
  expect(await phone.disk.databases()).toEqual([])
})

it('forgetting an identity closes its clients, and only those', async () => {
  const onLaptop = await laptop.open()
  const onPhone = await phone.open()
  await onLaptop.run(() => team.sdk.identities.forget('ada'))

  expect(await onLaptop.closeCode()).toBe('signed-out')
  expect(await errorCode(join(onLaptop))).toBe('signed-out')

  const to = { userId: 'bob' }
  const sending = onLaptop.run((waypost) => waypost.channel('dm').send('Hi', { to }))
  expect(await errorCode(sending)).toBe('signed-out')
  await join(onPhone)
})

it('just closes a client without an identity', async () => {
  const tab = await laptop.open({ identity: undefined })
  await signOut(tab)

  expect(await errorCode(join(tab))).toBe('closed')
})

it('asks for the secret again after a wrong one, but never gives an enrolled identity to another user', async () => {
  const onLaptop = await laptop.open()
  expect(await errorCode(phone.open({ version: 7 }))).toBe('identity-conflict')

  const onPhone = await phone.open()
  expect(onPhone.waypost.id).toBe(onLaptop.waypost.id)
  await onPhone.close()

  for (let attempt = 0; attempt < 2; attempt++) {
    const intruder = await phone.open({ identity: STORED_IDENTITY, access: { userId: 'bob' } })
    await expect(join(intruder)).rejects.toThrow()
    expect(await intruder.closeCode()).toBe('identity-conflict')
  }
})

it('closes an open client once its tokens are for another user, and keeps its identity', async () => {
  const access = { userId: 'ada' }
  const tab = await laptop.open({ access })
  const room = await join(tab)

  access.userId = 'bob'
  await expect(join(tab, 'another room')).rejects.toThrow()
  expect(await tab.closeCode()).toBe('identity-conflict')
  expect([room.state, room.error?.code]).toEqual(['closed', 'identity-conflict'])

  await join(await laptop.open({ identity: STORED_IDENTITY }))
})

it('says that it cannot sign out offline, before it mentions unsent work', async () => {
  const { waypost: bob } = await team.device('bob').open()
  const tab = await laptop.open(withLogin(laptop))
  laptop.goOffline()
  await errorCode(tab.run((waypost) => waypost.channel('dm').send('Hi', { to: bob.id })))

  for (const options of [{}, { discardUnsent: true }]) {
    await expect(signOut(tab, options)).rejects.toMatchObject({
      code: 'edge-unreachable',
      message: 'could not sign out, because this device is offline',
    })
  }

  expect(tab.waypost.status().unsent).toBe(1)
})
