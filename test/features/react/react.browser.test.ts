// Tests the hooks of `waypost/react` in Chromium, with React's StrictMode enabled.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { openDocument } from '../../../client/features/documents/index.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { reactPageScript } from '../../support/pages/page-script.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import type { PageOptions } from './app.ts'

declare global {
  var app: typeof import('./app.ts')
}

let edge: LocalEdge
let browser: TestBrowser
let script = ''

/** What React has logged about a misuse, such as an update during a render. */
const warnings: string[] = []

beforeAll(async () => {
  ;[edge, browser, script] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch(),
    reactPageScript('test/features/react/app.ts'),
  ])
})
afterEach(async () => {
  await browser?.closePages()
  expect(warnings.splice(0)).toEqual([])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

async function openPage(): Promise<Page> {
  const page = await browser.page()
  page.on('console', (message) => {
    if (
      message.type() === 'error' &&
      !/WaypostError|WebSocket|Failed to load/.test(message.text())
    ) {
      warnings.push(message.text())
    }
  })

  await page.addScriptTag({ content: script })
  return page
}

async function open(name: string, room: string, url = edge.url): Promise<Page> {
  const page = await openPage()
  await page.evaluate((options) => app.mount(options), { edge: url, room, name })

  return page
}

const shows = (page: Page, id: string, text: string) =>
  expect.poll(() => page.locator(`#${id}`).textContent()).toBe(text)

describe('components in a room', () => {
  it('show their presence to each other, and leave when they are unmounted', async () => {
    const name = newRoom()
    const [ada, bob] = [await open('Ada', name), await open('Bob', name)]
    await shows(ada, 'peers', 'Bob 0')
    await shows(bob, 'peers', 'Ada 0')
    await ada.click('#move')
    await ada.click('#move')
    await shows(ada, 'me', 'Ada 2')
    await shows(bob, 'peers', 'Ada 2')
    await ada.evaluate(() => app.unmount())
    await shows(bob, 'peers', '')
  })

  it('wait while a name is null', async () => {
    const page = await openPage()
    await page.evaluate((options) => app.mountWithoutName(options), {
      edge: edge.url,
      room: newRoom(),
      name: 'Ada',
    })

    await shows(page, 'later', 'undefined')
    await page.click('#later')
    await shows(page, 'later', 'online')
  })

  it('move to another room when the password changes', async () => {
    const room = newRoom()
    const ada = await openPage()
    await ada.evaluate((options) => app.mountWithPassword(options), {
      edge: edge.url,
      room,
      name: 'Ada',
    })

    await ada.getByText('online,first').waitFor()
    await ada.fill('input', 'second')
    await ada.getByText('online,second').waitFor()
    const bob = await (await openClient(edge.url)).room(room, {
      password: 'second',
      presence: { name: 'Bob' },
    }).ready
    await ada.getByText('online,second,Bob').waitFor()
    await ada.fill('input', 'third')
    await ada.getByText('online,third', { exact: true }).waitFor()
    await expect.poll(() => bob.peers).toEqual([])
  })

  it('do not fight over a room that they want with different passwords', async () => {
    const page = await openPage()
    const options = { edge: edge.url, room: newRoom(), name: '' }
    await page.evaluate((options) => app.mountRivals(options), options)
    await shows(page, 'second', 'online undefined')
    await shows(page, 'first', 'closed true')

    await page.click('#remove')
    await shows(page, 'first', 'online undefined')
  })

  it('stay in the room when other components replace them, and return when their effects run again', async () => {
    const name = newRoom()
    const bob = await (await openClient(edge.url)).room(name).ready
    const events: string[] = []

    for (const event of ['join', 'leave'] as const) {
      bob.on(event, () => events.push(event))
    }

    const ada = await open('Ada', name)
    await ada.click('#move')
    await ada.evaluate(() => app.rerender('second'))
    await ada.click('#move')
    await expect.poll(() => bob.peers[0]?.presence.x).toBe(2)
    expect(events).toEqual(['join'])
    await ada.evaluate(() => app.rerender('second', 'hidden'))
    await expect.poll(() => events).toEqual(['join', 'leave'])
    await ada.evaluate(() => app.rerender('second'))
    await ada.click('#move')
    await expect.poll(() => bob.peers[0]?.presence.x).toBe(1)
  })

  it('re-render only when the value that they select changes', async () => {
    const name = newRoom()
    const [ada, bob] = [await open('Ada', name), await open('Bob', name)]
    await shows(ada, 'names', 'Bob')
    const before = await ada.evaluate(() => app.renders.names)
    await bob.click('#move')
    await shows(ada, 'peers', 'Bob 1')
    expect(await ada.evaluate(() => app.renders.names)).toBe(before)
  })

  it('answer a request with their latest listener', async () => {
    const name = newRoom()
    const [ada, bob] = [await open('Ada', name), await open('Bob', name)]
    await shows(ada, 'peers', 'Bob 0')
    await ada.click('#ask')
    await shows(ada, 'heard', 'Bob heard hello')
    await shows(bob, 'heard', 'Ada: hello')
    await ada.click('#ask')
    await shows(bob, 'heard', 'Ada: hello,Ada: hello')
  })

  it("match the server's HTML, even if they hydrate after the room has been joined", async () => {
    const page = await openPage()
    const options = { edge: edge.url, room: newRoom(), name: '' }
    await page.evaluate((options) => app.hydrateLate(options), options)

    await shows(page, 'late', 'online')
    expect(await page.evaluate(() => [...app.caught].map(String))).toEqual([])
  })

  it('keep trying to join while the edge is down, and succeed once it is back', async () => {
    const proxy = await FlakyProxy.before(edge.port)
    onTestFinished(() => proxy.close())
    proxy.refuse()
    const page = await open('Ada', newRoom(), proxy.url)

    await shows(page, 'joining', 'offline edge-unreachable')
    proxy.recover()
    await shows(page, 'me', 'Ada 0')
  })
})

describe('a component that opens a room and its document', () => {
  const password = 'secret'
  const countRooms = (page: Page) => page.evaluate(() => app.pageRooms.size)

  async function mountPage(options: Omit<PageOptions, 'name'>, existing?: Page): Promise<Page> {
    const page = existing ?? (await openPage())
    await page.evaluate((options) => app.mountPage(options), { name: '', ...options })
    return page
  }

  /** Bob is in a new room, whose document has content. */
  async function prepareRoom() {
    const bob = await (await openClient(edge.url)).room(newRoom(), { password }).ready
    const document = await openDocument(bob).ready
    document.doc.getText().insert(0, 'plan')
    await document.sync()

    return bob
  }

  /** Lets the page into its room, but keeps its document waiting. */
  async function openPageWithoutDocuments() {
    const page = await browser.emptyPage()
    await page.routeWebSocket(/\/documents\//, () => {})

    await page.goto(browser.url)
    await page.addScriptTag({ content: script })
    return page
  }

  it('suspends until the content is there, also together with its provider', async () => {
    const { name: room } = await prepareRoom()

    for (const isProviderInside of [false, true]) {
      const page = await mountPage({ edge: edge.url, room, password, isProviderInside })
      await shows(page, 'page', '[plan]')
      expect(await countRooms(page)).toBe(1)
    }
  })

  it('keeps its room for as long as it is suspended, and leaves it if it is never mounted', async () => {
    const proxy = await FlakyProxy.before(edge.port)
    onTestFinished(() => proxy.close())
    proxy.refuse()
    const waiting = await mountPage({ edge: proxy.url, room: (await prepareRoom()).name, password })
    await shows(waiting, 'page', 'fallback')

    // Nobody has edited this room's document, so only the edge could say that it is empty.
    const bob = await (await openClient(edge.url)).room(newRoom(), { password }).ready
    const options = { edge: edge.url, room: bob.name, password }
    const abandoned = await mountPage(options, await openPageWithoutDocuments())
    await expect.poll(() => bob.peers.length).toBe(1)
    await shows(abandoned, 'page', 'fallback')
    await mountPage({ ...options, isGone: true }, abandoned)
    await expect.poll(() => bob.peers.length).toBe(0)

    // The first page has waited even longer.
    proxy.recover()
    await shows(waiting, 'page', '[plan]')
    expect(await countRooms(waiting)).toBe(1)
  })

  it('throws a refusal to the error boundary, and asks again when it is mounted again', async () => {
    // On an open edge, a room without a password has no key for a document.
    const page = await mountPage({ edge: edge.url, room: newRoom() })
    await shows(page, 'page', 'not-allowed')
    expect(await page.evaluate(() => app.caught.size)).toBe(1)

    const retryAndCount = () =>
      page.click('button#page').then(() => page.evaluate(() => app.caught.size))
    await expect.poll(retryAndCount).toBe(2)
  })
})
