// Tests `WaypostProvider` with `auth` in Chromium, where the tabs of a browser share a cookie and
// storage.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { newUser } from '../../../support/clients/users.ts'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { reactPageScript } from '../../../support/pages/page-script.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser } from './login-app.ts'

let edge: LocalEdge
let chromium: TestBrowser
let script = ''

beforeAll(async () => {
  ;[edge, chromium, script] = await Promise.all([
    LocalEdge.start({ vars: { TOKEN_SECRET } }),
    TestBrowser.launch(),
    reactPageScript('test/features/server/logins/login-page.ts'),
  ])
})
afterEach(() => chromium?.closePages())
afterAll(() => chromium?.close().then(() => edge.stop()))

const shows = (page: Page, text: string) => expect.poll(() => page.textContent('p')).toBe(text)

async function load(page: Page, props = {}): Promise<Page> {
  await page.addScriptTag({ content: script })
  await page.evaluate(`app.render('${edge.url}', ${JSON.stringify(props)})`)
  return page
}

async function openFirstTab(browser: Browser, props = {}): Promise<Page> {
  const page = await chromium.page()

  await page.context().route('**/api/waypost', async (route) => {
    if (browser.isOffline) {
      return route.abort()
    }

    const request = route.request()
    const init = { method: request.method(), headers: request.headers(), body: request.postData() }
    const response = await browser.auth(init)

    return route.fulfill({ status: response.status, body: await response.text() })
  })

  return load(page, props)
}

async function openTabBeside(first: Page): Promise<Page> {
  const page = await first.context().newPage()
  await page.goto(first.url())
  return load(page)
}

it('follows a login, a second user in another tab, an offline start and a sign-out', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const browser = new Browser(edge.url)
  const first = await openFirstTab(browser)
  await shows(first, 'signed-out')

  await browser.logIn(adaId)
  await first.evaluate('retry()')
  await shows(first, adaId)

  const mountOfAda = await first.evaluate('mount')
  await browser.logIn(bobId)
  await shows(await openTabBeside(first), bobId)
  await shows(first, bobId)
  expect(await first.evaluate('mount')).not.toBe(mountOfAda)

  browser.isOffline = true
  const offline = await openTabBeside(first)
  await shows(offline, bobId)

  browser.isOffline = false
  await first.evaluate('signOut()')
  await shows(first, 'signed-out')
  await shows(offline, 'signed-out')

  // Ada's identity is still stored, but she is not the last user.
  browser.isOffline = true
  await shows(await openTabBeside(first), 'edge-unreachable')
})

it('leaves the login page in all tabs when someone logs in in one of them', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const browser = new Browser(edge.url)
  const first = await openFirstTab(browser)
  const second = await openTabBeside(first)

  // The second round starts from a sign-out, and not from a failed start.
  for (const userId of [adaId, bobId]) {
    await shows(first, 'signed-out')
    await shows(second, 'signed-out')

    await browser.logIn(userId)
    await first.evaluate('retry()')
    await shows(first, userId)
    await shows(second, userId)

    await first.evaluate('signOut()')
  }
})

it('goes on in all tabs after a replacement, without showing the login page', async () => {
  const adaId = newUser('ada')
  const first = await openFirstTab(await new Browser(edge.url).logIn(adaId))
  await shows(first, adaId)
  const second = await openTabBeside(first)
  await shows(second, adaId)

  const mount = await first.evaluate('mount')
  const { id } = await first.evaluate<{ id: string }>('replace()')

  for (const tab of [first, second]) {
    await expect.poll(() => tab.evaluate('waypost?.id')).toBe(id)
    expect(await tab.evaluate('app.shown')).not.toContain('signed-out')
  }

  expect(await first.evaluate('mount')).toBe(mount)
})

it('follows the prop `userId`, and leaves nothing of one user to the next', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const browser = await new Browser(edge.url).logIn(adaId)
  const page = await openFirstTab(browser, { userId: null })
  const setUser = (userId: string | null) =>
    page.evaluate(`app.render('${edge.url}', ${JSON.stringify({ userId })})`)

  // Without a user, not even `ready` starts the client.
  await shows(page, 'null: loading')
  await page.evaluate('void waypost.ready.catch(() => {})')
  const firstMount = await page.evaluate('mount')
  expect(browser.requests).toEqual([])

  await setUser(adaId)
  await shows(page, `${adaId}: ${adaId}`)
  expect(await page.evaluate('mount')).toBe(firstMount)
  await page.evaluate('void (globalThis.roomOfAda = waypost.room("acme/board"))')

  await browser.logIn(bobId)
  await setUser(bobId)
  await shows(page, `${bobId}: ${bobId}`)
  expect(await page.evaluate('roomOfAda.state')).toBe('closed')
  expect(await page.evaluate('app.shown')).not.toContain(`${bobId}: ${adaId}`)
  const mountOfBob = await page.evaluate('mount')
  expect(mountOfBob).not.toBe(firstMount)

  await page.evaluate('void (globalThis.clientOfBob = waypost)')
  await setUser(null)
  await shows(page, 'null: loading')
  expect(await page.evaluate('mount')).not.toBe(mountOfBob)
  await expect.poll(() => page.evaluate('clientOfBob.state')).toBe('closed')
})

it('hides everything when the login ends, and goes on when the same user is back', async () => {
  const userId = newUser('ada')
  const browser = await new Browser(edge.url).logIn(userId)
  const page = await openFirstTab(browser, { userId })
  await shows(page, `${userId}: ${userId}`)
  await page.evaluate('showBoard()')
  await page.getByRole('heading', { name: 'write' }).waitFor()

  const mount = await page.evaluate('mount')
  await page.evaluate('signOut()')
  await shows(page, `${userId}: signed-out`)
  expect(await page.evaluate('mount')).not.toBe(mount)
  expect(await page.textContent('h1')).toBe('no board')

  // An editor outside React, which still has the document, must not look as if it were saving.
  const afterEdit = await page.evaluate(`{
    const statuses = []
    board.on('status', ({ role, saved }) => statuses.push([role ?? null, saved]))
    globalThis.reportError = () => {}
    board.doc.getText().insert(0, 'too late')
    statuses
  }`)
  expect(afterEdit).toEqual([[null, 'memory']])

  // The app renders again after its login, with the same props.
  await browser.logIn(userId)
  await page.evaluate(`app.render('${edge.url}', ${JSON.stringify({ userId })})`)
  await shows(page, `${userId}: ${userId}`)
  await page.getByRole('heading', { name: 'write' }).waitFor()
})
