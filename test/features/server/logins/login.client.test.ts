// Tests the option `auth` against `backend.authorize()`. login-theft.client.test.ts covers stolen
// devices, and login.browser.test.ts covers pages.

import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Storage } from '../../../../client/core/identity/storage.ts'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { getUsers } from '../../../../client/features/users/index.ts'
import type { LoggedInWaypost } from '../../../../client/index.ts'
import { getClient } from '../../../../client/runtime/client.ts'
import {
  listDevices,
  removeDevice,
  replaceIdentity,
  signOutEverywhere,
} from '../../../../client/users.ts'
import { codeOf } from '../../../support/clients/clients.ts'
import { connect } from '../../../support/clients/connect.ts'
import { connectInNode } from '../../../support/clients/node-client.ts'
import { reportOf } from '../../../support/clients/report.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { closeErrorOf, newUser } from '../../../support/clients/users.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser, SECRETS } from './login-app.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

const loggedIn = (userId: string, access = {}) => new Browser(edge.url).logIn(userId, access)

describe('a page load', () => {
  it('asks the handler once for a room, three documents and mail, and for the secret only the first time', async () => {
    const adaId = newUser('ada')
    const browser = await loggedIn(adaId)

    for (const _load of ['first', 'second']) {
      const waypost = await browser.connect()
      const opening = ['a', 'b', 'c'].map((name) => openPrivateDocument(waypost, name).ready)
      await waypost.room('acme/board').ready
      await Promise.all((await Promise.all(opening)).map((document) => document.sync()))
      await expect.poll(() => reportOf(waypost).mail?.state).toBe('open')

      expect(waypost.userId).toBe(adaId)
      await waypost.close()
    }

    expect(browser.requests.map(({ wantsSecret }) => wantsSecret)).toEqual([true, false])
    expect(await browser.ask({ action: 'connect' })).not.toHaveProperty('secret')
  })

  it('asks again for a room that its token does not list', async () => {
    const browser = await loggedIn(newUser())
    const waypost = await browser.connect()
    expect(await codeOf(waypost.room('new-team').ready)).toBe('not-allowed')

    Object.assign(browser.session ?? {}, { rooms: ['new-team'] })

    expect(await codeOf(waypost.room('new-team').ready)).toBe('none')
  })

  it('starts offline as the last user, unless there is none', async () => {
    const adaId = newUser('a user id with spaces, ü')
    const [laptop, phone] = [await loggedIn(adaId), await loggedIn(adaId)]
    const before = await laptop.connect()
    await before.close()
    laptop.isOffline = phone.isOffline = true

    const offline = await laptop.connect()

    expect(offline).toMatchObject({ id: before.id, userId: adaId })
    expect(await codeOf(phone.connect())).toBe('edge-unreachable')

    laptop.isOffline = false
    await offline.room('acme/board').ready
  })

  it('keeps trying on a new device while the handler is down, and then joins', async () => {
    const adaId = newUser('ada')
    const browser = await loggedIn(adaId)
    browser.isOffline = true

    const waypost = browser.createClient()
    const room = waypost.room('acme/board')
    const states: unknown[] = []
    room.on('state', (state, error) => states.push([state, error?.code]))
    const joining = room.ready

    await expect.poll(() => room.error?.message).toContain('the login handler failed')
    expect([waypost.state, waypost.error, waypost.id]).toEqual(['offline', room.error, undefined])

    browser.isOffline = false
    await joining

    expect(waypost).toMatchObject({ state: 'online', error: undefined, userId: adaId })
    expect(states).toEqual([
      ['offline', 'edge-unreachable'],
      ['online', undefined],
    ])
  })

  it("knows the user's claims before any join, follows them, and has them offline", async () => {
    const browser = await loggedIn(newUser(), { claims: { role: 'editor' } })
    const waypost = (await browser.connect()) as LoggedInWaypost
    expect(waypost.claims).toEqual({ role: 'editor' })

    let announced: unknown
    waypost.on('status', () => {
      announced = waypost.claims
    })
    await waypost.room('acme/board').ready
    Object.assign(browser.session ?? {}, { claims: { role: 'viewer' } })
    await browser.backend.revoke(waypost.userId)
    await expect.poll(() => announced).toEqual({ role: 'viewer' })
    await expect.poll(() => waypost.status().online).toBe(true)
    await waypost.close()

    browser.isOffline = true
    expect(await browser.connect()).toHaveProperty('claims', { role: 'viewer' })
  })

  it('does not start offline without the claims that the handler gave', async () => {
    const browser = await loggedIn(newUser(), { claims: { role: 'editor' } })
    const waypost = await browser.connect()
    const storage = getClient(waypost).parts.storage as Storage
    await expect.poll(() => storage.get('login/claims')).toBeDefined()
    await storage.commit(new Map([['login/claims', undefined]]))
    await waypost.close()

    browser.isOffline = true
    expect(await codeOf(browser.connect())).toBe('edge-unreachable')
  })

  it.each([
    [302, 'not-allowed', 'the login handler answered with a redirect'],
    [500, 'edge-unreachable', 'the login handler answered 500'],
  ])('names the cause if the handler answers %i', async (status, code, message) => {
    const auth = async () => new Response(null, { status })

    await expect(new Browser(edge.url).connect({ auth })).rejects.toMatchObject({
      code,
      message: expect.stringContaining(message),
    })
  })

  it('knows its user before it has ever reached the edge', async () => {
    const browser = await loggedIn(newUser())
    const options = { auth: browser.auth, directory: browser.directory }

    const waypost = await connect('http://127.0.0.1:1', options)
    onTestFinished(() => waypost.close())

    expect(waypost.userId satisfies string).toBe(browser.session?.userId)
  })

  it('rejects with signed-out if nobody is logged in', async () => {
    expect(await codeOf(new Browser(edge.url).connect())).toBe('signed-out')
  })

  it('calls onSignedOut if nobody is logged in and when the login ends, but not on close()', async () => {
    const onSignedOut = vi.fn()
    await codeOf(new Browser(edge.url).connect({ onSignedOut }))
    expect(onSignedOut).toHaveBeenCalledTimes(1)

    const browser = await loggedIn(newUser())
    await (await browser.connect({ onSignedOut })).close()
    expect(onSignedOut).toHaveBeenCalledTimes(1)

    await (await browser.connect({ onSignedOut })).signOut()
    expect(onSignedOut.mock.calls).toMatchObject([
      [{ code: 'signed-out' }],
      [{ code: 'signed-out' }],
    ])
  })

  it('gives the next user of a browser another identity, and closes the page of the first', async () => {
    const [adaId, bobId] = [newUser('ada'), newUser('b'.repeat(100))]
    const browser = await loggedIn(adaId)
    const ada = await browser.connect()
    const closed = closeErrorOf(ada)

    await browser.logIn(bobId)
    const bob = await browser.connect()
    await codeOf(ada.room('elsewhere').ready)

    expect(bob.userId).toBe(bobId)
    expect(bob.id).not.toBe(ada.id)
    expect(await closed).toMatchObject({ code: 'signed-out' })

    // Ada's page must not be able to end Bob's login.
    await ada.signOut()
    expect((await browser.ask({ action: 'sign-out', userId: adaId })).userId).toBe(bobId)
    await bob.room('acme/board').ready
  })

  it('takes the secret from the page if the server has none', async () => {
    const adaId = newUser('ada')
    const open = () => new Browser(edge.url, { TOKEN_SECRET }).logIn(adaId)
    const [laptop, phone] = [await open(), await open()]
    const asked: boolean[] = []
    const passkey = (byte: number) => ({
      secret({ isNew }: { isNew: boolean }) {
        asked.push(isNew)
        return new Uint8Array(32).fill(byte)
      },
    })

    expect(await codeOf(laptop.connect())).toBe('secret-failed')
    const { id } = await laptop.connect(passkey(1))
    expect(await codeOf(phone.connect(passkey(2)))).toBe('identity-conflict')

    expect((await phone.connect(passkey(1))).id).toBe(id)
    expect(asked).toEqual([true, false, false])
  })

  it('refuses a secret from the page if the server has one too', async () => {
    const browser = await loggedIn(newUser())

    await expect(
      browser.connect({ secret: () => new Uint8Array(32).fill(1) }),
    ).rejects.toMatchObject({
      code: 'identity-locked',
      reason: 'secret-failed',
      message: expect.stringContaining('IDENTITY_SECRET'),
    })
  })

  it('names a changed IDENTITY_SECRET, and works again with the former one', async () => {
    const adaId = newUser('ada')
    const { id } = await (await loggedIn(adaId)).connect()
    const changed = { ...SECRETS, IDENTITY_SECRET: `not ${SECRETS.IDENTITY_SECRET}` }
    const phone = await new Browser(edge.url, changed).logIn(adaId)

    await expect(phone.connect()).rejects.toMatchObject({
      code: 'identity-conflict',
      hint: expect.stringContaining('IDENTITY_SECRET'),
    })
    expect((await (await loggedIn(adaId)).connect({ directory: phone.directory })).id).toBe(id)
  })

  it('works with `waypost/node`', async () => {
    const { auth, directory, session } = await loggedIn(newUser())

    await using waypost = await connectInNode(edge.url, {
      auth,
      directory,
      tcp: false,
      webrtc: false,
    })

    expect(waypost.userId).toBe(session?.userId)
  })
})

