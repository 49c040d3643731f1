// Tests the hooks of the optional features in Chromium, with React's StrictMode enabled.
// test/examples/workspace.build.test.ts covers files, members and the lists of documents and
// devices, and team-chat.browser.test.ts covers feeds.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { attachments } from '../../../client/attachments.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { createIdentitySecret, createToken } from '../../../client/features/server/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { listDevices, removeDevice } from '../../../client/features/users/api.ts'
import { bundleClient } from '../../../scripts/client-bundle.ts'
import { featureOf } from '../../../scripts/layout.ts'
import { repositoryPath } from '../../../scripts/paths.ts'
import { openClient } from '../../support/clients/clients.ts'
import { CLOSED, TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { newUser, openUser, secretOf } from '../../support/clients/users.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { reactPageScript } from '../../support/pages/page-script.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { Browser } from '../server/logins/login-app.ts'

const returnTo = (page: Page) => page.evaluate("dispatchEvent(new Event('focus'))")

describe('a component', () => {
  let edge: LocalEdge
  let browser: TestBrowser
  let script = ''

  beforeAll(async () => {
    ;[edge, browser, script] = await Promise.all([
      LocalEdge.start({ vars: { AGREEMENT_ROOMS: 'vote-*' } }),
      TestBrowser.launch(),
      reactPageScript('test/features/react/features-app.ts'),
    ])
  })

  afterEach(() => browser?.closePages())
  afterAll(() => browser?.close().then(() => edge.stop()))

  async function open(url = edge.url) {
    const page = await browser.page()
    await page.addScriptTag({ content: script })
    const render = (component: string, name?: string, count = 1) =>
      page.evaluate(`app.render('${component}', ${JSON.stringify({ edge: url, name })}, ${count})`)
    const shows = (...texts: string[]) =>
      expect.poll(() => page.locator('button').allTextContents()).toEqual(texts)

    return { page, render, shows }
  }

  it('shares a document with another, follows its name and content, and closes it when unmounted', async () => {
    const { page, render, shows } = await open()
    let openSockets = 0
    page.on('websocket', (socket) => {
      if (!socket.url().includes('/documents/')) {
        return
      }

      openSockets++
      socket.on('close', () => openSockets--)
    })

    await render('Notes', undefined, 2)
    await shows('undefined: undefined', 'undefined: undefined')
    await render('Notes', 'first', 2)
    await shows('first: edge', 'first: edge')
    await page.locator('button').first().click()
    await shows('the first: edge', 'the first: edge')
    await render('Notes', 'second', 2)
    await shows('second: edge', 'second: edge')
    await expect.poll(() => openSockets).toBe(1)
    await page.evaluate('app.root.unmount()')
    await expect.poll(() => openSockets).toBe(0)
  })

  it("shows a document's attachment under an object URL, and releases that afterwards", async () => {
    const { page, render, shows } = await open()
    const ada = await openClient(edge.url)
    const photo = await (await openPrivateDocument(ada, 'album').ready).attach(
      new Blob(['a photo']),
    )
    const deleted = await attachments.upload(ada, new Blob(['another']))
    await attachments.delete(ada, deleted)
    const readUrl = () => page.evaluate("fetch(photoUrl).then((r) => r.text(), () => 'released')")

    await render('Photo', JSON.stringify(photo))
    await shows('blob: 1 undefined')
    expect(await readUrl()).toBe('a photo')

    await render('Photo', JSON.stringify(deleted))
    await shows('undefined 0 not-found')
    expect(await readUrl()).toBe('released')
  })

  it("keeps looking for a document's attachment that the edge does not have yet", async () => {
    const { render, shows } = await open()
    const album = await openPrivateDocument(await openClient(edge.url), 'album').ready
    const photo = await album.attach(new Blob(['a photo']))
    await album.detach(photo)

    await render('Photo', JSON.stringify({ ...photo, id: 'A'.repeat(22), type: 'image/png' }))
    await shows('undefined 0 waiting')

    await render('Photo', JSON.stringify(photo))
    await shows('undefined 0 not-found')

    await album.attach(photo)
    await shows('blob: 1 undefined')
  })

  it("shares cursors only while it is a member, and gets a copy without a reader's edits when promoted", async () => {
    const { page, render, shows } = await open()
    const board = await openPrivateDocument(await openClient(edge.url), 'board').ready
    const cursors = () => board.peers.map(({ presence }) => presence)
    board.doc.getText().insert(0, 'plan')
    board.updatePresence({ x: 1 })
    await render('Board', await board.members.invite('read'))
    await shows('read plan [1]')
    await page.click('button')
    await shows('read my plan [1]')
    await expect.poll(cursors).toEqual([{ x: 2, y: 3 }])
    const guest = board.members.list()[1]?.id as string
    await board.members.add(guest, 'write')
    await shows('write plan [1]')
    await board.members.remove(guest)
    await shows('undefined plan []')
    await expect.poll(cursors).toEqual([])
  })

  it("opens a room's document, and shows its edits", async () => {
    const { page, render, shows } = await open()
    await render('RoomNotes', 'team')
    await shows('write []')
    await page.click('button')
    await shows('write [ours]')
  })

  it("shows a topic's size and messages, and the client's status", async () => {
    const { render, shows } = await open()
    await render('News', 'news')
    await shows('true 1 ')
    await openTopic(await openClient(edge.url), 'news').send('Hello')
    await shows('true 2 Hello')
  })

  it('shows the decisions of an agreement that another component has open too', async () => {
    const { page, render, shows } = await open()
    await render('Owner', 'vote-1', 2)
    await shows('1 undefined', '1 undefined')
    await page.locator('button').first().click()
    await shows('1 ada', '1 ada')
  })

  it('gets the refusal of its client from every hook', async () => {
    const { render, shows } = await open()
    await render('Failing')
    await shows('not-allowed')
  })

  it('connects once the identity secret can be fetched, follows the user, and learns of a sign-out', async () => {
    const { page, render, shows } = await open()
    let status = 502
    await page.route('**/secret/*', async (route) => {
      const body = await createIdentitySecret('a secret of at least 32 characters', {
        network: 'default',
        userId: route.request().url(),
      })
      await route.fulfill({ status, body })
    })

    await render('Account', 'ada')
    await shows('offline secret-failed')
    status = 200
    await shows('online undefined')
    const ada = await page.evaluate('waypost.id')
    await render('Account', 'bob')
    await expect.poll(async () => (await page.evaluate('waypost?.id')) ?? ada).not.toBe(ada)
    await shows('online undefined')
    await page.click('button')
    await shows('closed signed-out')
    expect(await page.evaluate('waypost.signOut()')).toBeUndefined()
  })

  it('gets no documents or feeds once its client has signed out', async () => {
    const { page, render, shows } = await open()
    await render('Team', 'ada')
    await shows('online')
    await page.click('button')
    await shows('closed,') // The second state is that of the handles which are undefined.
  })

  it('lists the other people in a room, each of them once', async () => {
    const closed = await LocalEdge.start({ vars: CLOSED })
    onTestFinished(() => closed.stop())

    async function logIn(userId: string) {
      const app = await open(closed.url)
      const token = await createToken(TOKEN_SECRET, { userId })
      const secret = await createIdentitySecret(TOKEN_SECRET, { network: 'default', userId })
      await app.page.route('**/token', (route) => route.fulfill({ body: token }))
      await app.page.route('**/secret', (route) => route.fulfill({ body: secret }))
      await app.render('People', userId)
      return app
    }

    const ada = await logIn('ada')
    await ada.shows('[]')
    const bob = await logIn('bob')
    await bob.shows('[ada]')
    const adaAgain = await logIn('ada')
    await adaAgain.shows('[bob]')
    await bob.shows('[ada]')
  })

  it('reloads the devices after an outage, and signs a removed device out and in again', async () => {
    const closed = await LocalEdge.start({ vars: CLOSED })
    onTestFinished(() => closed.stop())
    const userId = newUser('ada')
    const laptop = await openUser(closed.url, userId)
    const { page, render, shows } = await open(closed.url)
    await page.route('**/token', async (route) =>
      route.fulfill({ body: await createToken(TOKEN_SECRET, { userId }) }),
    )
    await page.route('**/secret', async (route) => route.fulfill({ body: await secretOf(userId) }))

    // The hook does not retry a refusal, so only the end of the outage can load the list.
    await page.route(/v1\/devices/, (route) =>
      route.fulfill({ status: 403, json: { error: { code: 'not-allowed' } } }),
    )
    await render('Devices', userId)
    await shows('true failed')
    await page.context().setOffline(true)
    await shows('false failed')
    await page.unroute(/v1\/devices/)
    await page.context().setOffline(false)
    await shows('true 2')

    await removeDevice(
      laptop,
      (await listDevices(laptop)).find(({ isCurrent }) => !isCurrent)?.id ?? '',
    )
    await shows('closed device-removed')
    await render('Devices', userId, 0)
    await shows()
    await render('Devices', userId)
    await shows('closed device-removed')
    await page.click('button')
    await shows('true 2')
  })

  it('tells an ended login from an outage, and connects again once the user has logged in', async () => {
    const closed = await LocalEdge.start({ vars: CLOSED })
    onTestFinished(() => closed.stop())
    const userId = newUser('ada')
    const { page, render, shows } = await open(closed.url)
    let status = 200
    await page.route('**/token', async (route) =>
      route.fulfill({ status, body: await createToken(TOKEN_SECRET, { userId }) }),
    )
    await page.route('**/secret', async (route) => route.fulfill({ body: await secretOf(userId) }))
    await render('Login', userId)
    await shows('true undefined')
    await render('Login', userId, 0)
    await shows()
    status = 401
    await render('Login', userId)
    await shows('false not-allowed')
    status = 200
    await page.click('button')
    await shows('true undefined') // Only the mailbox has a socket, so mail works again.
  })

  it('opens what was refused once the user has access again', async () => {
    const closed = await LocalEdge.start({ vars: CLOSED })
    onTestFinished(() => closed.stop())
    const userId = newUser('ada')
    const server = await new Browser(closed.url).logIn(userId, { claims: { role: 'editor' } })
    const { page, render, shows } = await open(closed.url)

    let isSuspended = false
    let isOffline = false
    await page.route('**/login', async (route) => {
      if (isOffline) {
        return route.abort()
      }

      const body = route.request().postData()
      const headers = { 'Content-Type': 'application/json' }
      const response = await server.auth({ method: 'POST', headers, body })
      await route.fulfill({ status: isSuspended ? 403 : 200, body: await response.text() })
    })

    const grant = (access: object) => Object.assign(server.session ?? {}, access)
    await render('Member')
    await shows('editor, room: online, board: online write')

    grant({ rooms: [], claims: { role: 'guest' } })
    await server.backend.revoke(userId)
    await shows('guest, room: not-allowed, board: not-allowed undefined')

    // An attempt that is refused again changes nothing on the page.
    await page.evaluate('app.shown.clear()')
    await Promise.all([page.waitForResponse('**/login'), returnTo(page)])
    await page.waitForTimeout(500)
    expect(await page.evaluate('[...app.shown]')).toEqual([])

    const showsOnReturn = (text: string) =>
      expect.poll(() => returnTo(page).then(() => page.textContent('button'))).toBe(text)

    grant({ rooms: ['acme/*'], claims: { role: 'editor' } })
    await server.backend.revoke(userId)
    await shows('editor, room: online, board: online write')

    isSuspended = true
    await server.backend.revoke(userId)
    await shows('not-allowed')

    // A laptop that wakes up is offline at first, and an offline start must not undo the refusal.
    isOffline = true
    await page.evaluate('app.shown.clear()')
    await Promise.all([page.waitForEvent('requestfailed'), returnTo(page)])
    await page.waitForTimeout(1_000)
    expect(await page.evaluate('[...app.shown]')).toEqual([])

    isOffline = false
    isSuspended = false
    await showsOnReturn('editor, room: online, board: online write')

    const admin = await new Browser(closed.url).logIn(newUser('bob'))
    const notes = await openPrivateDocument(await admin.connect(), 'notes').ready
    await notes.members.add({ userId }, 'write')
    await render('Member', notes.url)
    await shows('editor, room: online, board: online write')
    await notes.members.remove({ userId })
    await shows('editor, room: online, board: removed undefined')
    await notes.members.add({ userId }, 'read')
    await showsOnReturn('editor, room: online, board: online read')
  })
})

it('waypost/react is a client module, and loads Yjs and the other optional features only on demand', async () => {
  const entries = { index: 'client/index.ts', react: 'client/react.ts' }
  const files = await bundleClient({ entries, chunkNames: '[name].js', use: 'package' })
  const loaded = new Set(['react.js'])
  const modules: string[] = []

  for (const name of loaded) {
    const file = files.find(({ fileName }) => fileName === name)
    modules.push(...(file?.moduleIds ?? []))

    for (const imported of file?.imports ?? []) {
      loaded.add(imported)
    }
  }

  expect(files.find(({ fileName }) => fileName === 'react.js')?.code).toMatch(/^.use client.;/)
  expect(loaded).toContain('react')
  expect(loaded).not.toContain('yjs')
  const inClient = modules.map(repositoryPath).filter((path) => path.startsWith('client/'))
  expect(new Set(inClient.flatMap((path) => featureOf(path) ?? []))).toEqual(new Set(['react']))
  expect(files.flatMap(({ imports }) => imports)).toContain('yjs')
})
