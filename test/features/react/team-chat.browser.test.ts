// Tests `useFeed` by running the team chat of docs/guides/feeds.md in Chromium. The tests are one
// story, and each continues where the previous one ended.

import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { bundleProgram } from '../../../scripts/start/samples/bundle.ts'
import { readGuide } from '../../../scripts/start/samples/programs.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { Browser, SECRETS } from '../server/logins/login-app.ts'

const RENDER = `import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
createRoot(document.body).render(<StrictMode><App /></StrictMode>)`

let edge: LocalEdge
let browser: TestBrowser
let script: string
let ada: Page
let bob: Page
const logins = new Map<Page, Browser>()

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start({ vars: SECRETS }), TestBrowser.launch()])

  const blocks = readGuide('feeds').blocks.filter((code) => code.startsWith('// chat.tsx'))
  script = await bundleProgram([...blocks, RENDER].join('\n').replace('"/edge"', `"${edge.url}"`))
})

afterAll(() => browser?.close().then(() => edge.stop()))

async function logIn(userId: string, moderates: string[] = [], search = ''): Promise<Page> {
  const access = { rooms: ['team'], moderates, knownUsers: ['ada', 'bob', 'cy'] }
  const login = await new Browser(edge.url).logIn(userId, access)
  const page = await browser.page()
  logins.set(page, login)

  await page.route('**/api/waypost', async (route) => {
    const headers = { 'Content-Type': 'application/json' }
    const response = await login.auth({ method: 'POST', headers, body: route.request().postData() })
    await route.fulfill({ status: response.status, body: await response.text() })
  })
  await page.evaluate((search) => history.replaceState(null, '', search), search)
  await page.addScriptTag({ content: script, type: 'module' })

  return page
}

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })
const shows = (page: Page, ...posts: string[]) =>
  expect.poll(() => page.locator('article p').allInnerTexts()).toEqual(posts)

async function post(page: Page, text: string): Promise<void> {
  await page.getByLabel('Message').fill(text)
  await button(page, 'Send').click()
}

it('shows a newcomer an earlier post with its author and its file', async () => {
  ada = await logIn('ada', ['team'])
  const file = { name: 'plan.txt', mimeType: 'text/plain', buffer: Buffer.from('Ship it') }
  await ada.getByLabel('Files').setInputFiles(file)
  await post(ada, 'Welcome')
  await shows(ada, 'ada: Welcome')

  bob = await logIn('bob')
  await shows(bob, 'ada: Welcome')
  await bob.getByRole('button', { name: 'plan.txt' }).click()
  const link = bob.getByRole('link', { name: 'plan.txt' })
  const download = async ({ href }: HTMLAnchorElement) => (await fetch(href)).text()
  expect(await link.evaluate(download)).toBe('Ship it')
  expect(await button(bob, 'Delete').count()).toBe(0)
})

it("counts another channel's posts until they are read, and lets a moderator delete one", async () => {
  await button(bob, 'random').click()
  await post(bob, 'Buy my book')

  await button(ada, 'random (1)').click()
  await shows(ada, 'bob: Buy my book')
  await button(ada, 'Delete').click()
  await shows(bob)

  await button(ada, 'general').click()
  await shows(ada, 'ada: Welcome')
  await button(ada, 'random').waitFor()
})

it('gives back the text of a post that fails, and clears the error with the next', async () => {
  const text = 'long'.repeat(5_000)
  await post(ada, text)
  await expect.poll(() => ada.getByRole('alert').textContent()).toContain('bytes')
  expect(await ada.getByLabel('Message').inputValue()).toBe(text)

  await post(ada, 'Shorter')
  await shows(ada, 'ada: Welcome', 'ada: Shorter')
  expect(await ada.getByRole('alert').textContent()).toBe('')
})

it('keeps a direct message for a first login, and shows both sides on a second device', async () => {
  await button(ada, 'Add cy').click()
  await button(ada, 'cy').click()
  await post(ada, 'Lunch?')
  await shows(ada, 'ada: Lunch?')

  const cy = await logIn('cy')
  await button(cy, 'ada (1)').click()
  await post(cy, 'Yes')

  const phone = await logIn('ada')
  await button(phone, 'cy (2)').click()
  await shows(phone, 'ada: Lunch?', 'cy: Yes')
  await button(phone, 'random').waitFor()

  // What Cy has read stays read on a page with another address.
  await button(cy, 'general').click()
  await post(phone, 'At noon')
  await button(await logIn('cy', [], '?from=mail'), 'ada (1)').waitFor()
})

it('shows a removed member the refusal, and the feed again once they are back', async () => {
  const { session = {}, backend } = logins.get(bob) as Browser
  Object.assign(session, { rooms: [] })
  await backend.revoke('bob')
  await expect.poll(() => bob.getByRole('alert').textContent()).toContain('team')

  await backend.post('team', 'random', { text: 'Behave' })
  Object.assign(session, { rooms: ['team'] })
  await backend.revoke('bob')
  await bob.getByText('Behave').waitFor()
})
