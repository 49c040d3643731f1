// A page that Vite has built from the package reopens its documents while the core and the
// JavaScript cryptography are withheld.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { createIdentitySecret, createToken } from '../../../../client/core/login/create-token.ts'
import { listDevices, removeDevice } from '../../../../client/users.ts'
import { sleep } from '../../../../protocol/core/base/promises.ts'
import { newRoom, openClient } from '../../../support/clients/clients.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { deviceDirectory, newUser } from '../../../support/clients/users.ts'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { ChatPage } from '../../../support/pages/chat-page.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser } from '../../server/logins/login-app.ts'

const APP = `import { createClient } from 'waypost'
import { openDocument, openPrivateDocument } from 'waypost/documents'

const { client, room, password, name, usesReact } = JSON.parse(decodeURIComponent(location.search.slice(1)))
const { token, secret, ...rest } = client
const user = token && { token: () => token, identity: { name: 'ada', secret: () => secret } }
const settings = { edge: location.hash.slice(1), ...user, ...rest }
const show = (notes) => Object.assign(globalThis, { notes, text: notes.doc.getText() })
const open = () => room ? openDocument(waypost.room(room, { password })) : openPrivateDocument(waypost, name)
Object.assign(globalThis, { open, openPrivateDocument, errors: [] })
addEventListener('error', ({ error }) => errors.push(error.code))

if (usesReact) {
  Promise.all([import('react'), import('react-dom/client'), import('waypost/react')]).then(render)
} else {
  globalThis.waypost = createClient(settings)
}
if (!usesReact && (room || name)) {
  const { doc, ready } = open()
  ready.then(show, ({ code, reason }) => Object.assign(globalThis, { refusal: reason ?? code, text: doc.getText() }))
}

function render([{ createElement, Suspense }, { createRoot }, { useDocument, useRoom, WaypostProvider }]) {
  function Notes() {
    const notes = useDocument(useRoom(room))
    show(notes)
    return notes.state
  }
  const notes = createElement(Suspense, {}, createElement(Notes))
  createRoot(document.body).render(createElement(WaypostProvider, settings, notes))
}`

const SOON = { timeout: 15_000 }
const AUTH = { auth: '/login' }

interface Visit {
  readonly client: object
  readonly room?: string
  readonly password?: string | undefined
  /** The name of a private document, which is opened instead of a room's. */
  readonly name?: string
  readonly usesReact?: boolean
}

let chromium: TestBrowser
let edge: LocalEdge
let app: ChatPage

beforeAll(async () => {
  ;[chromium, edge, app] = await Promise.all([
    TestBrowser.launch(),
    LocalEdge.start({ vars: { TOKEN_SECRET } }),
    ChatPage.build(APP),
  ])
})
afterEach(() => chromium?.closePages())
afterAll(() => Promise.all([chromium?.close(), edge?.stop(), app?.close()]))

/** Opens a browser whose requests to the login handler have the session of `login`. */
async function newDevice(login?: Browser): Promise<Page> {
  const page = await chromium.emptyPage()

  await page.context().route('**/login', async (route) => {
    if (login === undefined || login.isOffline) {
      return route.abort()
    }

    const request = route.request()
    const init = { method: 'POST', headers: request.headers(), body: request.postData() }
    const response = await login.auth(init)

    return route.fulfill({ status: response.status, body: await response.text() })
  })

  return page
}

async function load(page: Page, visit: Visit): Promise<void> {
  await page.goto('about:blank')
  await app.open(page, edge.url, visit)
  await page.waitForLoadState()
}

/** Withholds scripts that the client waits for. Resolves to a function that lets them arrive. */
async function loadWithoutClient(page: Page, visit: Visit): Promise<() => void> {
  const released = Promise.withResolvers<void>()
  await page.goto('about:blank')
  await page.unrouteAll({ behavior: 'ignoreErrors' })
  await page.route(/\/assets\/(user-checks|noble)-/, async (route) => {
    await released.promise
    await route.continue()
  })

  await load(page, visit)
  return released.resolve
}

function shows(page: Page, expected: object): Promise<void> {
  const read = `({
    refusal: globalThis.refusal, text: globalThis.text?.toString(), ...(globalThis.notes && {
      state: notes.state, role: notes.role, saved: notes.saved, error: notes.error?.code,
      reason: notes.error?.reason,
    }),
  })`

  return expect.poll(() => page.evaluate(read), SOON).toMatchObject(expected)
}

async function type(page: Page, text: string): Promise<void> {
  await page.evaluate(`text.insert(text.length, ${JSON.stringify(text)})`)
}

