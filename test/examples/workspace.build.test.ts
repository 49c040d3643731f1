// Uses examples/workspace in a browser, against its own server and the built package: first as a
// lone visitor on each kind of host, and then as two people with two devices each. The tests of a
// group are one story, and each continues where the previous one ended.
import { createHash, randomBytes } from 'node:crypto'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { root } from '../../scripts/paths.ts'
import { FlakyProxy } from '../support/network/flaky-proxy.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { expectAccessible } from './accessibility.ts'
import { ExampleApp, type RunningApp } from './example-app.ts'

/**
 * `FILE_MB=200` sends a larger file. A tenth of it must exceed the two parts of 4
 * MiB that a reload can lose.
 */
const FILE_MB = Number(process.env.FILE_MB ?? 100)

const PHOTO = join(root, 'docs/images/examples/cursors.webp')

interface Device {
  readonly page: Page
  /** The device's connection to the server. */
  readonly network: FlakyProxy
}

let app: ExampleApp
let browser: TestBrowser
let server: RunningApp
const devices: Device[] = []
const pageErrors: Error[] = []
let [adaLaptop, adaPhone, bobLaptop, bobPhone] = [] as unknown as [Device, Device, Device, Device]

beforeAll(async () => {
  app = new ExampleApp('workspace')
  await app.run('vite', 'build')

  // Without WebRTC, a device that loses its connection to the server is really offline.
  browser = await TestBrowser.launch({ webrtcBlocked: true })
})

afterAll(async () => {
  await browser?.close()
  app?.remove()
})

/** Gives the current group of tests a new server, without the data that Vite has kept. */
function useServer(start: () => Promise<RunningApp>): void {
  beforeAll(async () => {
    rmSync(join(app.folder, '.wrangler/state'), { recursive: true, force: true })
    server = await start()
  })

  afterAll(async () => {
    await browser?.closePages()
    await Promise.all([server?.stop(), ...devices.splice(0).map(({ network }) => network.close())])
  })
}

const button = ({ page }: Device, name: string) => page.getByRole('button', { name, exact: true })
const shows = ({ page }: Device, text: string | RegExp) =>
  page.locator('main').getByText(text).first().waitFor()
const hasStatus = ({ page }: Device, text: string) =>
  page.getByRole('status').getByText(text).waitFor()

async function signIn(name: string, width: number): Promise<Device> {
  const device = {
    page: await browser.emptyPage(),
    network: await FlakyProxy.before(Number(new URL(server.url).port)),
  }
  devices.push(device)
  device.page.setDefaultTimeout(60_000)
  device.page.on('pageerror', (error) => pageErrors.push(error))
  await device.page.setViewportSize({ width, height: 760 })
  await device.page.goto(device.network.url)
  await button(device, `Continue as ${name}`).click()
  await hasStatus(device, 'Online')

  return device
}

async function openMenu({ page }: Device): Promise<void> {
  const menu = page.getByRole('button', { name: 'Menu', expanded: false })
  if (await menu.isVisible()) {
    await menu.click()
  }
}

async function goTo(device: Device, name: string): Promise<void> {
  await openMenu(device)
  await device.page.getByRole('link', { name: new RegExp(`^${name}`) }).click()
  await device.page.getByRole('heading', { name, level: 1 }).waitFor()
}

async function write({ page }: Device, field: string, text: string): Promise<void> {
  await page.getByRole('textbox', { name: field }).fill(text)
  await page.locator('form:focus-within button:enabled').waitFor()
  await page.keyboard.press('Enter')
}

async function goOffline(device: Device): Promise<void> {
  device.network.refuse()
  await hasStatus(device, 'Offline')
}

async function goOnline(device: Device): Promise<void> {
  device.network.recover()
  await hasStatus(device, 'Online')
}

const looksRight = ({ page }: Device, name: string) => expectAccessible(page, name)

async function writeWithPhoto(device: Device, field: string, text: string): Promise<void> {
  await device.page.getByLabel('Attach a photo').setInputFiles(PHOTO)
  await write(device, field, text)
  await showsPhoto(device)
}

/** Waits until the browser has decoded the photo, which a damaged file would prevent. */
const showsPhoto = ({ page }: Device) =>
  page.getByRole('img', { name: 'cursors.webp' }).evaluate((img: HTMLImageElement) => img.decode())

const editor = ({ page }: Device) => page.getByRole('textbox', { name: 'Document', exact: true })

