// Tests what a thief, a restricted token, a lying edge and a wrong secret cannot do to a user. Each
// test reproduces an attack that worked.

import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import { type Access, createBackend, createToken } from '../../../client/features/server/index.ts'
import { runReplacement } from '../../../client/features/users/api.ts'
import { getUsers, requestDirectory } from '../../../client/features/users/index.ts'
import { Users } from '../../../client/features/users/users.ts'
import { getFeatureHost } from '../../../client/host/index.ts'
import { meet } from '../../../client/host/meet.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { getClient } from '../../../client/runtime/client.ts'
import { findUser, listDevices, removeDevice, verifyUser } from '../../../client/users.ts'
import { deviceHeaders } from '../../../protocol/core/access/device-key.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { peeringOf } from '../../support/clients/peering.ts'
import { reportOf } from '../../support/clients/report.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import {
  closeCodeOf,
  newUser,
  openUser,
  secretOf,
  withOutage,
} from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  // Leases have their default length here, so that no test passes merely because one has ended.
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())
afterEach(() => void vi.restoreAllMocks())

const deviceOf = (waypost: ReadyWaypost) => getUsers(waypost).deviceId()
const mailState = (waypost: ReadyWaypost) => reportOf(waypost).mail?.state
const ignoreRefusals = () => vi.spyOn(Users.prototype, 'closeIfFatal').mockImplementation(() => {})

async function open(
  ...[userId, device, options]: [string, number?, Parameters<typeof openUser>[3]?]
) {
  const waypost = await openUser(edge.url, userId, device, options)
  await expect.poll(() => mailState(waypost)).toBe('open')
  return waypost
}

function inboxOf(waypost: ReadyWaypost) {
  const inbox: unknown[] = []
  waypost.channel('dm').on('message', (text, { from }) => void inbox.push([text, from.userId]))
  return inbox
}

async function fixedToken(userId: string) {
  const token = await createToken(TOKEN_SECRET, { userId })
  return { token: () => token }
}

it("refuses a user's key in a room with the token of a guest or of another user", async () => {
  const bobId = newUser('bob')
  await (await open(bobId)).close()
  ignoreRefusals()

  for (const access of [{}, { userId: newUser('eve') }]) {
    const thief = await openUser(edge.url, bobId, 1, withAccess(access))
    await expect(thief.room(newRoom(), { timeoutMs: 2_000 }).ready).rejects.toThrow()
    await thief.close()
  }
})

it('sends no mail over the link of a removed device that is still in a room', async () => {
  const [adaId, bobId, name] = [newUser('ada'), newUser('bob'), newRoom()]
  const [ada, laptop] = [await open(adaId), await open(bobId)]
  const phone = await open(bobId, 2, await fixedToken(bobId))
  const [room] = await Promise.all([ada.room(name).ready, phone.room(name).ready])
  await expect.poll(() => room.peers.length).toBe(1)
  const [stolen, received] = [inboxOf(phone), inboxOf(laptop)]
  ignoreRefusals()
  await removeDevice(laptop, await deviceOf(phone))
  await ada.channel('dm').send('secret', { to: { userId: bobId } })
  expect(stolen).toEqual([])
  await expect.poll(() => received).toEqual([['secret', adaId]])
})

it('revokes the tokens of a replaced device when the user removes it', async () => {
  const adaId = newUser('ada')
  const stolen = await fixedToken(adaId)

  for (const device of [1, 2, 3, 4]) {
    await (await openUser(edge.url, adaId, device)).close()
  }

  const fifth = await openUser(edge.url, adaId, 5)
  const replaced = (await listDevices(fifth)).find(({ replacedAt }) => replacedAt)
  await removeDevice(fifth, replaced?.id ?? '')
  expect(await codeOf((await openClient(edge.url, stolen)).room(newRoom()).ready)).toBe(
    'not-allowed',
  )
})

