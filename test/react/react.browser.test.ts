// Tests the hooks of `waypost/react` in Chromium, with React's StrictMode enabled.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { TestBrowser } from '../support/browser.ts'
import { newRoom, openClient } from '../support/clients.ts'
import { FlakyProxy } from '../support/flaky-proxy.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { pageScript } from '../support/page-script.ts'

declare global {
  var app: typeof import('./app.ts')
}

let edge: LocalEdge
let browser: TestBrowser
let script = ''

beforeAll(async () => {
  ;[edge, browser, script] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch(),
    pageScript('app', "export * from './test/react/app.ts'"),
  ])
}, 90_000)
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

async function open(name: string, room: string, url = edge.url): Promise<Page> {
  const page = await browser.page()
  await page.addScriptTag({ content: script })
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
    const page = await browser.page()
    await page.addScriptTag({ content: script })
    await page.evaluate((options) => app.mountWithoutName(options), {
      edge: edge.url,
      room: newRoom(),
      name: 'Ada',
    })

    await shows(page, 'later', 'connecting false undefined')
    await page.click('#later')
    await shows(page, 'later', 'connected true undefined')
  })

  it('move to another room when the password changes', async () => {
    const room = newRoom()
    const ada = await browser.page()
    await ada.addScriptTag({ content: script })
    await ada.evaluate((options) => app.mountWithPassword(options), {
      edge: edge.url,
      room,
      name: 'Ada',
    })

    await ada.getByText('connected,first').waitFor()
    await ada.fill('input', 'second')
    await ada.getByText('connected,second').waitFor()
    const bob = await (await openClient(edge.url)).join(room, {
      password: 'second',
      presence: { name: 'Bob' },
    })
    await ada.getByText('connected,second,Bob').waitFor()
    await ada.fill('input', 'third')
    await ada.getByText('connected,third', { exact: true }).waitFor()
    await expect.poll(() => bob.peers).toEqual([])
  })

  it('stay in the room when other components replace them, and return when their effects run again', async () => {
    const name = newRoom()
    const bob = await (await openClient(edge.url)).join(name)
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

  it('play a game, and show its state and their seats', async () => {
    const options = { edge: edge.url, room: newRoom(), name: '' }
    const [ada, bob] = [await browser.page(), await browser.page()]
    for (const [seat, page] of [ada, bob].entries()) {
      await page.addScriptTag({ content: script })
      await page.evaluate((options) => app.mountGame(options), options)
      await shows(page, 'add', `seat ${seat}, total 0`)
    }

    await bob.click('#add')
    await shows(ada, 'add', 'seat 0, total 2')
    await shows(bob, 'add', 'seat 1, total 2')
  })

  it('publish a game in a document that opens later, and in its replacement', async () => {
    const page = await browser.page()
    const options = { edge: edge.url, room: newRoom(), name: '' }
    await page.addScriptTag({ content: script })
    await page.evaluate((options) => app.mountPublishingGame(options), options)
    await shows(page, 'add', 'seat 0, lobby undefined, published undefined')

    for (const total of [1, 2]) {
      await page.click('#add')
      await shows(page, 'add', `seat 0, lobby ${total}, published ${total}`)
    }
  })

  it('keep trying to join while the edge is down, and succeed once it is back', async () => {
    const proxy = await FlakyProxy.before(edge.port)
    onTestFinished(() => proxy.close())
    proxy.goSilent()
    const page = await browser.page()
    let sockets = 0
    page.on('websocket', () => sockets++)
    await page.addScriptTag({ content: script })
    await page.evaluate((options) => app.mount(options), {
      edge: proxy.url,
      room: newRoom(),
      name: 'Ada',
    })

    // The first join times out before its socket does, so a second socket shows that the hook has
    // started another join.
    await expect.poll(() => sockets).toBeGreaterThan(1)
    await shows(page, 'joining', 'connecting edge-unreachable')
    proxy.speak()
    await shows(page, 'me', 'Ada 0')
  })
})
