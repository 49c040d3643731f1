// One day of the company's most active user, who has three tabs on a laptop, and an old phone.

import { isDeepStrictEqual } from 'node:util'
import type { Browser, BrowserContext, Page } from 'playwright-core'
import { sleep } from '../../protocol/core/base/promises.ts'
import type { Company } from './company.ts'
import { type History, inParallel, range, type Size, USER } from './history.ts'
import type { App } from './page.ts'

const PHOTO_BYTES = 4_000_000
const VIDEO_BYTES = 60_000_000
/** The user edits every tenth document that they open. */
const EDIT_EVERY = 10
const EDIT = ' Read by Ada.'
const SOCKETS_PER_PAGE_MAX = 25
/** A state that has not been reached after this long never will be. */
const STUCK_MS = 120_000

class Tab {
  readonly page: Page
  peakSockets = 0
  /** The uncaught errors of the page. */
  readonly errors: string[] = []

  constructor(page: Page) {
    this.page = page
    page.on('pageerror', (error) => this.errors.push(error.message))

    let openSockets = 0
    page.on('websocket', (socket) => {
      this.peakSockets = Math.max(this.peakSockets, ++openSockets)
      socket.once('close', () => openSockets--)
    })
  }

  /** Calls one of the app's functions in the page. */
  call<Name extends keyof App>(name: Name, ...args: Arguments<Name>): Promise<Outcome<Name>> {
    const script = `typeof companyApp.${name} === 'function'
      ? companyApp.${name}(...${JSON.stringify(args)})
      : companyApp.${name}`
    return this.page.evaluate(script)
  }
}

type Arguments<Name extends keyof App> = App[Name] extends (...args: infer All) => unknown
  ? All
  : []
type Outcome<Name extends keyof App> = Awaited<
  App[Name] extends (...args: never) => infer Result ? Result : App[Name]
>

function expectSame(what: string, seen: unknown, expected: unknown): void {
  if (!isDeepStrictEqual(seen, expected)) {
    const show = (value: unknown) => JSON.stringify(value).slice(0, 300)
    throw new Error(`${what}: expected ${show(expected)}, but saw ${show(seen)}`)
  }
}

/** Resolves to how long it has taken until `read` gave the expected value. */
async function waitFor(what: string, read: () => Promise<unknown>, expected: unknown) {
  const startMs = performance.now()
  const elapsedMs = () => Math.round(performance.now() - startMs)

  while (!isDeepStrictEqual(await read(), expected) && elapsedMs() < STUCK_MS) {
    await sleep(50)
  }

  expectSame(what, await read(), expected)
  return elapsedMs()
}

export class BusyDay {
  readonly counts: Record<string, number> = {}
  readonly #company: Company
  readonly #browser: Browser
  readonly #size: Size
  readonly #history: History
  readonly #opened: readonly string[]
  readonly #laptop: Tab[] = []
  #phone!: Tab

  /** The later steps need the first one. */
  readonly steps: Readonly<Record<string, () => Promise<void>>> = {
    'opens the app on both devices': () => this.#arrive(),
    'sees new messages in the sidebar': () => this.#chat(),
    'opens the board': () => this.#openBoard(),
    'reads documents': () => this.#readDocuments(),
    'shares a document': () => this.#share(),
    'posts photos and a video': () => this.#postFiles(),
    'removes the old phone': () => this.#removePhone(),
    'has lost nothing': () => this.#checkStoredData(),
  }

  constructor(company: Company, browser: Browser, size: Size, history: History) {
    this.#company = company
    this.#browser = browser
    this.#size = size
    this.#history = history
    this.#opened = history.documents.slice(0, size.openedDocuments)
  }