describe.each([
  { host: 'vite', start: () => app.dev() },
  { host: 'waypost serve', start: () => app.serve() },
])('a lone first visitor under $host', ({ start }) => {
  useServer(start)
  let ada: Device

  it('finds cards on the board, adds one with a photo, and has the bot edit the board', async () => {
    ada = await signIn('Ada', 1280)
    await shows(ada, 'Plan the launch')
    await writeWithPhoto(ada, 'New card', 'Pick a picture')
    await button(ada, 'Start').last().click()
    await expect.poll(() => ada.page.locator(':focus').textContent()).toBe('Finish')

    await button(ada, 'Ask the bot for a stand-up').click()
    await shows(ada, 'Stand-up with Ada. Open cards: 5.')
  })

  it('shares a document with a colleague who has never signed in, and sends him a photo', async () => {
    await write(ada, 'New document', 'Launch plan')
    await editor(ada).fill('Ship on Monday.')
    await button(ada, 'Share').click()
    await ada.page.locator('button[aria-label="Remove Bob"]:enabled').waitFor()
    await shows(ada, /^Saved$/)

    await goTo(ada, 'Bob')
    await button(ada, 'Start a conversation').click()
    await writeWithPhoto(ada, 'Message Bob', 'How about this one?')
    expect(await ada.page.getByRole('alert').allTextContents()).toEqual([])

    // Signing out waits until everything has been sent, and leaves nothing on the device.
    await button(ada, 'Sign out').click()
    await shows(ada, 'Sign in to Workspace')
  })

  it("has all of it waiting at that colleague's first login", async () => {
    const bob = await signIn('Bob', 390)
    await shows(bob, 'Stand-up with Ada')
    await showsPhoto(bob)

    await goTo(bob, 'Launch plan')
    await shows(bob, 'Ship on Monday.')

    await button(bob, 'Menu New').click()
    await bob.page.getByRole('link', { name: /^Ada.*1 new/ }).waitFor()
    await looksRight(bob, 'unread-phone')
    await goTo(bob, 'Ada')
    await shows(bob, 'How about this one?')
    await showsPhoto(bob)
  })
})