it('refuses an enrolment whose body was held back until its token had been revoked', async () => {
  const adaId = newUser('ada')
  const thief = await open(adaId, 1, await fixedToken(adaId))
  const body = JSON.stringify({ device: await deviceOf(thief), replaces: [] })
  const headers = deviceHeaders(await getUsers(thief).deviceCredentials())
  ignoreRefusals()

  const { fetch } = globalThis
  const refusals: string[] = []
  const revokeThenSend = async (controller: ReadableStreamDefaultController) => {
    controller.enqueue(utf8(' '))
    await sleep(500)
    await createBackend({ TOKEN_SECRET }, { edge: edge.url }).revoke(adaId)
    controller.enqueue(utf8(body))
    controller.close()
  }

  vi.spyOn(globalThis, 'fetch').mockImplementation(async (url, init) => {
    if (init?.body !== body || refusals.length > 0) {
      return fetch(url, init)
    }

    const slowInit = {
      ...init,
      body: new ReadableStream({ start: revokeThenSend }),
      duplex: 'half',
    }
    const response = await fetch(url, slowInit)
    refusals.push((await response.clone().json()).error?.code)
    return response
  })

  const { edge: access } = getFeatureHost(thief, 'users')
  await codeOf(requestDirectory(access, 'v1/users/me', { method: 'PUT', headers, body }))
  expect(refusals).toEqual(['token-expired'])
})

it('lets a restricted token replace an identity only if it says so', async () => {
  const bobId = newUser('bob')
  const bob = await openUser(edge.url, bobId, 1, { access: { rooms: ['lobby'] } })
  const replace = (access: Access) =>
    openUser(edge.url, bobId, 2, { version: 2, access, replace: { identity: true } })
  const restrictions: Access[] = [
    { rooms: ['lobby'] },
    { documents: [] },
    { readOnly: ['*'] },
    { rights: ['join'] },
    { mayReplaceIdentity: false },
  ]

  for (const access of restrictions) {
    expect(await codeOf(replace(access))).toBe('not-allowed')
  }

  const moveDocuments = vi.fn()
  const secret = () => secretOf(bobId, 2)
  const replacing = runReplacement(bob, { secret }, async () => moveDocuments)
  expect(await codeOf(replacing)).toBe('not-allowed')
  expect(moveDocuments).not.toHaveBeenCalled()
  expect((await replace({ rooms: ['lobby'], mayReplaceIdentity: true })).userId).toBe(bobId)
})

it('shows a token only as much of the directory as it needs', async () => {
  const bobId = newUser('bob')
  const bob = await openUser(edge.url, bobId)
  const lookUp = async (access: Access) => {
    const users = getUsers(await openClient(edge.url, withAccess(access)))
    const userId = await users.findUserId(bob.id)
    return [
      userId,
      await users.requireRecord(bobId).then(
        ({ id }) => id,
        ({ code }) => code,
      ),
    ]
  }

  const userId = newUser()
  expect(await lookUp({ rooms: [], documents: [], rights: ['presence'] })).toEqual([
    undefined,
    'not-allowed',
  ])
  expect(await lookUp({ rights: ['join', 'send'] })).toEqual([undefined, 'not-allowed'])
  expect(await lookUp({ userId, rights: ['join'], documents: [] })).toEqual([undefined, bob.id])
  expect(await lookUp({ userId, rights: ['join'] })).toEqual([bobId, bob.id])
  expect(await lookUp({ rights: ['mail'] })).toEqual([bobId, bob.id])
})

it('binds a verified user to the pinned key, whatever the edge says in a room', async () => {
  const [adaId, bobId, name] = [newUser('ada'), newUser('bob'), newRoom()]
  const [first] = [await open(adaId), await open(bobId)]
  await verifyUser(first, bobId, (await findUser(first, bobId)).safetyNumber)
  await first.close()
  const realFetch = fetch
  vi.spyOn(globalThis, 'fetch').mockImplementation(async (url, init) =>
    String(url).includes(`userId=${bobId}`)
      ? Response.json({ error: { code: 'not-allowed' } }, { status: 403 })
      : realFetch(url, init),
  )

  const [ada, fake] = [await open(adaId), await openClient(edge.url, withAccess({ userId: bobId }))]
  await fake.room(name).ready
  const room = await ada.room(name).ready
  expect(room.peers).toEqual([])
  const [received, stolen, to] = [inboxOf(ada), inboxOf(fake), { userId: bobId }]
  await expect(ada.channel('dm').send('secret', { to })).rejects.toThrow()
  expect(await codeOf(ada.channel('dm').request('secret', { to }))).toBe('peer-unreachable')
  expect(await codeOf(room.channel('dm').send('secret', { to }))).toBe('peer-unreachable')
  await expect(fake.channel('dm').send('I am Bob', { to: ada.id })).rejects.toThrow()
  expect({ received, stolen }).toEqual({ received: [], stolen: [] })

  // An honest edge names no users in the rooms of features, so we play one that does.
  const group = `waypost/group/${name}`
  const seen = Promise.withResolvers<unknown>()
  meet(getFeatureHost(ada, 'test'), group, {
    accept: async ({ id, access }) => {
      if (id === fake.id) {
        seen.resolve(access)
      }

      return false
    },
  })

  const connection = [...peeringOf(ada).connections].find((each) => each.name === group)!
  const { roster } = connection.machine
  const setAccess = roster.setAccess.bind(roster)
  roster.setAccess = (frame) => setAccess({ ...frame, user: JSON.stringify(to) })

  meet(getFeatureHost(fake, 'test'), group)
  expect(await seen.promise).toEqual({
    denied: 255,
    user: '',
    isImpostor: true,
    stated: expect.objectContaining({ userId: to.userId }),
  })
})