/** Visits a room's document for the first time, and writes to it. */
async function firstVisit(password?: string) {
  const userId = newUser('ada')
  const login = await new Browser(edge.url).logIn(userId)
  const visit = { client: AUTH, room: `acme/${newRoom()}`, password }
  const page = await newDevice(login)

  await load(page, visit)
  await shows(page, { state: 'online' })
  await type(page, 'one')
  await page.evaluate('notes.sync()')

  return { userId, login, visit, page }
}

it('shows and stores edits without a client or a login handler, and syncs them later', async () => {
  const { login, visit, page } = await firstVisit()

  login.isOffline = true
  await loadWithoutClient(page, visit)
  await shows(page, { text: 'one', state: 'offline', role: 'write', saved: 'edge' })
  await type(page, ' two')
  await shows(page, { saved: 'device' })

  login.isOffline = false
  const release = await loadWithoutClient(page, visit)
  await shows(page, { text: 'one two', saved: 'device' })
  await type(page, ' three')
  await page.evaluate("notes.room.updatePresence({ user: 'Ada' })")
  const syncing = page.evaluate('notes.sync()')
  release()
  await syncing
  await shows(page, { state: 'online', saved: 'edge' })

  const bob = await newDevice(await new Browser(edge.url).logIn(newUser('bob')))
  await load(bob, visit)
  await shows(bob, { text: 'one two three' })
  await expect
    .poll(() => bob.evaluate('notes.room.peers.map((peer) => peer.presence)'), SOON)
    .toContainEqual({ user: 'Ada' })
  await type(bob, ' four')
  await shows(page, { text: 'one two three four' })

  // Signing out rejects if an early edit has stayed behind as unsent.
  await page.evaluate('waypost.signOut()')
  await shows(page, { state: 'closed', error: 'signed-out' })
})

it('shares one Y.Doc among its handles, and merges the edits of two tabs', async () => {
  const { visit, page } = await firstVisit()
  const second = await page.context().newPage()
  const releases = [await loadWithoutClient(page, visit), await loadWithoutClient(second, visit)]

  for (const tab of [page, second]) {
    await shows(tab, { text: 'one' })
  }

  await Promise.all([type(page, '!'), type(second, '!')])

  expect(await page.evaluate('open().doc === notes.doc')).toBe(true)

  for (const release of releases) {
    release()
  }

  for (const tab of [page, second]) {
    await shows(tab, { text: 'one!!', state: 'online', saved: 'edge' })
  }
})

it("does not show the last user's copy once the handler names nobody, or somebody else", async () => {
  const { login, visit, page, userId } = await firstVisit()

  login.session = undefined
  const release = await loadWithoutClient(page, visit)
  await shows(page, { refusal: 'signed-out', text: '' })
  release()

  await login.logIn(userId)
  await load(page, visit)
  await shows(page, { text: 'one', state: 'online' })

  await login.logIn(newUser('eve'), { rooms: ['other/*'] })
  await load(page, visit)
  await shows(page, { refusal: 'not-allowed', text: '' })
})

it('keeps a separate copy for each network to which the handler admits the user', async () => {
  const { login, visit, page } = await firstVisit()

  login.moveTo('globex')
  await load(page, visit)
  await shows(page, { text: '', state: 'online' })
  await type(page, 'two')
  await page.evaluate('notes.sync()')

  login.isOffline = true
  await loadWithoutClient(page, visit)
  await shows(page, { text: 'two', state: 'offline' })
})

it('shows nothing while a slow handler is about to refuse', async () => {
  const { visit, page } = await firstVisit()
  await page.route('**/login', async (route) => {
    await sleep(2_000)
    await route.fulfill({ status: 401 })
  })

  await load(page, visit)

  await shows(page, { refusal: 'signed-out', text: '' })
})

it('opens as the last user, like the client, if the handler never answers', async () => {
  const { visit, page } = await firstVisit()
  await page.context().route('**/login', () => {})

  await loadWithoutClient(page, visit)

  await shows(page, { text: 'one' })
  expect(await page.evaluate('performance.now()')).toBeGreaterThan(5_000)
})

it.each([
  { password: 'correct horse', derivations: 1 },
  { password: crypto.randomUUID(), derivations: 0 },
])(
  'reopens with a password after $derivations slow derivations',
  async ({ password, derivations }) => {
    const { visit, page } = await firstVisit(password)
    await page.addInitScript(`{
    const { deriveBits } = SubtleCrypto.prototype
    globalThis.derivations = 0
    SubtleCrypto.prototype.deriveBits = function (algorithm, ...rest) {
      if (algorithm.iterations > 1) derivations++
      return deriveBits.call(this, algorithm, ...rest)
    }
  }`)

    const release = await loadWithoutClient(page, visit)
    await shows(page, { text: 'one', state: 'offline' })
    expect(await page.evaluate('derivations')).toBe(derivations)

    // The client reuses the document's key, and derives only that of the room.
    release()
    await shows(page, { state: 'online' })
    expect(await page.evaluate('derivations')).toBe(2 * derivations)

    await load(page, { ...visit, password: 'wrong' })
    await shows(page, { text: '', state: 'online' })
  },
)

