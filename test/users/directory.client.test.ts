// Tests the user directory with real clients on a closed edge: enrolment, lookups and replaced
// identities.

import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Waypost, WaypostError } from '../../client/index.ts'
import { findUser } from '../../client/users/api.ts'
import { usersOf } from '../../client/users/index.ts'
import { codeOf, newRoom, openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { CLOSED, withAccess } from '../support/tokens.ts'
import { deviceDirectory, newUser, openUser, secretOf } from '../support/users.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: CLOSED })
})
afterAll(() => edge.stop())

const NO_EDGE = 'http://127.0.0.1:1'
const REPLACE = { version: 2, replace: { identity: true } }
const minutesAgo = (minutes: number) => ({ issuedAt: new Date(Date.now() - minutes * 60_000) })
const closing = (waypost: Waypost) =>
  new Promise<WaypostError | undefined>((resolve) => waypost.on('close', resolve))

it('finds a user in both directions as soon as connect() has resolved, with the same safety number on both sides', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const ada = await openUser(edge.url, adaId)
  expect(await codeOf(findUser(ada, bobId))).toBe('user-unknown')
  const bob = await openUser(edge.url, bobId)
  const found = await findUser(ada, bobId)
  expect([ada.userId, found.id, await usersOf(bob).userIdOf(ada.id)]).toEqual([
    adaId,
    bob.id,
    adaId,
  ])
  expect(found.safetyNumber).toMatch(/^(\d{5} ){7}\d{5}$/)
  expect((await findUser(bob, adaId)).safetyNumber).toBe(found.safetyNumber)
})

it('never enrols an ephemeral identity, which can still look users up', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const visitor = await openClient(edge.url, withAccess({ userId: adaId }))
  await visitor.join(newRoom())
  const bob = await openUser(edge.url, bobId)
  expect((await findUser(visitor, bobId)).id).toBe(bob.id)
  expect(await codeOf(findUser(bob, adaId))).toBe('user-unknown')
  expect(await usersOf(bob).userIdOf(visitor.id)).toBeUndefined()
})

it('remembers its own user and the users that it has looked up while the edge is unreachable', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const [ada, bob] = [await openUser(edge.url, adaId), await openUser(edge.url, bobId)]
  await findUser(ada, bobId)
  await ada.close()
  const offline = await openUser(NO_EDGE, adaId)
  expect([offline.userId, (await findUser(offline, bobId)).id]).toEqual([adaId, bob.id])
  expect(await usersOf(offline).userIdOf(bob.id)).toBe(bobId)
  expect(await codeOf(findUser(offline, 'stranger'))).toBe('edge-unreachable')
})

it('refuses a second device with another identity, also if its first connect() was offline', async () => {
  const adaId = newUser('ada')
  await openUser(edge.url, adaId, 1, { identity: adaId })
  const error = await openUser(edge.url, adaId, 2, { identity: adaId }).catch((error) => error)
  expect([error.code, error.hint]).toEqual(['identity-conflict', expect.stringContaining('secret')])

  let isOffline = true
  const token = () =>
    isOffline ? Promise.reject(new Error('offline')) : withAccess({ userId: adaId }).token()
  const late = await openUser(edge.url, adaId, 3, { identity: adaId, token })
  expect(late.userId).toBeUndefined()
  isOffline = false
  expect((await closing(late))?.code).toBe('identity-conflict')
})

it("refuses a user's key together with anyone else's token", async () => {
  const [bobId, eveId] = [newUser('bob'), newUser('eve')]
  const bob = await openUser(edge.url, bobId)
  const identity = { name: eveId, secret: () => secretOf(bobId) }
  expect(await codeOf(openUser(edge.url, eveId, 2, { identity }))).toBe('identity-conflict')
  expect(await codeOf(openUser(edge.url, eveId, 2, { identity, ...REPLACE }))).toBe(
    'identity-conflict',
  )
  const guest = await openUser(edge.url, eveId, 2, { identity, ...withAccess({}) }).catch(
    (error) => error,
  )
  expect(guest.code).toBe('identity-conflict')
  const visitor = await openClient(edge.url, withAccess({}))
  expect(await usersOf(visitor).userIdOf(bob.id)).toBe(bobId)
  expect(await codeOf(findUser(bob, eveId))).toBe('user-unknown')
})