describe('a client with `userId`', () => {
  /** Returns a browser that has stored the identity of this user, who is still logged in. */
  async function usedBy(userId: string): Promise<Browser> {
    const browser = await loggedIn(userId)
    await (await browser.connect({ userId })).close()
    return browser
  }

  it('closes with its rooms, and opens no identity, if the handler names another user', async () => {
    const browser = await usedBy(newUser('ada'))
    const onSignedOut = vi.fn()

    const waypost = browser.createClient({ userId: newUser('bob'), onSignedOut })

    expect(await codeOf(waypost.room('acme/board').ready)).toBe('signed-out')
    expect(waypost).toMatchObject({ state: 'closed', id: undefined, userId: undefined })
    await expect.poll(() => onSignedOut.mock.calls).toEqual([[waypost.error]])
  })

  it("waits for the handler instead of starting offline as the device's last user", async () => {
    const bobId = newUser('bob')
    const browser = await (await usedBy(newUser('ada'))).logIn(bobId)
    browser.isOffline = true

    const waypost = browser.createClient({ userId: bobId })
    const starting = waypost.ready

    await expect.poll(() => waypost.error?.code).toBe('edge-unreachable')
    expect(waypost).toMatchObject({ state: 'offline', id: undefined, userId: undefined })

    browser.isOffline = false
    expect((await starting).userId).toBe(bobId)
  })

  it('starts offline as that user, and closes once the handler names another', async () => {
    const adaId = newUser('ada')
    const browser = await (await usedBy(adaId)).logIn(newUser('bob'))
    browser.isOffline = true

    const waypost = await browser.connect({ userId: adaId })
    const closed = closeErrorOf(waypost)
    expect(waypost.userId).toBe(adaId)

    browser.isOffline = false
    await expect(waypost.room('acme/board').ready).rejects.toMatchObject({ code: 'signed-out' })
    expect(await closed).toMatchObject({ code: 'signed-out' })
  })
})

