// Runs each example in two Chromium tabs, and serves it in the same way as `npx waypost dev` does. The own-worker example needs the built
// package, so test/project/first-app.build.test.ts runs it instead.

// @module-tag slow

import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { createServer, type ViteDevServer } from 'vite'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { openDocument } from '../../client/documents/index.ts'
import { root } from '../../scripts/paths.ts'
import { TestBrowser } from '../support/browser.ts'
import { openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'

let edge: LocalEdge
let browser: TestBrowser
let server: ViteDevServer

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start({ vars: { AGREEMENT_ROOMS: 'vote-*' } }),
    TestBrowser.launch(),
  ])
  server = await createServer({
    root: join(root, 'examples'),
    configFile: false,
    logLevel: 'error',
    resolve: {
      alias: [
        { find: /^waypost\/agreement$/, replacement: join(root, 'client/agreement/index.ts') },
        { find: /^waypost\/react$/, replacement: join(root, 'client/react.ts') },
        { find: /^waypost\/documents$/, replacement: join(root, 'client/documents/index.ts') },
        { find: /^waypost\/compute$/, replacement: join(root, 'client/compute/index.ts') },
        { find: /^waypost\/compute\/worker$/, replacement: join(root, 'client/compute/worker.ts') },
        { find: /^waypost$/, replacement: join(root, 'client/index.ts') },
      ],
    },
    server: {
      fs: { allow: [root] },
      proxy: { '/edge': { target: edge.url, ws: true, rewrite: (path) => path.replace(/^\/edge/, '') } },
    },
  })
  await server.listen()
}, 90_000)
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await server?.close()
  await edge?.stop()
})

async function open(path: string): Promise<Page> {
  const page = await browser.emptyPage()
  await page.goto(`${server.resolvedUrls?.local[0]}${path}`)
  return page
}

const shows = (page: Page, selector: string, text: string | RegExp) =>
  page.locator(selector, { hasText: text }).first().waitFor()

it.each(['chat', 'chat-react'])('the %s example delivers a message to the other tab', async (example) => {
  const [one, other] = [await open(`${example}/`), await open(`${example}/`)]
  for (const page of [one, other]) await shows(page, '#people', /\(you\), Guest \d+/)
  await one.fill('[name=text]', 'hello')
  await one.click('button')
  await shows(other, 'li', /^Guest \d+: hello$/)
})

it('the compute example lets one tab render image tiles for another', async () => {
  const [other, page] = [await open('compute/'), await open('compute/')]
  for (const each of [other, page]) each.setDefaultTimeout(90_000)
  for (const each of [other, page]) await shows(each, 'li', /tiles$/)
  await page.click('#zoom')
  await shows(page, 'li', /^Page \S+: \d+ tiles$/)
})

it("the cursors example shows one tab's pointer in the other tab", async () => {
  const [one, other] = [await open('cursors/'), await open('cursors/')]
  await shows(one, 'p', 'People here: 2')
  await one.setViewportSize({ width: 800, height: 300 })
  await one.mouse.move(200, 150)
  await expect.poll(() => other.locator('.cursor').getAttribute('style')).toContain('left: 25%; top: 50%')
})

it('the editor example shows the text and the cursor on another device that opens the invite URL', {
  tags: ['slow'],
}, async () => {
  const one = await open('editor/')
  await one.getByRole('textbox').fill('Hello')
  const other = await open(`editor/${new URL(one.url()).hash}`)
  await shows(other, '.tiptap', 'Hello')
  await shows(other, '.collaboration-carets__label', /Guest \d+/)
  await one.keyboard.press('ControlOrMeta+A')
  await one.getByRole('button', { name: 'Heading' }).click()
  await shows(other, 'h2', 'Hello')
  await shows(one, 'output', /^Saved$/)
})

it('the chat-history example shows the last 1,000 messages to a peer that joins later', {
  tags: ['slow'],
}, async () => {
  const chat = await openDocument(await openClient(edge.url), 'chat', { password: '#secret' })
  const earlier = Array.from({ length: 1_000 }, (_, id) => ({ id, from: 'Ada', text: `number ${id}` }))
  chat.doc.getArray('messages').push(earlier)
  await expect.poll(() => chat.saved).toBe('edge')
  await chat.close()
  const late = await open('chat-history/#secret')
  await shows(late, 'li', 'number 999')
  await late.fill('[name=text]', 'hello')
  await late.click('button')
  const later = await open('chat-history/#secret')
  await shows(later, 'li', 'hello')
  expect(await later.locator('li').count()).toBe(1_000)
  expect(await later.locator('li').first().textContent()).toBe('Ada number 1')
})

