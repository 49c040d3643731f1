// Tests listing and removing devices with real clients, and what a removed device can still do with
// its key and its token.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { createToken } from '../../../client/features/server/index.ts'
import { listDevices, removeDevice } from '../../../client/features/users/api.ts'
import { getUsers } from '../../../client/features/users/index.ts'
import type { ReadyWaypost, WaypostError } from '../../../client/index.ts'
import { DEVICE_KEY_HEADER } from '../../../protocol/core/access/device-key.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { passFor } from '../../support/clients/passes.ts'
import { reportOf } from '../../support/clients/report.ts'
import { CLOSED, TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { deviceDirectory, newUser, openUser, withOutage } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: CLOSED })
})
afterAll(() => edge.stop())

const closing = (waypost: ReadyWaypost) =>
  new Promise<WaypostError | undefined>((resolve) => waypost.on('close', resolve))
const deviceOf = (waypost: ReadyWaypost) => getUsers(waypost).deviceId()
const randomId = () => peerIdText(crypto.getRandomValues(new Uint8Array(32)))

async function withMailbox(userId: string, device: number) {
  const waypost = await openUser(edge.url, userId, device)
  await expect.poll(() => reportOf(waypost).mail?.state).toBe('open')
  return waypost
}

/** Sends a request as someone who has the identity's key and this token. */
async function send(
  peer: string,
  token: string,
  method: string,
  path: string,
  body?: object,
  deviceKey?: string,
) {
  const Authorization = `Bearer ${await passFor(parsePeerId(peer))}.${toBase64url(utf8(token))}`
  const headers = {
    Authorization,
    'Content-Type': 'application/json',
    ...(deviceKey && { [DEVICE_KEY_HEADER]: deviceKey }),
  }

  return (
    await fetch(`${edge.url}/v1/${path}`, { method, headers, body: JSON.stringify(body) })
  ).json()
}

/** Enrols a device that never connects, and resolves to its id and the key that proves it. */
async function enrolOfflineDevice(peer: string, userId: string) {
  const key = crypto.getRandomValues(new Uint8Array(32))
  const device = peerIdText(new Uint8Array(await crypto.subtle.digest('SHA-256', key)))
  const proof = toBase64url(key)

  const token = await createToken(TOKEN_SECRET, { userId })
  const answer = await send(peer, token, 'PUT', 'users/me', { device, replaces: [] }, proof)
  expect(answer).toMatchObject({ user: { userId } })

  return { device, proof }
}

it('closes all tabs of a removed device, keeps refusing it, and delivers mail to the remaining device', async () => {
  const adaId = newUser('ada')
  const [phone, laptop] = [await withMailbox(adaId, 1), await withMailbox(adaId, 2)]
  const [tab, bob] = [await openUser(edge.url, adaId, 1), await openUser(edge.url, newUser('bob'))]
  const received: unknown[] = []
  laptop.channel('dm').on('message', (text) => received.push(text))
  await bob.channel('dm').send('before', { to: laptop.id })
  const phoneId = await deviceOf(phone)
  expect(await listDevices(laptop)).toMatchObject([
    {
      id: phoneId,
      name: 'Node',
      isCurrent: false,
      enrolledAt: expect.any(Date),
    },
    { isCurrent: true },
  ])

  expect(await getUsers(bob).findLastDevice(laptop.id)).toBe(await deviceOf(laptop))

  const closed = Promise.all([closing(phone), closing(tab)])
  await removeDevice(laptop, phoneId)
  expect((await closed).map((error) => error?.reason)).toEqual(['device-removed', 'device-removed'])
  expect(await listDevices(laptop)).toMatchObject([{ isCurrent: true }])
  await bob.channel('dm').send('after', { to: laptop.id })
  await expect.poll(() => received).toEqual(['before', 'after'])

  await withMailbox(adaId, 3) // This device takes over the slot.
  expect(await codeOf(openUser(edge.url, adaId, 1))).toBe('device-removed')
  expect(await codeOf(removeDevice(laptop, phoneId))).toBe('not-found')
})

it('refuses a device that was away during its removal, which then stays closed while it is offline', async () => {
  const adaId = newUser('ada')
  const [phone, laptop] = [await openUser(edge.url, adaId, 1), await openUser(edge.url, adaId, 2)]
  const phoneId = await deviceOf(phone)
  await phone.close()
  await removeDevice(laptop, phoneId)
  await withMailbox(adaId, 3) // This device takes over the slot.
  expect((await closing(await openUser(edge.url, adaId, 1)))?.reason).toBe('device-removed')
  expect(await codeOf(openUser(edge.url, adaId, 1, withOutage))).toBe('device-removed')
})

it('deletes the mail of a removed device, and stores no more for it', async () => {
  const adaId = newUser('ada')
  const [phone, laptop] = [await withMailbox(adaId, 1), await withMailbox(adaId, 2)]
  const phoneId = await deviceOf(phone)
  const { key } = await getUsers(phone).deviceCredentials()
  await phone.close()
  const dm = (await openUser(edge.url, newUser('bob'))).channel('dm')

  // A request that names no device reads the first slot, which was the phone's.
  const stored = async (deviceKey = key) => {
    const token = await createToken(TOKEN_SECRET, { userId: adaId })
    const path = `mailboxes/${laptop.id}/messages`
    return (await send(laptop.id, token, 'GET', path, undefined, deviceKey)).messages.length
  }

  await dm.send('before', { to: laptop.id })
  await expect.poll(() => stored()).toBe(1)
  await removeDevice(laptop, phoneId)
  await dm.send('after', { to: laptop.id })

  // The phone's key no longer opens that slot, so we read it as the next device to take it.
  const next = await enrolOfflineDevice(laptop.id, adaId)
  expect(await stored(next.proof)).toBe(0)
})