describe('the handler', () => {
  it.each([
    [405, { method: 'GET' }],
    [415, { method: 'POST', body: '{"action":"sign-out"}' }],
    [
      415,
      { method: 'POST', body: '{}', headers: { 'Content-Type': 'text/plain;application/json' } },
    ],
    [400, { method: 'POST', body: 'null', headers: { 'Content-Type': 'application/json' } }],
  ])('answers %i to a request that a form or an image could send', async (status, init) => {
    const { backend, session } = await loggedIn(newUser())

    const response = await backend.authorize(new Request('https://app.example', init), session)

    expect(response.status).toBe(status)
    expect(response.headers.get('Cache-Control')).toBe('no-store')
  })

  it('answers 400 to a userId that is not a string', async () => {
    const browser = await loggedIn(newUser())

    expect(await browser.ask({ action: 'connect', userId: 7 as never })).toEqual({ status: 400 })
  })

  it('forbids caching a grant, and rejects a login that is dated in the future', async () => {
    const browser = await loggedIn(newUser())
    const headers = { 'Content-Type': 'application/json' }
    const init = { method: 'POST', headers, body: '{"action":"connect"}' }
    expect((await browser.auth(init)).headers.get('Cache-Control')).toBe('no-store')

    await browser.logIn(newUser(), { loggedInAt: new Date(Date.now() * 1_000) })

    await expect(browser.auth(init)).rejects.toThrow('loggedInAt')
  })
})