it('needs a fresh token to enrol or to replace an identity', async () => {
  const adaId = newUser('ada')
  const access = minutesAgo(6)
  expect(await codeOf(openUser(edge.url, adaId, 1, { access }))).toBe('not-allowed')
  const ada = await openUser(edge.url, adaId)
  expect(await codeOf(openUser(edge.url, adaId, 2, { access, ...REPLACE }))).toBe('not-allowed')
  expect((await usersOf(ada).find(adaId, { isFresh: true })).id).toBe(ada.id)
})

it('lets a user who has only a login replace the identity, and then refuses the old identity and the old tokens', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const [old, bob] = [await openUser(edge.url, adaId), await openUser(edge.url, bobId)]
  const before = await findUser(bob, adaId)
  const stolen = withAccess({ userId: adaId, ...minutesAgo(1) })
  const changes: unknown[] = []
  bob.on('keychange', (change) => changes.push(change))
  const closed = closing(old)

  const note = new Uint8Array([1, 2, 3])
  const ada = await openUser(edge.url, adaId, 2, { version: 2, replace: { identity: true, note } })
  expect((await closed)?.code).toBe('identity-replaced')
  const phone = await openUser(edge.url, adaId, 3, { version: 2 })
  expect(await usersOf(phone).enrolment()).toMatchObject({ previousIds: [old.id], note })

  // Bob's lookup is still cached, so only the room can reveal the change.
  const room = newRoom()
  await Promise.all([ada.join(room), bob.join(room)])
  await expect.poll(() => changes).toEqual([{ userId: adaId, id: ada.id, previousId: old.id }])
  expect((await findUser(bob, adaId)).safetyNumber).not.toBe(before.safetyNumber)
  expect(await usersOf(bob).userIdOf(old.id)).toBeUndefined()

  expect(await codeOf(openUser(edge.url, adaId, 4, { replace: { identity: true } }))).toBe(
    'identity-replaced',
  )
  expect(await codeOf(openUser(edge.url, adaId, 5, { ...stolen, ...REPLACE, version: 3 }))).toBe(
    'not-allowed',
  )
  expect(await codeOf((await openClient(edge.url, stolen)).join(room))).toBe('not-allowed')
})

it('has no users on an open edge', async () => {
  const open = await LocalEdge.start({})
  try {
    const options = { identity: newUser(), directory: deviceDirectory(1) }
    const ada = await openClient(open.url, options)
    expect([ada.userId, await usersOf(ada).userIdOf(ada.id)]).toEqual([undefined, undefined])
    expect(await codeOf(findUser(ada, 'bob'))).toBe('user-unknown')
    await ada.close()
    expect(await codeOf(openClient(open.url, { ...options, replace: { identity: true } }))).toBe(
      'not-allowed',
    )
  } finally {
    await open.stop()
  }
})

it('enrols in the background, and closes a conflicting device, if an `authorize` hook knows the user without a token', async () => {
  const hooked = await LocalEdge.start({ entry: 'test/core/access/hook-worker.edge.ts' })
  try {
    const userId = newUser('ada')
    await fetch(`${hooked.url}/users/anonymous`, {
      method: 'PUT',
      body: JSON.stringify({ userId }),
    })
    const on = (device: number) =>
      openClient(`${hooked.url}/edge`, { identity: userId, directory: deviceDirectory(device) })
    const ada = await on(1)
    await expect.poll(() => ada.userId).toBe(userId)
    expect((await findUser(ada, userId)).id).toBe(ada.id)
    expect((await closing(await on(2)))?.code).toBe('identity-conflict')
  } finally {
    await hooked.stop()
  }
})