it('gives a React component the copy, and keeps the handle when the client starts', async () => {
  const { visit, page } = await firstVisit()
  const release = await loadWithoutClient(page, { ...visit, usesReact: true })
  await shows(page, { text: 'one', state: 'offline' })
  await type(page, ' two')
  await page.evaluate('void (globalThis.first = notes)')

  release()

  await expect.poll(() => page.textContent('body'), SOON).toBe('online')
  await shows(page, { text: 'one two', saved: 'edge' })
  expect(await page.evaluate('notes === first')).toBe(true)
})

it('downloads its code before the first call, which may come when the site is down', async () => {
  const page = await newDevice(await new Browser(edge.url).logIn(newUser('ada')))
  const downloaded = Promise.all(
    ['open-replica', 'member-list'].map((name) =>
      page.waitForEvent('requestfinished', (request) => request.url().includes(`/${name}`)),
    ),
  )

  await load(page, { client: AUTH })

  await downloaded
})

it('keeps to its timeout while its code is downloading', async () => {
  const page = await newDevice(await new Browser(edge.url).logIn(newUser('ada')))
  await page.route(/\/assets\/open-replica/, () => {})
  await load(page, { client: AUTH })

  const code = await page.evaluate(`waypost.ready
    .then(() => openPrivateDocument(waypost, 'notes', { timeoutMs: 50 }).ready)
    .catch(({ code }) => code)`)

  expect(code).toBe('timeout')
})

it('closes the copy when another tab signs out', async () => {
  const { visit, page } = await firstVisit()
  const second = await page.context().newPage()
  await loadWithoutClient(second, visit)
  await shows(second, { text: 'one' })

  await page.evaluate('waypost.signOut()')

  await shows(second, { state: 'closed', error: 'signed-out' })
})

it("never stores a reader's edit", async () => {
  const { visit } = await firstVisit()
  const reader = await new Browser(edge.url).logIn(newUser('bob'), { readOnly: ['acme/*'] })
  const page = await newDevice(reader)
  await load(page, visit)
  await shows(page, { text: 'one', role: 'read' })
  await page.evaluate('notes.sync()')
  await page.evaluate('waypost.close()') // This waits for the disk.

  const release = await loadWithoutClient(page, visit)
  await shows(page, { text: 'one', role: 'read' })
  await type(page, ' forged')
  await shows(page, { error: 'read-only', saved: 'memory' })
  release()
  await shows(page, { state: 'online', error: 'read-only', saved: 'memory' })

  await loadWithoutClient(page, visit)
  await shows(page, { text: 'one' })
})

it("needs the identity's passphrase", async () => {
  const token = await createToken(TOKEN_SECRET, {})
  const identity = { name: 'ada', passphrase: 'open sesame' }
  const visit = { client: { token, identity }, name: 'notes' }
  const page = await newDevice()
  await load(page, visit)
  await shows(page, { text: '', state: 'online' })
  await type(page, 'secret')
  await page.evaluate('notes.sync()')

  await load(page, { ...visit, client: { token, identity: 'ada' } })
  await shows(page, { refusal: 'passphrase-missing', text: '' })

  await load(page, visit)
  await shows(page, { text: 'secret' })
})

it('does not open on a device that knows of its removal', async () => {
  const userId = newUser('ada')
  const token = await createToken(TOKEN_SECRET, { userId })
  const secret = await createIdentitySecret(TOKEN_SECRET, { network: 'default', userId })
  const visit = { client: { token, secret }, name: 'notes' }
  const page = await newDevice()
  await load(page, visit)
  await shows(page, { state: 'online' })
  await type(page, 'one')
  await page.evaluate('notes.sync()')

  const identity = { name: 'ada', secret: () => secret, directory: deviceDirectory(1) }
  const laptop = await openClient(edge.url, { identity, token: () => token })
  const browser = (await listDevices(laptop)).find(({ isCurrent }) => !isCurrent)
  await removeDevice(laptop, browser?.id ?? '')
  await shows(page, { state: 'closed', error: 'signed-out', reason: 'device-removed' })

  await load(page, visit)
  await shows(page, { refusal: 'device-removed', text: '' })
})