describe('ending a login', () => {
  it('signs out only if the login can be ended, and leaves the other logins alone', async () => {
    const adaId = newUser('ada')
    const [laptop, phone] = [await loggedIn(adaId), await loggedIn(adaId)]
    const [leaving, staying] = [await laptop.connect(), await phone.connect()]
    const login = { userId: adaId, loggedInAt: laptop.session?.loggedInAt as Date }

    laptop.isOffline = true
    expect(await codeOf(leaving.signOut())).toBe('edge-unreachable')
    expect(await laptop.backend.hasLoginEnded(login)).toBe(false)

    laptop.isOffline = false
    const closed = closeErrorOf(leaving)
    await leaving.signOut()

    expect(await closed).toMatchObject({ code: 'signed-out' })
    expect(await laptop.backend.hasLoginEnded(login)).toBe(true)
    expect(await codeOf(laptop.connect())).toBe('signed-out')
    expect(await listDevices(staying)).toMatchObject([{ isCurrent: true }])
  })

  it.each(['missing', 'always now'])(
    'signs out only after the application, if `loggedInAt` is %s',
    async (time) => {
      const browser = await loggedIn(newUser('ada'), { loggedInAt: undefined })
      if (time === 'always now') {
        let timeMs = Date.now()
        Object.defineProperty(browser.session, 'loggedInAt', { get: () => new Date(timeMs++) })
      }

      const waypost = await browser.connect()

      expect(await codeOf(waypost.signOut())).toBe('unsupported')
      expect(await listDevices(waypost)).toMatchObject([{ isCurrent: true }])

      browser.session = undefined
      await waypost.signOut()
    },
  )

  it('renews no socket with the token that signing out has revoked', async () => {
    const browser = await loggedIn(newUser())
    const waypost = await browser.connect()
    await waypost.room('acme/board').ready
    const notes = await openPrivateDocument(waypost, 'notes').ready
    await notes.sync()
    const spy = vi.spyOn(globalThis, 'fetch')
    onTestFinished(() => spy.mockRestore())

    await waypost.signOut()

    const urls = spy.mock.calls.map(([url]) => String(url))
    expect(urls.filter((url) => url.includes('/lease?'))).toEqual([])
  })

  it('does not report a sign-out if the handler lets the user in afterwards', async () => {
    const adaId = newUser('ada')
    const browser = await loggedIn(adaId)
    const auth = async (init: RequestInit) => {
      const response = await browser.auth(init)
      if (JSON.parse(init.body as string).action === 'sign-out') {
        await browser.logIn(adaId)
      }

      return response
    }

    const waypost = await browser.connect({ auth })

    expect(await codeOf(waypost.signOut())).toBe('unsupported')
  })

  it('tells the logins before and after signing out everywhere apart, in whole seconds', async () => {
    const userId = newUser('ada')
    const thisSecond = () => ({ loggedInAt: new Date(Math.floor(Date.now() / 1_000) * 1_000) })
    const before = await loggedIn(userId, thisSecond())

    await before.backend.signOutEverywhere(userId)
    const after = await loggedIn(userId, thisSecond())

    expect(await before.ask({ action: 'connect' })).toMatchObject({ status: 401 })
    expect(await after.ask({ action: 'connect' })).toMatchObject({ status: 200 })
  })

  it('lets a removed device back in after a new login, with its data and its mail', async () => {
    const adaId = newUser('ada')
    const [laptop, phone] = [await loggedIn(adaId), await loggedIn(adaId)]
    const [ada, removed] = [await laptop.connect(), await phone.connect()]
    const bob = await (await loggedIn(newUser('bob'))).connect()
    const send = (text: string) => bob.channel('dm').send(text, { to: { userId: adaId } })
    const received: unknown[] = []
    removed.channel('dm').on('message', (text) => void received.push(text))
    await expect.poll(() => reportOf(removed).mail?.state).toBe('open')
    await send('before')
    await expect.poll(() => received).toEqual(['before'])

    const deviceId = await getUsers(removed).deviceId()
    const closed = closeErrorOf(removed)
    await removeDevice(ada, deviceId)

    // Either the mailbox or the login handler tells the device first, and only one gives a reason.
    expect(await closed).toMatchObject({ code: 'signed-out' })

    const returned = await (await phone.logIn(adaId)).connect()
    returned.channel('dm').on('message', (text) => void received.push(text))
    await expect.poll(() => reportOf(returned).mail?.state).toBe('open')
    await send('after')

    await expect.poll(() => received).toEqual(['before', 'after'])
    expect(await getUsers(returned).deviceId()).toBe(deviceId)
    expect(await listDevices(ada)).toHaveLength(2)
  })

  it.each(['a page', 'the server'])('signs out everywhere from %s', async (caller) => {
    const adaId = newUser('ada')
    const [laptop, phone] = [await loggedIn(adaId), await loggedIn(adaId)]
    const clients = [await laptop.connect(), await phone.connect()] as const
    const closed = Promise.all(clients.map(closeErrorOf))
    await Promise.all(clients.map((each) => each.room('acme/board').ready))

    await (caller === 'a page'
      ? signOutEverywhere(clients[0])
      : laptop.backend.signOutEverywhere(adaId))

    expect(await closed).toMatchObject([{ code: 'signed-out' }, { code: 'signed-out' }])
    expect(await codeOf(phone.connect())).toBe('signed-out')
    expect((await (await phone.logIn(adaId)).connect()).id).toBe(clients[0].id)
  })

  it('closes only the rooms that a revoked user has lost', async () => {
    const adaId = newUser('ada')
    const browser = await loggedIn(adaId)
    const waypost = await browser.connect()
    const [lost, kept] = [
      await waypost.room('acme/lost').ready,
      await waypost.room('acme/kept').ready,
    ]

    Object.assign(browser.session ?? {}, { rooms: ['acme/kept'] })
    await browser.backend.revoke(adaId)

    await expect.poll(() => lost.error?.code).toBe('not-allowed')
    await expect.poll(() => kept.state).toBe('online')
  })

  it('says so if it cannot be done without `loggedInAt`', async () => {
    const adaId = newUser('ada')
    const open = () => loggedIn(adaId, { loggedInAt: undefined })
    const browser = await open()
    const [laptop, phone] = [await browser.connect(), await (await open()).connect()]

    expect(await codeOf(removeDevice(laptop, await getUsers(phone).deviceId()))).toBe('unsupported')
    expect(await codeOf(replaceIdentity(laptop))).toBe('unsupported')
    expect(await codeOf(signOutEverywhere(laptop))).toBe('unsupported')
    expect(await codeOf(browser.backend.signOutEverywhere(adaId))).toBe('unsupported')
    await laptop.room('acme/board').ready
  })
})