it("the video-call example shows one tab's camera in the other tab", async () => {
  const [one, other] = [await open('video-call/'), await open('video-call/')]
  await one.click('#call')
  await shows(one, '#call', 'Leave the call')
  await other.waitForFunction(() => (document.querySelector('video')?.currentTime ?? 0) > 0.5)
  await one.click('#call')
  await expect.poll(() => other.locator('video').count()).toBe(0)
})

it('the file-drop example delivers a file to the other tab', async () => {
  const [one, other] = [await open('file-drop/'), await open('file-drop/')]
  await shows(other, '#state', 'Everybody')
  const file = { name: 'notes.txt', mimeType: 'text/plain', buffer: Buffer.from('hello') }
  const state = async () => {
    await one.setInputFiles('input', file) // The page shows an error until the other tab is in the room.
    return one.locator('#state').textContent()
  }
  await expect.poll(state).toMatch(/Sending|has arrived/)
  await shows(other, '#files a', 'notes.txt')
  const text = await other.evaluate(async () => (await fetch(document.querySelector('a')?.href ?? '')).text())
  expect(text).toBe('hello')
})

it('the offline-messages example holds a message for a friend who is offline', async () => {
  const ada = await open('offline-messages/')
  await shows(ada, '#me', '#')
  const link = (await ada.locator('#me').textContent()) ?? ''
  const prekeys = `${edge.url}/v1/mailboxes/${link.split('#')[1]}/prekeys`
  await expect.poll(async () => (await fetch(prekeys)).status).toBe(200)
  const bob = await browser.emptyPage()
  await bob.goto(link)
  await ada.close()
  await bob.fill('[name=text]', 'See you tomorrow')
  await bob.click('button')
  await shows(bob, 'li', /See you tomorrow \((waits|has)/)
})

it("the game example shows each player's moves in the other tab", async () => {
  const [one, other] = [await open('game/'), await open('game/')]
  const field = await one.locator('canvas').boundingBox()
  await one.mouse.move((field?.x ?? 0) + 20, (field?.y ?? 0) + 20)
  const isThere = () =>
    other.evaluate(() => {
      const canvas = document.querySelector('canvas')
      const scale = 600 / (canvas?.clientWidth ?? 600)
      const [, , , alpha] = canvas?.getContext('2d')?.getImageData(20 * scale, 20 * scale, 1, 1).data ?? []
      return alpha === 255
    })
  await expect.poll(isThere).toBe(true)
})

it('the vote example lets two tabs elect an owner, and keeps the result after a reload', {
  timeout: 120_000,
}, async () => {
  const one = await open('vote/')
  await shows(one, '#owner', 'No owner yet')
  const other = await open(`vote/${new URL(one.url()).hash}`)
  await other.getByRole('button', { name: /Nominate .*\(you\)/ }).click()
  await shows(one, '#questions', /proposes Voter \w+ as owner/)
  await one.getByRole('button', { name: 'Yes' }).click()
  await shows(other, '#owner', '(you) is the owner')
  await shows(other, '#proof', 'verified proof of decision 2')
  await one.reload()
  await shows(one, '#owner', /Voter \w+ is the owner/)
})

it('the vote example reports a rejection, explains a halt, and lets a new tab replace a closed one', {
  tags: ['slow'],
  timeout: 120_000,
}, async () => {
  const one = await open('vote/')
  await shows(one, '#owner', 'No owner yet')
  const openTab = async () => {
    const tab = await one.context().newPage()
    await tab.goto(one.url())
    await tab.locator('#people li', { hasText: '(you)' }).waitFor()
    return tab
  }
  const [two, three] = [await openTab(), await openTab()]
  await three.close()
  await shows(one, '#reason', /It takes 3 of the 3 voters, and we are waiting for Voter \w+\./)
  const replacement = await openTab()
  await one.getByRole('button', { name: /Nominate .*\(you\)/ }).click()
  await two.getByRole('button', { name: 'Yes' }).click()
  await replacement.getByRole('button', { name: 'No', exact: true }).click()
  await shows(one, '#status', /Rejected, with \d for and 1 against/)
})