  get #tab(): Tab {
    return this.#laptop[0] as Tab
  }

  async #openTab(device: BrowserContext, url: string): Promise<Tab> {
    const tab = new Tab(await device.newPage())
    await tab.page.goto(url)
    await tab.page.evaluate((channels) => {
      globalThis.companyApp = openCompanyApp(channels)
    }, this.#size.channels)

    await waitFor('the app', () => tab.call('describe'), 'online')
    return tab
  }

  async #arrive(): Promise<void> {
    const company = this.#company
    const openDevice = async (url: string) => this.#openTab(await this.#browser.newContext(), url)

    const lastYear = new Date(Date.now() - 365 * 86_400_000)
    this.#phone = await openDevice(company.newDeviceUrl(USER, lastYear))

    const newUser = await openDevice(company.newDeviceUrl('new-user'))
    this.counts.firstChannelOfNewUserMs = await newUser.call('firstChannelMs')
    await newUser.page.context().close()

    const url = company.newDeviceUrl(USER)
    this.#laptop.push(await openDevice(url))
    this.counts.firstChannelOnNewDeviceMs = await this.#tab.call('firstChannelMs')

    while (this.#laptop.length < 3) {
      this.#laptop.push(await this.#openTab(this.#tab.page.context(), url))
    }

    const onePostEach = range(this.#size.channels).map(() => 1)
    expectSame('the channels', await this.#tab.call('channelCounts'), onePostEach)
  }

  async #chat(): Promise<void> {
    const { conversations } = this.#history
    const { openPrivateDocument, openFeed } = this.#company.sdk
    const unread = Object.fromEntries([...conversations.keys()].map((userId) => [userId, 1]))
    const waitForSidebars = async () => {
      const tabs = [...this.#laptop, this.#phone]
      const waits = tabs.map((tab) => waitFor('the sidebar', () => tab.call('sidebar'), unread))
      return Math.max(...(await Promise.all(waits)))
    }

    await waitForSidebars()

    // The oldest conversation, one in the middle, and the newest.
    for (const index of [0, conversations.size >> 1, conversations.size - 1]) {
      const colleague = `colleague-${index}`
      await this.#company.asUser(colleague, async (waypost) => {
        const shared = openPrivateDocument(waypost, conversations.get(colleague) as string)
        await openFeed(shared, 'messages').post('Lunch?')

        unread[colleague] = 2
        this.counts.sidebarMs = Math.max(this.counts.sidebarMs ?? 0, await waitForSidebars())
      })

      const messages = await this.#tab.call('reply', colleague, 'Yes')
      expectSame('the conversation', messages, [`Hello from ${colleague}`, 'Lunch?', 'Yes'])

      unread[colleague] = -1 // The reply has been seen too.
      await waitForSidebars()
    }
  }

  async #openBoard(): Promise<void> {
    const tab = this.#laptop[1] as Tab
    const oneCommentEach = range(this.#size.cards).map(() => 1)

    await tab.call('openBoard', this.#size.cards)
    this.counts.badgesMs = await waitFor('badges', () => tab.call('commentCounts'), oneCommentEach)
  }

  #expectedText(room: string): string {
    const isEdited = this.#opened.indexOf(room) % EDIT_EVERY === 0
    return `The text of ${room}.${isEdited ? EDIT : ''}`
  }

  async #readDocuments(): Promise<void> {
    await inParallel(this.#opened, 4, async (room) => {
      const expected = this.#expectedText(room)
      const addition = expected.endsWith(EDIT) ? EDIT : ''
      expectSame(room, await this.#tab.call('visit', room, addition), expected)
    })
  }

  async #share(): Promise<void> {
    const { openPrivateDocument, listDocuments } = this.#company.sdk
    const userIds = range(this.#size.addedColleagues).map((index) => `newcomer-${index}`)
    const url = await this.#tab.call('share', userIds)

    await this.#company.asUser(userIds.at(-1) as string, async (waypost) => {
      const plan = await openPrivateDocument(waypost, url).ready
      expectSame('the plan', plan.doc.getText('body').toString(), 'The plan')
      expectSame('the members', plan.members.list().length, userIds.length + 1)
      expectSame('the list', (await listDocuments(waypost))[0]?.sharedBy, USER)
    })
  }

  async #postFiles(): Promise<void> {
    for (const photo of range(this.#size.photos)) {
      await this.#tab.call('postFile', PHOTO_BYTES, photo)
    }

    const video = this.#size.photos
    await this.#tab.call('postFile', VIDEO_BYTES, video)
    await this.#phone.call('post', 'Nice')
    expectSame('the video', await this.#phone.call('download', `${video}`), VIDEO_BYTES)
  }

  async #removePhone(): Promise<void> {
    const phoneId = await this.#phone.call('deviceId')
    const startMs = performance.now()
    await this.#tab.call('removeDevice', phoneId)
    this.counts.removalMs = Math.round(performance.now() - startMs)

    const isPhoneClosed = async () => (await this.#phone.call('describe')).startsWith('closed')
    await waitFor('the phone has closed', isPhoneClosed, true)

    // Each of these documents has a new key now.
    await inParallel(this.#opened, 4, async (room) =>
      expectSame(room, await this.#tab.call('visit', room), this.#expectedText(room)),
    )

    for (const tab of this.#laptop) {
      await tab.call('post', 'Still here')
      await waitFor('the app', () => tab.call('describe'), 'online')
    }
  }

  async #checkStoredData(): Promise<void> {
    const { backend } = this.#company
    const { photos } = this.#size

    for (const room of this.#opened.filter((_, index) => index % EDIT_EVERY === 0)) {
      const text = (await backend.readDocument(room)).getText('body').toString()
      expectSame(room, text, this.#expectedText(room))
    }

    const { posts } = await backend.readPosts('team', 'channel-0', { limit: 200 })
    const files = range(photos + 1).map(String)
    const expected = ['Hello', ...files, 'Nice', ...this.#laptop.map(() => 'Still here')]
    const contents = posts.map(({ content }) => content)
    expectSame('the channel', contents, expected)
    await this.#checkFiles(posts.flatMap(({ attachments }) => attachments))

    const tabs = [...this.#laptop, this.#phone]
    const errors = tabs.flatMap((tab) => tab.errors)
    expectSame('uncaught errors', errors, [])

    this.counts.peakSockets = Math.max(...tabs.map(({ peakSockets }) => peakSockets))
    expectSame('few sockets', this.counts.peakSockets <= SOCKETS_PER_PAGE_MAX, true)
  }

  #checkFiles(references: readonly Parameters<Company['sdk']['attachments']['download']>[1][]) {
    const { attachments } = this.#company.sdk

    return this.#company.asUser('colleague-0', async (waypost) => {
      for (const [fill, reference] of references.entries()) {
        const file = await attachments.download(waypost, reference)
        const expected = Buffer.alloc(fill < this.#size.photos ? PHOTO_BYTES : VIDEO_BYTES, fill)
        expectSame(`file ${fill}`, expected.equals(Buffer.from(await file.arrayBuffer())), true)
      }
    })
  }
}
