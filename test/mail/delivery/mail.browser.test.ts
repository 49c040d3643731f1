// Tests mail between browsers. Tabs close while they send, reload while they receive, crash, go
// offline, and share an identity with another device.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import type { Channel, ReadyWaypost, Receipt, Via } from '../../../client/index.ts'
import type { Report } from '../../support/clients/report.ts'
import { goesOffline, TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

declare global {
  /** The state of a page between steps. */
  var mailed: {
    readonly waypost: ReadyWaypost
    readonly mail: Channel
    /** Each received message, and the route by which it arrived. */
    readonly heard: (readonly [unknown, Via])[]
  }
}

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

/**
 * Connects the page using the identity 'me' that is stored in its browser, and returns the peer id.
 */
function arrives(page: Page, room = ''): Promise<string> {
  return page.evaluate(
    async ([url, room]) => {
      const waypost = await sdk.connect(url, { identity: 'me' })
      const mail = waypost.channel('mail')
      globalThis.mailed = { waypost, mail, heard: [] }
      mail.on('message', (message, { via }) => {
        mailed.heard.push([message instanceof Uint8Array ? message.length : message, via])
      })

      if (room !== '') {
        await waypost.room(room).ready
      }

      return waypost.id
    },
    [edge.url, room] as const,
  )
}

const leaves = (page: Page) => page.evaluate(() => mailed.waypost.close())
const heardBy = (page: Page) => page.evaluate(() => mailed.heard)
const textsOf = async (page: Page) => (await heardBy(page)).map(([message]) => message)
const statusOf = (page: Page) =>
  page.evaluate(() => (mailed.waypost.status().report as Report).mail)

/** Resolves when others can send mail to the page. */
async function isOpen(page: Page): Promise<void> {
  await expect.poll(async () => (await statusOf(page))?.state).toBe('open')
}

async function reloads(page: Page): Promise<void> {
  await page.reload()
  await page.waitForFunction('globalThis.ready === true')
}

/** Closes a tab that is offline, and opens another that is online. */
async function reopened(tab: Page): Promise<Page> {
  const context = tab.context()
  await tab.close()
  await context.setOffline(false)
  const again = await context.newPage()
  await again.goto(browser.url)
  await again.waitForFunction('globalThis.ready === true')

  return again
}

/** If `message` is a number, sends that many bytes. */
function sends(page: Page, to: string, message: string | number): Promise<Receipt> {
  return page.evaluate(
    ([to, message]) =>
      mailed.mail.send(typeof message === 'string' ? message : new Uint8Array(message), { to }),
    [to, message] as const,
  )
}

/** Calls send() and does not wait for the result. */
function begins(page: Page, to: string, text: string): Promise<void> {
  return page.evaluate(([to, text]) => void mailed.mail.send(text, { to }).catch(() => {}), [
    to,
    text,
  ] as const)
}

/** Returns a page that has opened a mailbox and then gone offline. */
async function withMailbox(): Promise<{ page: Page; id: string }> {
  const page = await browser.page()
  const id = await arrives(page)
  await isOpen(page)
  await leaves(page)

  return { page, id }
}

/**
 * Waits until messages to the peer take the route `way`. If `way` is undefined, waits until the
 * page reports no link to the peer.
 */
async function has(page: Page, way: Via | undefined, id: string): Promise<void> {
  const wayTo = (id: string) => mailed.waypost.status().links.find(({ peer }) => peer === id)?.via
  await expect.poll(() => page.evaluate(wayTo, id)).toBe(way)
}

/**
 * Reconnects and expects exactly these messages. A final marker message shows that no others
 * follow.
 */
async function hears(page: Page, from: Page, id: string, texts: readonly unknown[]): Promise<void> {
  await arrives(page)
  await sends(from, id, 'the last')
  await expect.poll(() => textsOf(page)).toContain('the last')
  expect(await textsOf(page)).toEqual([...texts, 'the last'])
}

describe('mail between browsers', () => {
  it('lets two browsers hold a conversation although they are never online at the same time', async () => {
    const [alice, bob] = [await browser.page(), await withMailbox()]
    const alices = await arrives(alice)
    expect(await sends(alice, bob.id, 'are you there?')).toMatchObject({ via: 'mailbox' })
    await isOpen(alice)
    await leaves(alice)
    await arrives(bob.page)
    await expect.poll(() => heardBy(bob.page)).toEqual([['are you there?', 'mailbox']])
    expect(await sends(bob.page, alices, 'I am')).toMatchObject({ via: 'mailbox' })
    expect(await sends(bob.page, alices, 300 * 1024)).toMatchObject({ via: 'mailbox' })
    await leaves(bob.page)
    await reloads(alice)
    await arrives(alice)
    await expect.poll(() => textsOf(alice)).toEqual(['I am', 300 * 1024])
  })
})

describe('mail in three tabs of one identity', () => {
  it.each([0, 1, 2])('delivers a message once although tab %i crashes', async (killed) => {
    const [alice, first] = [await browser.page(), await browser.page()]
    const tabs = [first, await browser.tabBeside(first), await browser.tabBeside(first)]
    await arrives(alice)
    let id = ''

    for (const tab of tabs) {
      id = await arrives(tab)
    }

    await isOpen(first)

    for (const tab of tabs.slice(1)) {
      await expect.poll(async () => (await statusOf(tab))?.state).toBe('waiting')
    }

    const texts = Array.from({ length: 20 }, (_, i) => `message ${i}`)
    const sending = texts.map((text) => sends(alice, id, text))
    await sending[5]
    await browser.killPage(tabs[killed] as Page)
    await Promise.all(sending)
    await sends(alice, id, 'the last')

    for (const tab of tabs.filter((_, i) => i !== killed)) {
      await expect.poll(() => textsOf(tab)).toEqual([...texts, 'the last'])
    }
  })
})

describe('mail while the leading tab is suspended', () => {
  /** Each function suspends the page, and returns a function that resumes it. */
  const suspensions: Record<string, (page: Page) => Promise<() => Promise<unknown>>> = {
    // Playwright keeps its pages visible, and Chromium does not freeze visible pages. The test
    // therefore dispatches the event and pauses the page separately.
    'frozen by the browser': async (page) => {
      await page.evaluate(() => document.dispatchEvent(new Event('freeze')))
      const resume = await pauses(page)
      return () =>
        resume().then(() => page.evaluate(() => document.dispatchEvent(new Event('resume'))))
    },
    'in the back/forward cache': async (page) => {
      const dispatch = (type: string) =>
        page.evaluate(
          (type) => dispatchEvent(new PageTransitionEvent(type, { persisted: true })),
          type,
        )

      await dispatch('pagehide')
      const resume = await pauses(page)
      return () => resume().then(() => dispatch('pageshow'))
    },
    'stopped without any event': pauses,
  }

  async function pauses(page: Page): Promise<() => Promise<unknown>> {
    const session = await page.context().newCDPSession(page)
    await session.send('Debugger.enable')
    const paused = new Promise((resolve) => session.once('Debugger.paused', resolve))
    const evaluated = session.send('Runtime.evaluate', { expression: 'debugger' })
    await paused

    return () => session.send('Debugger.resume').then(() => evaluated)
  }

  it.each(Object.entries(suspensions))(
    'another tab takes over from one that is %s, and mail still works after it resumes',
    async (_, suspend) => {
      const [first, bob] = [await browser.page(), await browser.page()]
      const second = await browser.tabBeside(first)
      const [adaId, bobId] = [await arrives(first), await arrives(bob)]
      await Promise.all([isOpen(first), isOpen(bob)])
      await arrives(second)
      const texts: string[] = []

      // Each exchange advances the ratchet, which makes the earlier keys stale.
      const exchange = async (tab: Page, text: string) => {
        texts.push(text)
        await sends(tab, bobId, text)
        await expect.poll(() => textsOf(bob)).toEqual(texts)
        await sends(bob, adaId, text)
        await expect.poll(async () => (await textsOf(tab)).at(-1)).toBe(text)
      }

      await exchange(first, 'before')

      // A tab that is suspended before it has deleted a handled message leaves a duplicate behind.
      await expect.poll(() => statusOf(first)).toMatchObject({ inbox: 0, outbox: 0 })
      const resume = await suspend(first)
      await exchange(second, 'meanwhile')
      await exchange(second, 'still suspended')
      await resume()
      await exchange(first, 'resumed')
      await expect.poll(async () => (await statusOf(first))?.state).toBe('waiting')
      await leaves(second)
      await exchange(first, 'leading again')
      const heard = await textsOf(first)
      expect(heard).toEqual(texts.filter((text) => heard.includes(text)))

      for (const page of [first, bob]) {
        expect(await page.evaluate(() => (mailed.waypost.status().report as Report).drops)).toEqual(
          {},
        )
      }
    },
  )
})

describe('mail written offline', () => {
  // With a delay of 0, the page closes immediately after calling send().
  it.each([0, 300])(
    'is sent once by the next tab if the original tab closes while offline, %i ms after send()',
    async (ms) => {
      const [tab, bob] = [await browser.page(), await withMailbox()]
      await arrives(tab)
      await isOpen(tab)
      await goesOffline(tab)
      const next = await browser.tabBeside(tab).catch(() => undefined)
      expect(next).toBeUndefined()
      await begins(tab, bob.id, 'in haste')
      await new Promise((resolve) => setTimeout(resolve, ms))
      const again = await reopened(tab)
      await arrives(again)
      await expect.poll(async () => (await statusOf(again))?.outbox).toBe(0)
      await hears(bob.page, again, bob.id, ['in haste'])
    },
  )

  it('is sent once when the network returns', async () => {
    const [alice, bob] = [await browser.page(), await withMailbox()]
    await arrives(alice)
    await isOpen(alice)
    await goesOffline(alice)
    await begins(alice, bob.id, 'from the train')
    await expect.poll(async () => (await statusOf(alice))?.outbox).toBe(1)
    await alice.context().setOffline(false)
    await expect.poll(async () => (await statusOf(alice))?.outbox).toBe(0)
    await hears(bob.page, alice, bob.id, ['from the train'])
  })
})

describe('mail from a page that starts offline', () => {
  /**
   * Simulates a page served by a service worker: it is loaded first, and then starts its client
   * without a network.
   */
  async function startsOffline(
    text: string,
  ): Promise<{ tab: Page; bob: Awaited<ReturnType<typeof withMailbox>> }> {
    const [alice, bob] = [await withMailbox(), await withMailbox()]
    await reloads(alice.page)
    await goesOffline(alice.page)
    expect(await arrives(alice.page)).toBe(alice.id)
    await begins(alice.page, bob.id, text)
    await expect.poll(async () => (await statusOf(alice.page))?.outbox).toBe(1)

    return { tab: alice.page, bob }
  }

  it('is sent once when the network returns', async () => {
    const { tab, bob } = await startsOffline('from the train')
    await tab.context().setOffline(false)
    await expect.poll(async () => (await statusOf(tab))?.outbox).toBe(0)
    await isOpen(tab)
    await hears(bob.page, tab, bob.id, ['from the train'])
  })

  it('is sent once by the next tab', async () => {
    const { tab, bob } = await startsOffline('from the tunnel')
    const again = await reopened(tab)
    await arrives(again)
    await expect.poll(async () => (await statusOf(again))?.outbox).toBe(0)
    await hears(bob.page, again, bob.id, ['from the tunnel'])
  })
})

describe('mail for a page that reloads', () => {
  it('arrives completely and in order, and only unhandled messages are redelivered', async () => {
    const [alice, bob] = [await browser.page(), await withMailbox()]
    await arrives(alice)
    const texts = Array.from({ length: 50 }, (_, i) => `number ${i}`)
    await Promise.all(texts.map((text) => sends(alice, bob.id, text)))

    // The test's process records the messages, because a reload clears the page.
    const heard: unknown[] = []
    await bob.page.exposeFunction('tell', (text: unknown) => void heard.push(text))
    const arrivesTelling = () =>
      bob.page.evaluate(async (url) => {
        const waypost = await sdk.connect(url, { identity: 'me' })
        const { tell } = globalThis as unknown as { tell(text: unknown): Promise<void> }
        let last: Promise<void> = Promise.resolve()

        // Messages are handled one at a time, and each counts as handled once the test has recorded
        // it.
        waypost.channel('mail').on('message', (text) => {
          last = last.then(() => tell(text))
          return last
        })
      }, edge.url)

    await arrivesTelling()
    await expect.poll(() => heard.length, { interval: 1 }).toBeGreaterThan(0)
    await reloads(bob.page)
    await arrivesTelling()
    await expect.poll(() => heard.at(-1)).toBe('number 49')

    // Only unhandled messages are redelivered, and no message is missing.
    const again = heard.filter((text, i) => heard.indexOf(text) < i)
    expect(heard.filter((text, i) => heard.indexOf(text) === i)).toEqual(texts)
    expect(again.length).toBeLessThanOrEqual(49)
    const second = heard.slice(heard.lastIndexOf(again[0] ?? 'number 49'))
    expect(second).toEqual(texts.slice(texts.indexOf(second[0] as string)))
  })
})

describe('mail for a peer with a link', () => {
  it('delivers each message once across a reload or a crash', async () => {
    const [alice, bob] = [await browser.page(), await withMailbox()]
    await arrives(alice, 'crash')
    await arrives(bob.page, 'crash')
    await alice.waitForFunction(
      (id) => mailed.waypost.status().links.some(({ peer }) => peer === id),
      bob.id,
    )
    expect((await sends(alice, bob.id, 'online')).via).toBe('mailbox')
    await expect.poll(() => textsOf(bob.page)).toEqual(['online'])

    // A message is redelivered if the tab ends before the message has been removed from the inbox.
    const hasHandledAll = () =>
      bob.page.waitForFunction('mailed.waypost.status().report.mail.inbox === 0')
    await hasHandledAll()
    await reloads(bob.page)

    await has(alice, undefined, bob.id)
    expect(await sends(alice, bob.id, 'to nobody')).toMatchObject({ via: 'mailbox' })
    await arrives(bob.page, 'crash')
    await expect.poll(() => textsOf(bob.page)).toEqual(['to nobody'])

    await hasHandledAll()
    await browser.killPage(bob.page)
    await begins(alice, bob.id, 'to a dead tab')
    const tab = await browser.tabBeside(bob.page)
    await hears(tab, alice, bob.id, ['to a dead tab'])
  })
})

describe('mail on a second device', () => {
  it('delivers each message to both devices', async () => {
    const [phone, desk, alice] = [await browser.page(), await browser.page(), await browser.page()]
    const id = await arrives(phone)
    await isOpen(phone)
    const backup = await phone.evaluate(() => sdk.identities.export('me', 'correct horse'))
    await desk.evaluate((backup) => sdk.identities.import('me', backup, 'correct horse'), backup)
    expect(await arrives(desk)).toBe(id)
    await isOpen(desk)
    await arrives(alice)
    await sends(alice, id, 'to both')

    for (const device of [phone, desk]) {
      await expect.poll(() => textsOf(device)).toEqual(['to both'])
    }
  })
})
