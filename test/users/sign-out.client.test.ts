// Tests signing out, and forgetting an identity that is in use.

import { readdirSync } from 'node:fs'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { hostOf } from '../../client/core/host/feature-registry.ts'
import { identitiesIn } from '../../client/core/identity/identity-manager.ts'
import { listDevices, removeDevice } from '../../client/users/api.ts'
import { codeOf, newRoom, openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { CLOSED, withAccess } from '../support/tokens.ts'
import { closeCodeOf, deviceDirectory, newUser, openUser, withOutage } from '../support/users.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: CLOSED })
})
afterAll(() => edge?.stop())

const filesOf = (userId: string, device = 1) =>
  readdirSync(deviceDirectory(device)).filter((file) => file.startsWith(`${userId}.`))

it('closes all tabs, deletes the local data, and removes only this device', async () => {
  const ada = newUser('ada')
  const [tab, other, phone] = [
    await openUser(edge.url, ada),
    await openUser(edge.url, ada),
    await openUser(edge.url, ada, 2),
  ]
  const closed = [tab, other].map(closeCodeOf)
  await tab.signOut()
  expect(await Promise.all(closed)).toEqual(['signed-out', 'signed-out'])
  expect(filesOf(ada)).toEqual([])
  expect(await listDevices(phone)).toMatchObject([{ isCurrent: true }])
  await other.signOut()
  expect(filesOf(ada)).toEqual([])
  expect((await openUser(edge.url, ada)).id, 'the user can sign in again').toBe(phone.id)
})

it('refuses to delete unsent mail of any tab, unless it is told to', async () => {
  const [ada, bob] = [newUser('ada'), await openUser(edge.url, newUser('bob'))]
  await (await openUser(edge.url, ada)).close()
  const sender = await openUser(edge.url, ada, 1, withOutage)
  expect(await codeOf(sender.channel('dm').send('Hi', { to: bob.id, timeoutMs: 300 }))).toBe(
    'timeout',
  )
  await expect.poll(() => hostOf(sender, 'mail').storage.list('out/')).not.toEqual([])
  const tab = await openUser(edge.url, ada, 1, withOutage)
  await expect(tab.signOut({ timeoutMs: 200 })).rejects.toMatchObject({
    code: 'unsent-work',
    message: `this device has not yet sent 1 message to ${bob.id}`,
  })
  expect(sender.status().unsent).toBe(1)
  await tab.signOut({ discardUnsent: true })
  expect(filesOf(ada)).toEqual([])
})

it('deletes the data of a device that has been removed', async () => {
  const ada = newUser('ada')
  const [laptop, phone] = [await openUser(edge.url, ada), await openUser(edge.url, ada, 2)]
  const closed = closeCodeOf(phone)
  await removeDevice(
    laptop,
    (await listDevices(laptop)).find(({ isCurrent }) => !isCurrent)?.id ?? '',
  )
  expect(await closed).toBe('device-removed')
  await phone.signOut()
  expect(filesOf(ada, 2)).toEqual([])
})

it('forgetting an identity closes its clients, and only those', async () => {
  const ada = newUser('ada')
  const [laptop, phone] = [await openUser(edge.url, ada), await openUser(edge.url, ada, 2)]
  const closed = closeCodeOf(laptop)
  await identitiesIn(deviceDirectory(1)).forget(ada)
  expect(await closed).toBe('signed-out')
  expect(await codeOf(laptop.join('lobby'))).toBe('closed')
  await phone.join('lobby')
})

it('just closes a client without an identity', async () => {
  const waypost = await openClient(edge.url)
  await waypost.signOut()
  expect(await codeOf(waypost.join('lobby'))).toBe('closed')
})

it('asks for the secret again after a wrong one, but never gives an enrolled identity to another user', async () => {
  const [ada, bob] = [newUser('ada'), newUser('bob')]
  const { id } = await openUser(edge.url, ada)
  expect(await codeOf(openUser(edge.url, ada, 2, { version: 7 }))).toBe('identity-conflict')
  const phone = await openUser(edge.url, ada, 2)
  expect(phone.id).toBe(id)
  await phone.close()
  const identity = { name: ada, secret: () => Promise.reject(new Error('must not be called')) }
  for (let attempt = 0; attempt < 2; attempt++) {
    const intruder = await openUser(edge.url, bob, 2, { identity })
    const [code] = await Promise.all([closeCodeOf(intruder), codeOf(intruder.join(newRoom()))])
    expect(code).toBe('identity-conflict')
  }
})

it('closes an open client once its tokens are for another user, and keeps its identity', async () => {
  const ada = newUser('ada')
  let userId = ada
  const waypost = await openUser(edge.url, ada, 1, { token: () => withAccess({ userId }).token() })
  const room = await waypost.join(newRoom())
  userId = newUser('bob')
  const [code] = await Promise.all([closeCodeOf(waypost), codeOf(waypost.join(newRoom()))])
  expect([code, room.state, room.error?.code]).toEqual([
    'identity-conflict',
    'closed',
    'identity-conflict',
  ])
  const identity = { name: ada, secret: () => Promise.reject(new Error('must not be called')) }
  await (await openUser(edge.url, ada, 1, { identity })).join(newRoom())
})
