// Tests `waypost/server` from Node, against a real edge whose backend is killed and restarted.

import { mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import {
  type Backend,
  createBackend,
  createIdentitySecret,
  createToken,
  SERVER_USER_ID,
} from '../../../client/features/server/index.ts'
import { findUser, listDevices, verifyUser } from '../../../client/features/users/api.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { PrekeyPublisher } from '../../../client/mail/keys/prekeys.ts'
import { codeOf, newRoom } from '../../support/clients/clients.ts'
import { CLOSED, TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { deviceDirectory, IDENTITY_SECRET, newUser, openUser } from '../../support/clients/users.ts'
import { ADMIN_TOKEN, runCli } from '../../support/servers/cli.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { Browser } from './logins/login-app.ts'

const vars = { ...CLOSED, ADMIN_TOKEN, IDENTITY_SECRET }
let edge: LocalEdge
let backend: Backend

beforeAll(async () => {
  edge = await LocalEdge.start({ vars })
  backend = createBackend({ TOKEN_SECRET, IDENTITY_SECRET }, { edge: edge.url })
})
afterAll(() => edge.stop())

function inboxOf(waypost: ReadyWaypost) {
  const received: { message: unknown; from: string | undefined }[] = []
  waypost.channel('alerts').on('message', (message, { from }) => {
    received.push({ message, from: from.userId })
  })

  return received
}

const fromServer = (message: unknown) => ({ message, from: SERVER_USER_ID })

describe('mail', () => {
  it('reaches a user at the first login, and goes on reaching that device', async () => {
    const bob = newUser('bob')
    await backend.send('alerts', { at: new Date(5) }, { to: { userId: bob } })

    const waypost = await openUser(edge.url, bob)
    const inbox = inboxOf(waypost)
    await backend.send('alerts', 'second', { to: { userId: bob } })

    await expect.poll(() => inbox).toEqual([{ at: new Date(5) }, 'second'].map(fromServer))
    expect(await listDevices(waypost)).toHaveLength(1)
  })

  it('waits for a user whose only device has never opened mail', async () => {
    const bob = newUser('bob')

    // The edge would give the device in the first slot some seconds to open mail, so that one goes.
    const first = await openUser(edge.url, bob, 1, { features: [] })
    const second = await openUser(edge.url, bob, 2, { features: [] })
    await expect.poll(() => listDevices(second)).toHaveLength(2)
    await second.close()
    await first.signOut()

    await backend.send('alerts', 'Hi', { to: { userId: bob } })

    const inbox = inboxOf(await openUser(edge.url, bob, 2))
    await expect.poll(() => inbox).toEqual([fromServer('Hi')])
  })

  it('survives more restarts than an identity has devices, and concurrent calls', async () => {
    const bob = newUser('bob')
    const first = await openUser(edge.url, bob)
    await expect.poll(() => first.status().report).toMatchObject({ mail: { state: 'open' } })
    await first.close()

    const sent: string[] = []
    for (let round = 0; round < 6; round++) {
      const texts = ['a', 'b', 'c'].map((letter) => `${round}${letter}`)
      await Promise.all(texts.map((text) => backend.send('alerts', text, { to: { userId: bob } })))
      sent.push(...texts)
      await edge.kill()
      await edge.up()
    }

    const inbox = inboxOf(await openUser(edge.url, bob))
    await expect.poll(() => inbox.map(({ message }) => message).sort()).toEqual(sent)
  })

  it('comes from a key that a page can verify, and that outlasts a restart', async () => {
    const bob = newUser('bob')
    const waypost = await openUser(edge.url, bob)
    const inbox = inboxOf(waypost)
    await backend.send('alerts', 'before', { to: { userId: bob } })
    const { safetyNumber } = await findUser(waypost, SERVER_USER_ID)
    await verifyUser(waypost, SERVER_USER_ID, safetyNumber)

    await edge.kill()
    await edge.up()
    await backend.send('alerts', 'after', { to: { userId: bob } })
    await expect.poll(() => inbox).toEqual(['before', 'after'].map(fromServer))
  })

  it('cannot be answered', async () => {
    const ada = await openUser(edge.url, newUser('ada'))
    const reply = ada.channel('alerts').send('thanks', { to: { userId: SERVER_USER_ID } })
    expect(await codeOf(reply)).toBe('not-allowed')
  })
})

describe('users who have never logged in', () => {
  it('get mail and documents from a page, once the server has added them', async () => {
    const bob = newUser('bob')
    const logIn = async (userId: string) => {
      const browser = new Browser(edge.url, { TOKEN_SECRET, IDENTITY_SECRET })
      return (await browser.logIn(userId)).connect()
    }
    const ada = await logIn(newUser('ada'))
    const write = () => ada.channel('alerts').send('Hi', { to: { userId: bob } })
    expect(await codeOf(write())).toBe('user-unknown')

    await backend.addUsers([bob, ada.userId as string])
    await backend.addUsers([bob])
    await write()
    const notes = await openPrivateDocument(ada, 'notes').ready
    notes.doc.getText().insert(0, 'welcome')
    await notes.members.add({ userId: bob }, 'write')
    await notes.sync()
    await ada.close()

    const waypost = await logIn(bob)
    const inbox = inboxOf(waypost)
    const shared = await openPrivateDocument(waypost, notes.url).ready
    await expect.poll(() => shared.doc.getText().toString()).toBe('welcome')
    await expect.poll(() => inbox).toEqual([{ message: 'Hi', from: ada.userId }])
  })

  it.each(['a list', 'a function'])(
    'get mail and documents if the login handler knows them from %s',
    async (form) => {
      const [bob, carol] = [newUser('bob'), newUser('carol')]
      const team = [bob, carol]
      const knownUsers = form === 'a list' ? team : async (id: string) => team.includes(id)
      const logIn = (userId: string) =>
        new Browser(edge.url, { TOKEN_SECRET, IDENTITY_SECRET }).logIn(userId, { knownUsers })
      const browser = await logIn(newUser('ada'))
      const ada = await browser.connect()
      const write = (text: string, userId: string) =>
        ada.channel('alerts').send(text, { to: { userId } })

      await Promise.all([write('one', bob), write('two', bob)])
      const notes = await openPrivateDocument(ada, 'notes').ready
      await notes.members.add({ userId: carol }, 'write')

      expect(await codeOf(write('Hi', newUser('stranger')))).toBe('user-unknown')
      expect(browser.requests.filter(({ action }) => action === 'add-user')).toHaveLength(3)
      await ada.close()

      const inbox = inboxOf(await (await logIn(bob)).connect())
      await expect.poll(() => inbox.map(({ message }) => message)).toEqual(['one', 'two'])
      const shared = await openPrivateDocument(await (await logIn(carol)).connect(), notes.url)
        .ready
      expect(shared.role).toBe('write')
    },
  )

  it('are not added by a login that has ended, or under an id that no user can have', async () => {
    const knownUsers = vi.fn(() => true)
    const browser = new Browser(edge.url, { TOKEN_SECRET, IDENTITY_SECRET })
    await browser.logIn(newUser('mallory'), { knownUsers })
    const add = async (missingUserId: unknown) => {
      const answer = await browser.ask({ action: 'add-user', missingUserId } as never)
      return answer.status
    }

    for (const id of ['', SERVER_USER_ID, 'a\ud800']) {
      expect(await add(id)).toBe(200)
    }

    expect(await add({ $ne: '' })).toBe(400)
    await browser.ask({ action: 'sign-out' })
    expect(await add(newUser('bob'))).toBe(401)

    expect(knownUsers).not.toHaveBeenCalled()
  })

  it('are not added if `knownUsers` returns something that is merely truthy', async () => {
    const login = { userId: newUser('ada'), knownUsers: (async () => []) as never }
    const request = new Request('https://example.com/login', {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ action: 'add-user', userId: login.userId, missingUserId: 'made-up' }),
    })

    await expect(backend.authorize(request, login)).rejects.toThrow(/knownUsers must/)
  })

  it('get no secret if another id has the same UTF-8', async () => {
    await expect(backend.addUsers(['a\ud800'])).rejects.toThrow(TypeError)
  })

  it('never shows an identity secret to an edge that runs elsewhere', async () => {
    const [bob, carol] = [newUser('bob'), newUser('carol')]
    const bodies: string[] = []
    const realFetch = fetch
    const spy = vi.spyOn(globalThis, 'fetch').mockImplementation(async (request, init) => {
      bodies.push(request instanceof Request ? await request.clone().text() : '')
      return realFetch(request, init)
    })

    await backend.addUsers([bob])
    await backend.send('alerts', 'Hi', { to: { userId: carol } })
    spy.mockRestore()

    for (const userId of [bob, carol]) {
      const secret = await createIdentitySecret(IDENTITY_SECRET, { network: 'default', userId })
      expect(bodies.some((body) => body.includes(userId))).toBe(true)
      expect(bodies.some((body) => body.includes(secret))).toBe(false)
    }
  })
})