it("does not let a removed device's token enrol, remove or replace anything, nor another user remove a device", async () => {
  const adaId = newUser('ada')
  const [phone, laptop] = [await openUser(edge.url, adaId, 1), await openUser(edge.url, adaId, 2)]
  const [stolen, laptopId] = [
    await createToken(TOKEN_SECRET, { userId: adaId }),
    await deviceOf(laptop),
  ]
  await removeDevice(laptop, await deviceOf(phone))
  const enrolment = { device: randomId(), replaces: 'any' }
  const rules = { keys: [], strangers: true }
  for (const answer of [
    await send(laptop.id, stolen, 'PUT', 'users/me', enrolment),
    await send(randomId(), stolen, 'PUT', 'users/me', enrolment),
    await send(
      laptop.id,
      stolen,
      'PUT',
      `mailboxes/${laptop.id}/access?device=${randomId()}`,
      rules,
    ),
    await send(laptop.id, stolen, 'DELETE', `devices/${laptopId}`),
  ]) {
    expect(answer.error.code).toBe('token-expired')
  }

  const old = await createToken(TOKEN_SECRET, {
    userId: newUser(),
    issuedAt: new Date(Date.now() - 400_000),
  })
  expect((await send(randomId(), old, 'DELETE', `devices/${laptopId}`)).error.code).toBe(
    'token-stale',
  )
  const eve = await openUser(edge.url, newUser('eve'))
  expect(await codeOf(removeDevice(eve, laptopId))).toBe('not-found')
  expect(await listDevices(laptop)).toMatchObject([{ id: laptopId }])
})

it('needs a fresh token for a new device, but not for a listed one', async () => {
  const adaId = newUser('ada')
  await (await openUser(edge.url, adaId, 1)).close()
  const access = { issuedAt: new Date(Date.now() - 400_000) }
  expect(await codeOf(openUser(edge.url, adaId, 2, { access }))).toBe('not-allowed')
  const known = await openUser(edge.url, adaId, 1, { access })
  await expect.poll(() => reportOf(known).mail?.state).toBe('open')
})

it('replaces a device that is offline rather than an older one that is connected', async () => {
  const adaId = newUser('ada')
  const first = await withMailbox(adaId, 1)
  const offline: string[] = []

  for (let count = 0; count < 3; count++) {
    const { device } = await enrolOfflineDevice(first.id, adaId)
    offline.push(device)
  }

  const kept = [await deviceOf(first), ...offline.slice(1)]
  const fifth = await openUser(edge.url, adaId, 5)
  const others = (await listDevices(fifth)).filter(
    ({ isCurrent, replacedAt }) => !isCurrent && !replacedAt,
  )
  expect(others.map(({ id }) => id).sort()).toEqual(kept.sort())
})

it('resolves when a device removes itself, and closes its client', async () => {
  const ada = await withMailbox(newUser('ada'), 1)
  const closed = closing(ada)
  await removeDevice(ada, await deviceOf(ada))
  expect((await closed)?.reason).toBe('device-removed')
})

it('enrols at every edge, and repeats a replacement at an edge that has missed it', async () => {
  const second = await LocalEdge.start({ vars: CLOSED })
  try {
    const [adaId, bobId, both] = [newUser('ada'), newUser('bob'), [edge.url, second.url]]
    const idAt = async (url: string) => {
      const token = await createToken(TOKEN_SECRET, { userId: bobId })
      const visitor = await openClient(url, { token: () => token })
      return getUsers(visitor)
        .requireRecord(adaId)
        .then(
          ({ id }) => id,
          () => undefined,
        )
    }

    // A client is ready as soon as one of its edges has accepted it.
    const old = await openUser(both, adaId, 1)
    await expect.poll(() => Promise.all(both.map(idAt))).toEqual([old.id, old.id])
    const ada = await openUser(edge.url, adaId, 2, { version: 2, replace: { identity: true } })
    await ada.close()

    const bob = await openUser(edge.url, bobId, 1)
    await getUsers(bob).requireRecord(adaId)
    await bob.close()
    const moved = await openUser(second.url, bobId, 1)
    expect((await getUsers(moved).requireRecord(adaId, { bypassCache: true })).id).toBe(ada.id)

    // A new device knows of the replacement only from the first edge.
    const phone = await openUser([second.url, edge.url], adaId, 3, { version: 2 })
    await expect.poll(() => idAt(second.url)).toBe(phone.id)
  } finally {
    await second.stop()
  }
})

it('lists and removes the devices of an identity on an open edge', async () => {
  const open = await LocalEdge.start({})
  try {
    const secret = () => new Uint8Array(32).fill(7)
    const identity = { name: newUser(), secret }
    const on = (device: number) =>
      openClient(open.url, { identity, directory: deviceDirectory(device) })
    const [phone, laptop] = [await on(1), await on(2)]
    await expect.poll(async () => (await listDevices(laptop)).length).toBe(2)
    const closed = closing(phone)
    await removeDevice(laptop, await deviceOf(phone))
    expect((await closed)?.reason).toBe('device-removed')
  } finally {
    await open.stop()
  }
})
