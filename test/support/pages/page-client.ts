// Runs a client in a separate page, joins it to one room and records what happens there.

import type { Page } from 'playwright-core'
import type {
  Fields,
  HandleState,
  ReadyRoom,
  ReadyWaypost,
  SendOptions,
  Via,
} from '../../../client/index.ts'
import { newRoom } from '../clients/clients.ts'
import type { ConnectOptions } from '../clients/connect.ts'
import type { Report } from '../clients/report.ts'
import { comingFrom } from '../servers/local-edge.ts'
import type { TestBrowser } from './browser.ts'

export interface Received {
  readonly from: string
  /**
   * Large byte arrays are recorded only by their length, so that they do not distort memory
   * measurements.
   */
  readonly message: unknown
  readonly via: Via
}

/** The global `tab` of the page. */
interface Tab {
  readonly waypost: ReadyWaypost
  readonly room: ReadyRoom
  readonly received: Received[]
  /** Events as text, such as `join ID`. */
  readonly events: string[]
}

declare global {
  var tab: Tab
}

/**
 * Polling interval in milliseconds. By default, Playwright polls on each animation frame, which
 * keeps the page painting while a test waits.
 */
const polling = 50

export type Plain = string | number | boolean | null | Plain[] | { [key: string]: Plain }

export class PageClient {
  readonly page: Page
  readonly #browser: TestBrowser
  id = ''

  private constructor(browser: TestBrowser, page: Page) {
    this.#browser = browser
    this.page = page
  }

  static async open(browser: TestBrowser): Promise<PageClient> {
    return new PageClient(browser, await browser.page())
  }

  /** Makes the page's bootstrap and TURN requests appear to come from this address. */
  async isAt(address: string): Promise<void> {
    await this.page.route(/\/v1\/(bootstrap|turn)/, (route) =>
      route.continue({ headers: { ...route.request().headers(), ...comingFrom(address) } }),
    )
  }

  /** Connects, joins the room and listens to its channel 'chat'. */
  async joins(
    edge: string | readonly string[],
    room: string,
    options: Omit<ConnectOptions, 'token'> = {},
    presence: { [key: string]: Plain } = {},
    joinOptions: { password?: string } = {},
  ): Promise<this> {
    this.id = await this.page.evaluate(
      async ([edge, name, options, presence, joinOptions]) => {
        const waypost = await sdk.connect(edge, options as ConnectOptions)
        const room = await waypost.room(name, {
          ...joinOptions,
          presence: JSON.parse(presence) as Fields,
        }).ready
        const received: Received[] = []
        const events: string[] = []
        globalThis.tab = { waypost, room, received, events }
        room.channel('chat').on('message', (message, { from, via }) => {
          const isLong = message instanceof Uint8Array && message.length > 1024
          received.push({
            from: from.id,
            message: isLong ? { bytes: message.length } : message,
            via,
          })
        })

        for (const event of ['join', 'leave', 'update'] as const) {
          room.on(event, ({ id }) => events.push(`${event} ${id}`))
        }

        return waypost.id
      },
      [edge, room, options, JSON.stringify(presence), joinOptions] as const,
    )

    return this
  }

  /**
   * Sends on the channel 'chat', to everyone unless `to` is given. Returns the path that the
   * message took.
   */
  sends(message: Plain, { to, ...options }: SendOptions & { to?: PageClient } = {}): Promise<Via> {
    // Pass the message as JSON, because Playwright's types do not accept nested values.
    return this.page.evaluate(
      async ([message, options]) =>
        (await tab.room.channel('chat').send(JSON.parse(message), options)).via,
      [JSON.stringify(message), { ...options, ...(to !== undefined && { to: to.id }) }] as const,
    )
  }

  async receives(message: Plain, timeoutMs = 15_000): Promise<Received> {
    const handle = await this.page.waitForFunction(
      (json) => tab.received.find(({ message }) => JSON.stringify(message) === json),
      JSON.stringify(message),
      { timeout: timeoutMs, polling },
    )

    return (await handle.jsonValue()) as Received
  }

  received(): Promise<readonly Received[]> {
    return this.page.evaluate(() => tab.received)
  }

  async messages(): Promise<readonly unknown[]> {
    return (await this.received()).map(({ message }) => message)
  }

  events(): Promise<readonly string[]> {
    return this.page.evaluate(() => tab.events)
  }

  report(): Promise<Report> {
    return this.page.evaluate(() => tab.waypost.status().report as Report)
  }

  /** Resolves when this client sees exactly these peers in its room. */
  async sees(...others: readonly Pick<PageClient, 'id'>[]): Promise<void> {
    await this.page.waitForFunction(
      (ids) => {
        const present = tab.room.peers.map(({ id }) => id)
        return present.length === ids.length && ids.every((id) => present.includes(id))
      },
      others.map(({ id }) => id),
      { timeout: 60_000, polling },
    )
  }

  async reaches(other: PageClient, via: Via, timeoutMs = 30_000): Promise<void> {
    await this.page.waitForFunction(
      ([id, via]) => tab.room.peers.find((peer) => peer.id === id)?.via === via,
      [other.id, via] as const,
      { timeout: timeoutMs, polling },
    )
  }

  async isIn(state: HandleState, timeoutMs = 60_000): Promise<void> {
    await this.page.waitForFunction((state) => tab.room.state === state, state, {
      timeout: timeoutMs,
      polling,
    })
  }

  leaves(): Promise<void> {
    return this.page.evaluate(() => tab.waypost.close())
  }

  /** Crashes the renderer. */
  dies(): Promise<void> {
    return this.#browser.killPage(this.page)
  }
}

/** Opens two pages in the same room. Resolves when they see each other. */
export async function openPair(
  browser: TestBrowser,
  edge: string,
  { room = newRoom(), ...options }: ConnectOptions & { room?: string } = {},
): Promise<[PageClient, PageClient]> {
  const [alice, bob] = await Promise.all([PageClient.open(browser), PageClient.open(browser)])
  await alice.joins(edge, room, options)
  await bob.joins(edge, room, options)
  await Promise.all([alice.sees(bob), bob.sees(alice)])

  return [alice, bob]
}

export async function areLinked(one: PageClient, other: PageClient, via: Via): Promise<void> {
  await Promise.all([one.reaches(other, via), other.reaches(one, via)])
}
