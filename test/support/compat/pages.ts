// Runs an unmodified client library in real Chromium pages. The pages exchange data, and must keep
// doing so after one page and then the edge have been killed.

import { setTimeout } from 'node:timers/promises'
import type { Page } from 'playwright-core'
import type { LongRunResult } from '../long-run.ts'
import { TestBrowser } from '../pages/browser.ts'
import { pageScript } from '../pages/page-script.ts'
import { type EdgeOptions, LocalEdge } from '../servers/local-edge.ts'

/** The exports of a library's test application. */
interface PageApp {
  start(host: string): void | Promise<void>
  /**
   * Makes the text available to all current and future pages. It may return an address, which is
   * passed to `listen` in the other pages.
   */
  say(text: string): unknown
  listen?(addresses: readonly unknown[]): void
  readonly received: ReadonlySet<string>
}

declare const app: PageApp

export interface CompatApp {
  /** The path of the application's module. */
  readonly module: string
  readonly edge?: EdgeOptions
  /**
   * If true, only the first page sends. A page that opens later must receive all earlier texts, and
   * pages must reconnect by themselves.
   */
  readonly isBroadcast?: boolean
  /**
   * Checks that idle sockets let the object hibernate. This requires an `edge` that logs the
   * object's events.
   */
  readonly sleeps?: boolean
}

/** WebTorrent waits up to 310 s before it reconnects. */
const ROUND_TIMEOUT_MS = 400_000
/**
 * This idle time spans two y-webrtc pings or seven PeerJS heartbeats. An object hibernates after 10
 * seconds.
 */
const IDLE_MS = 35_000

export async function pagesRun(
  compat: CompatApp,
  count: number,
  { idles = false, restarts = true } = {},
): Promise<LongRunResult> {
  let log = ''
  const edge = await LocalEdge.start({ ...compat.edge, onLog: (text) => (log += text) })
  const browser = await TestBrowser.launch()

  try {
    const content = await pageScript('app', `export * from './${compat.module}'`)
    const open = async () => {
      const page = await browser.emptyPage()
      await page.goto(browser.url)
      await page.addScriptTag({ content })
      await page.evaluate((host) => app.start(host), `127.0.0.1:${edge.port}`)

      return page
    }

    const rounds = new Rounds(compat.isBroadcast ?? false)
    const pages: Page[] = []
    while (pages.length < count) {
      pages.push(await open())
    }

    await rounds.play('all connected', pages)

    await browser.killPage(pages.pop() as Page)
    await rounds.play('one page killed', pages)

    if (restarts) {
      await edge.restart(compat.edge?.vars ?? {})
      pages.push(await open())
      await rounds.play('edge restarted', pages)
    }

    if (!(idles && compat.sleeps)) {
      return { faults: [], counts: rounds.seconds }
    }

    // The last ICE candidates may still arrive after the first data.
    await setTimeout(10_000)
    log = ''
    await setTimeout(IDLE_MS)

    const faults = log === '' ? [] : [`idle sockets woke the object: ${log}`]
    pages.push(await open())
    await rounds.play('after the idle time', pages)

    if (!/woke with [1-9]/.test(log)) {
      faults.push('no object hibernated with its sockets')
    }

    return { faults, counts: { ...rounds.seconds, 'idle seconds': IDLE_MS / 1_000 } }
  } finally {
    await browser.close().finally(() => edge.stop())
  }
}

class Rounds {
  readonly seconds: Record<string, string> = {}
  readonly #isBroadcast: boolean
  #sent: { readonly page: Page; readonly text: string; readonly address: unknown }[] = []

  constructor(isBroadcast: boolean) {
    this.#isBroadcast = isBroadcast
  }

  /** Resolves when every page has received the message of every other sending page. */
  async play(round: string, pages: readonly Page[]): Promise<void> {
    const startedMs = performance.now()
    if (!this.#isBroadcast) {
      this.#sent = []
    }

    const senders = this.#isBroadcast ? pages.slice(0, 1) : pages
    for (const [index, page] of senders.entries()) {
      const text = `${round}, from page ${index}`
      const address = await page.evaluate((own) => app.say(own), text)
      this.#sent.push({ page, text, address })
    }

    const sentByOthers = (page: Page) => this.#sent.filter((sent) => sent.page !== page)
    for (const page of pages) {
      await page.evaluate(
        (all) => app.listen?.(all),
        sentByOthers(page).map(({ address }) => address),
      )
    }

    for (const page of pages) {
      const texts = sentByOthers(page).map(({ text }) => text)
      const options = { timeout: ROUND_TIMEOUT_MS, polling: 200 }
      await page.waitForFunction(
        (all) => all.every((text) => app.received.has(text)),
        texts,
        options,
      )
    }

    this.seconds[round] = `${((performance.now() - startedMs) / 1_000).toFixed(1)} s`
  }
}