it("does not take a peer for a user when the edge lists the user's key under that peer's connection id", async () => {
  const [bobId, lobby, name] = [newUser('bob'), newRoom(), newRoom()]
  const [ada, bob] = [await open(newUser('ada')), await open(bobId)]
  await findUser(ada, bobId)
  const eve = await openClient(edge.url, withAccess({}))
  const [room] = await Promise.all([
    ada.room(lobby).ready,
    eve.room(lobby).ready,
    ada.room(name).ready,
  ])
  await expect.poll(() => room.peers.length).toBe(1)
  const received = inboxOf(ada)
  eve.channel('dm').on('message', () => 'Eve has read it')

  // We play the edge, and announce Bob's real key and user id in the second room, but with Eve's
  // connection id.
  const { machine, listener } = peeringOf(ada).findConnection(name)!
  const [{ session }, { bytes: peer }] = [
    getClient(eve).parts.identity,
    getClient(bob).parts.identity,
  ]
  machine.roster.setAccess({
    kind: 'access',
    session,
    denied: 0,
    user: JSON.stringify({ userId: bobId }),
  })

  for (const event of machine.roster.apply({
    address: 99,
    peer,
    session,
    state: 'connected',
    sinceMs: 1,
    changedAtMs: 1,
    mark: { number: 0, seenAtMs: 0 },
    credentials: new Uint8Array(),
    metadata: new Uint8Array(),
  })) {
    listener(event)
  }

  await eve.channel('dm').send('I am Bob', { to: ada.id })
  const answer = await ada
    .channel('dm')
    .request('secret', { to: { userId: bobId }, timeoutMs: 1_000 })
    .catch(({ code }) => code)
  expect(answer).toBe('timeout')
  expect(received).toEqual([['I am Bob', room.peers[0]?.userId]])
  expect(room.peers[0]?.userId).not.toBe(bobId)
})

it('shares its pins with the other clients of a directory in Node', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const [first, second] = [await open(adaId), await openUser(edge.url, adaId)]
  await openUser(edge.url, bobId)

  await verifyUser(first, bobId, (await findUser(first, bobId)).safetyNumber)
  await expect.poll(() => getUsers(second).pins.table.get(bobId)?.isVerified).toBe(true)
})

it('keeps the outbox when secret() gives a wrong answer', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const [first, received] = [await open(adaId), inboxOf(await open(bobId))]
  await findUser(first, bobId)
  await first.close()
  const offline = await openUser(edge.url, adaId, 1, withOutage)
  await codeOf(offline.channel('dm').send('unsent', { to: { userId: bobId }, timeoutMs: 500 }))
  await expect.poll(() => reportOf(offline).mail?.outbox).toBe(1)

  // An edge can simply assert this.
  const closed = closeCodeOf(offline)
  getUsers(offline).closeIfFatal(identityError('identity-replaced', 'a lie'))
  await closed

  for (const version of [7, 8]) {
    expect(await codeOf(openUser(edge.url, adaId, 1, { version }))).toBe('identity-conflict')
  }

  await open(adaId)
  await expect.poll(() => received).toEqual([['unsent', adaId]])
})