describe("a room's document", () => {
  it('keeps all concurrent edits, also across a kill', async () => {
    const room = newRoom()
    const push = (card: number) =>
      backend.editDocument(room, (doc) => doc.getArray('cards').push([card]))

    await Promise.all([1, 2, 3].map(push))
    await edge.kill()
    await edge.up()
    await push(4)

    const doc = await backend.readDocument(room)
    expect(doc.getArray('cards').toArray().sort()).toEqual([1, 2, 3, 4])
  })

  it('is not changed by a callback that throws', async () => {
    const room = newRoom()
    const editing = backend.editDocument(room, (doc) => {
      doc.getText().insert(0, 'half')
      throw new Error('of the application')
    })

    await expect(editing).rejects.toThrow('of the application')
    expect(await backend.editDocument(room, (doc) => doc.getText().length)).toBe(0)
  })
})

describe('nobody else can act as the server', () => {
  it("a wrong secret and a user's token are refused", async () => {
    const stranger = createBackend({ TOKEN_SECRET: `not ${TOKEN_SECRET}` }, { edge: edge.url })
    expect(await codeOf(stranger.online('lobby'))).toBe('not-allowed')

    const headers = { Authorization: `Bearer ${await createToken(TOKEN_SECRET, {})}` }
    const response = await fetch(`${edge.url}/v1/server/jobs`, { method: 'POST', headers })
    expect(response.status).toBe(401)
  })

  it("no token can carry the server's user id", async () => {
    const creating = createToken(TOKEN_SECRET, { userId: SERVER_USER_ID })
    await expect(creating).rejects.toThrow('reserved')
  })
})