describe('two people with two devices each', () => {
  useServer(() => app.preview())

  it('shows a card and its photo on a board that fits any screen', async () => {
    adaLaptop = await signIn('Ada', 1280)
    await writeWithPhoto(adaLaptop, 'New card', 'Pick a picture')
    await button(adaLaptop, 'Ask the bot for a stand-up').click()
    await shows(adaLaptop, 'Stand-up with Ada')
    await looksRight(adaLaptop, 'board')

    adaPhone = await signIn('Ada', 390)
    await showsPhoto(adaPhone)
    await looksRight(adaPhone, 'board-phone')
  })

  it('shows the chat history to devices that sign in later, and cursors at the same message on any screen', async () => {
    await goTo(adaLaptop, 'Team chat')
    await write(adaLaptop, 'Message the team', 'Welcome, everyone')
    bobLaptop = await signIn('Bob', 1280)
    await goTo(bobLaptop, 'Team chat')
    await write(bobLaptop, 'Message the team', 'Glad to be here')
    bobPhone = await signIn('Bob', 390)

    for (const device of [adaPhone, bobPhone]) {
      await goTo(device, 'Team chat')
    }

    for (const device of devices) {
      for (const text of ['Welcome, everyone', 'Glad to be here']) {
        await shows(device, text)
      }
    }

    expect(await bobPhone.page.locator('.post p').allTextContents()).toEqual([
      'Welcome, everyone',
      'Glad to be here',
    ])
    await adaLaptop.page.getByRole('listitem').filter({ hasText: 'Glad to be here' }).hover()
    const cursor = bobPhone.page
      .getByRole('listitem')
      .filter({ hasText: 'Glad to be here' })
      .locator('.cursor', { hasText: 'Ada' })
    await expect.poll(() => cursor.getAttribute('style')).toMatch(/left: (49|50)[\d.]*%/)
    await looksRight(bobPhone, 'chat-phone')
    await looksRight(bobLaptop, 'chat')
  })

  it("delivers a direct message to each of Bob's devices once, although one is offline", async () => {
    await goOffline(bobPhone)
    await goTo(adaLaptop, 'Bob')
    await looksRight(adaLaptop, 'messages-start')
    await button(adaLaptop, 'Start a conversation').click()
    await write(adaLaptop, 'Message Bob', 'Lunch at noon?')
    await goTo(bobLaptop, 'Ada')
    await goTo(adaPhone, 'Bob')

    for (const device of [bobLaptop, adaPhone]) {
      await shows(device, 'Lunch at noon?')
    }

    await goOnline(bobPhone)
    await goTo(bobPhone, 'Ada')
    await shows(bobPhone, 'Lunch at noon?')
    expect(await bobPhone.page.getByRole('listitem').count()).toBe(1)
  })

  it('sends what was written offline once the device is back, even after a reload', async () => {
    await goOffline(adaLaptop)
    await write(adaLaptop, 'Message Bob', 'Written on the train')
    await shows(adaLaptop, 'Not sent yet')
    await looksRight(adaLaptop, 'messages-offline')
    await adaLaptop.page.reload()
    await shows(adaLaptop, 'Written on the train')
    await goTo(adaLaptop, 'Team chat')
    await shows(adaLaptop, 'Glad to be here')
    await write(adaLaptop, 'Message the team', 'Still on the train')
    await goOnline(adaLaptop)

    for (const device of [bobLaptop, bobPhone]) {
      await shows(device, 'Written on the train')
    }

    await shows(adaPhone, 'Written on the train')
    await goTo(bobLaptop, 'Team chat')
    await shows(bobLaptop, 'Still on the train')
  })

  it('opens a long chat at its newest page, loads older messages, and deletes one for everyone', async () => {
    for (let number = 1; number <= 50; number++) {
      await write(adaLaptop, 'Message the team', `Item ${number}`)
      await shows(bobLaptop, `Item ${number}`)
    }

    await goTo(adaPhone, 'Team chat')
    await shows(adaPhone, 'Item 50')
    await button(adaPhone, 'Show older messages').scrollIntoViewIfNeeded()
    await looksRight(adaPhone, 'older-phone')
    await button(adaPhone, 'Show older messages').click()
    await shows(adaPhone, 'Welcome, everyone')

    await button(adaPhone, 'Delete message').last().click()
    await bobLaptop.page.getByText('Item 50').waitFor({ state: 'detached' })
  })

  it("opens a document on Ada's other device, shares it with Bob's devices, and hides later edits once he is removed", async () => {
    await write(adaLaptop, 'New document', 'Launch plan')
    await editor(adaLaptop).fill('Ship on Monday.')
    await goTo(adaPhone, 'Launch plan')
    await shows(adaPhone, 'Ship on Monday.')
    await button(adaLaptop, 'Share').click()

    for (const device of [bobLaptop, bobPhone]) {
      await goTo(device, 'Launch plan')
      await shows(device, 'Ship on Monday.')
    }

    await editor(bobLaptop).press('End')
    await editor(bobLaptop).pressSequentially(' Bob agrees.')
    await shows(adaPhone, 'Bob agrees.')
    await looksRight(adaLaptop, 'document')
    await looksRight(adaPhone, 'document-phone')
    await button(adaPhone, 'Remove Bob').click()

    for (const { page } of [bobLaptop, bobPhone]) {
      await page
        .getByRole('alert')
        .getByText(/removed|no longer/)
        .waitFor()
    }

    await editor(adaLaptop).pressSequentially('Secret.')
    await shows(adaPhone, 'Secret.')
    expect(await editor(bobLaptop).textContent()).not.toContain('Secret')
    await looksRight(bobLaptop, 'document-removed')
  })

  it("removes Bob's phone, whose login then ends", async () => {
    await goTo(bobLaptop, 'Your devices')
    await button(bobLaptop, 'Remove').waitFor()
    await looksRight(bobLaptop, 'devices')
    await button(bobLaptop, 'Remove').click()
    await shows(bobPhone, 'Sign in to Workspace')
    await expect.poll(() => bobLaptop.page.getByRole('listitem').count()).toBe(1)
    const askBot = async () => (await fetch('/api/bot', { method: 'POST' })).status
    expect(await bobPhone.page.evaluate(askBot)).toBe(401)
    await bobPhone.page.reload()
    await shows(bobPhone, 'Sign in to Workspace')
    await looksRight(bobPhone, 'sign-in-phone')
  })

  it('admits the removed phone once Bob signs in on it again', async () => {
    await button(bobPhone, 'Continue as Bob').click()
    await hasStatus(bobPhone, 'Online')
    await goTo(bobPhone, 'Ada')
    await shows(bobPhone, 'Lunch at noon?')
    await goTo(bobPhone, 'Files')
    await looksRight(bobPhone, 'files-phone')
    await bobPhone.page.close()
  })

  it("signs Ada's phone out in all its tabs, and finds her data again at the next sign-in", async () => {
    const tab = { ...adaPhone, page: await adaPhone.page.context().newPage() }
    await tab.page.goto(adaPhone.network.url)
    await hasStatus(tab, 'Online')
    await openMenu(adaPhone)
    await looksRight(adaPhone, 'menu-phone')
    await button(adaPhone, 'Sign out').click()
    await shows(adaPhone, 'Sign in to Workspace')
    await shows(tab, 'Sign in to Workspace')
    await tab.page.close()
    await goTo(adaLaptop, 'Your devices')
    await shows(adaLaptop, 'This device')
    expect(await adaLaptop.page.getByRole('listitem').count()).toBe(1)
    await button(adaPhone, 'Continue as Ada').click()
    await shows(adaPhone, 'Secret.')
    await goTo(adaPhone, 'Bob')
    await shows(adaPhone, 'Lunch at noon?')
    await adaPhone.page.close()
  })

  it(`resumes a file of ${FILE_MB} MB after an outage and after a reload of the recipient`, {
    timeout: 600_000,
  }, async () => {
    const sha256 = (bytes: Buffer) => createHash('sha256').update(bytes).digest('hex')
    const path = join(app.folder, 'film.bin')
    writeFileSync(path, randomBytes(FILE_MB * 1_000_000))
    const progress = () =>
      bobLaptop.page.getByRole('progressbar').evaluate((bar: HTMLProgressElement) => bar.value)
    const reaches = (fraction: number) =>
      expect.poll(progress, { timeout: 200_000, interval: 250 }).toBeGreaterThan(fraction)

    for (const device of [adaLaptop, bobLaptop]) {
      await goTo(device, 'Files')
    }

    await adaLaptop.page.getByLabel('File', { exact: true }).setInputFiles(path)

    // The phones have closed their pages, but they have the same label as the laptop until they
    // have left the room.
    await expect.poll(() => adaLaptop.page.getByRole('option').count(), { timeout: 60_000 }).toBe(1)
    await adaLaptop.page.getByLabel('Recipient').selectOption({ label: 'Bob’s computer' })
    await button(adaLaptop, 'Send file').click()
    await button(bobLaptop, 'Accept').click()
    await reaches(0.2)
    await goOffline(bobLaptop)
    await looksRight(bobLaptop, 'files-offline')

    // The room has given up on Bob.
    await adaLaptop.page
      .getByRole('option', { name: 'Bob’s computer' })
      .waitFor({ state: 'detached' })
    await goOnline(bobLaptop)
    await reaches(0.5)
    await bobLaptop.page.reload()

    // The first progress that the new page shows is what it had stored, less the part that it was
    // still writing.
    const first = await bobLaptop.page.waitForFunction(
      () => document.querySelector('progress')?.value,
    )
    expect(await first.jsonValue()).toBeGreaterThan(0.4)
    const [download] = await Promise.all([
      bobLaptop.page.waitForEvent('download', { timeout: 200_000 }),
      bobLaptop.page.getByRole('link', { name: 'Save' }).click({ timeout: 200_000 }),
    ])
    expect(sha256(readFileSync(await download.path()))).toBe(sha256(readFileSync(path)))
    await shows(adaLaptop, /· Sent/)
  })

  it("pauses Ada's conversation after Bob, whom she has verified, replaces his keys", async () => {
    await goTo(adaLaptop, 'Bob')
    await goTo(bobLaptop, 'Ada')
    const numberOn = ({ page }: Device) => page.locator('.verification code').first().textContent()
    expect(await numberOn(adaLaptop)).toBe(await numberOn(bobLaptop))
    await adaLaptop.page.getByText('Verify Bob').click()
    await button(adaLaptop, 'It is the same').click()
    await shows(adaLaptop, 'Bob is verified')

    await goTo(bobLaptop, 'Your devices')
    bobLaptop.page.once('dialog', (dialog) => dialog.accept())
    await button(bobLaptop, 'My device was stolen').click()
    await shows(bobLaptop, 'You have new keys')
    await goTo(bobLaptop, 'Ada')
    await shows(bobLaptop, 'Lunch at noon?')
    await write(bobLaptop, 'Message Ada', 'My phone was stolen')

    await shows(adaLaptop, 'Bob has a new key')
    expect(await adaLaptop.page.getByText('My phone was stolen').count()).toBe(0)
    await looksRight(adaLaptop, 'key-changed')
    await button(adaLaptop, 'Accept without comparing').click()
    await shows(adaLaptop, 'My phone was stolen')

    await goTo(bobLaptop, 'Board')
    await showsPhoto(bobLaptop)
  })

  it('signs Ada out everywhere, and keeps her data for the next sign-in', async () => {
    await goTo(adaLaptop, 'Your devices')
    await button(adaLaptop, 'Sign out everywhere').click()
    await button(adaLaptop, 'Continue as Ada').click()
    await hasStatus(adaLaptop, 'Online')
    await goTo(adaLaptop, 'Bob')
    await shows(adaLaptop, 'Lunch at noon?')
  })

  it('tells a visitor of the dashboard that the edge is closed', async () => {
    await adaLaptop.page.goto(`${server.url}/edge/`)
    await adaLaptop.page.getByText('This edge is closed').waitFor()
  })
})

it('has thrown no error in any page', () => expect(pageErrors).toEqual([]))