it('the alarm sends what was in the outbox when the edge was killed', async () => {
  // A device that has published no prekeys cannot be written to yet.
  const publish = vi.spyOn(PrekeyPublisher.prototype, 'publish').mockRejectedValue(new Error('off'))
  const bob = newUser('bob')
  await (await openUser(edge.url, bob)).close()
  publish.mockRestore()

  // Messages are stored in order, so the first is on disk once the second has been sent.
  const ada = newUser('ada')
  await backend.addUsers([ada])
  const stuck = codeOf(backend.send('alerts', 'stuck', { to: { userId: bob } }))

  for (const text of ['one', 'two']) {
    await backend.send('alerts', text, { to: { userId: ada } })
  }

  await edge.kill()
  expect(await stuck).toBe('edge-unreachable')

  await edge.up()
  const inbox = inboxOf(await openUser(edge.url, bob))
  await expect.poll(() => inbox, { timeout: 40_000 }).toEqual([fromServer('stuck')])
})

it('a backup restores the backend, which goes on where it was', async () => {
  const [room, bob] = [newRoom(), newUser('bob')]
  await backend.editDocument(room, (doc) => doc.getText().insert(0, 'kept'))
  await backend.send('alerts', 'before', { to: { userId: bob } })

  const folder = deviceDirectory(1)
  mkdirSync(folder, { recursive: true })
  const file = join(folder, 'backup.gz')
  expect(await runCli(['backup', edge.url, file])).toMatchObject({ code: 0 })

  await edge.kill()

  for (const name of readdirSync(edge.objects)) {
    rmSync(join(edge.objects, name), { recursive: true })
  }

  await edge.up()
  expect(await runCli(['restore', edge.url, file])).toMatchObject({ code: 0 })

  expect((await backend.readDocument(room)).getText().toString()).toBe('kept')
  await backend.send('alerts', 'after', { to: { userId: bob } })
  const inbox = inboxOf(await openUser(edge.url, bob))
  await expect.poll(() => inbox).toEqual(['before', 'after'].map(fromServer))
})
