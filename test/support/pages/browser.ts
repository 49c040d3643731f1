// Opens real Chromium pages with the SDK loaded. Each peer gets a separate browser context and
// renderer process, as different users would.

import { createServer, type Server } from 'node:http'
import { type Browser, type BrowserContext, chromium, type Page } from 'playwright-core'
import { bundlePageClient } from '../../../scripts/client-bundle.ts'
import { findBrowser } from '../../../scripts/find-browser.mjs'
import { root } from '../../../scripts/paths.ts'
import { cheapNodeIdsBundled } from '../clients/cheap-node-ids.ts'
import { findFeatureFiles } from '../feature-files.ts'
import { bundled } from './bundles.ts'
import type * as Sdk from './page-sdk.ts'

declare global {
  var sdk: typeof Sdk & PageFeatures
  /** The exports of each feature's page-sdk.ts. */
  interface PageFeatures {}
  /** Starting Chromium takes two seconds of CPU time, so all tests in a file share one instance. */
  var chromiumOfTests: Promise<Browser> | undefined
}

const pageHtml = (sdk: string) => `<!doctype html><meta charset="utf-8"><title>test page</title>
<script type="module">import * as sdk from './${sdk}'; globalThis.sdk = sdk; globalThis.ready = true</script>`
const PAGE = pageHtml('sdk.js')
const PUBLISHED_PAGE = pageHtml('waypost.js')

/**
 * Chromium features that are disabled because they only slow tests down. In newer versions, the
 * address bar consists of several web pages, which take a second of CPU time to start. Chromium
 * also starts a spare renderer process, which adds a tenth to the cost of opening a page. This list
 * overrides Playwright's list, so it repeats the entries that matter on loopback.
 */
const FEATURES_OFF = [
  'WebUIOmniboxPopup',
  'WebUIOmniboxAimPopup',
  'AimEnabled',
  'SpareRendererForSitePerProcess',
  'DestroyProfileOnBrowserClose',
  'HttpsUpgrades',
  'HttpsFirstBalancedModeAutoEnable',
  'NetworkTimeServiceQuerying',
  'OptimizationHints',
  'PaintHolding',
  'ThirdPartyStoragePartitioning',
]

export interface BrowserOptions {
  /**
   * Restricts WebRTC to TURN servers without configuring any, so that no direct connection can
   * open, as on a restrictive network.
   */
  readonly webrtcBlocked?: boolean
  /** Loads the client bundle that an edge serves, instead of the test bundle. */
  readonly asPublished?: boolean
  /**
   * Reduces the proof of work for mesh node ids to almost nothing. Otherwise it takes a second per
   * page.
   */
  readonly cheapNodeIds?: boolean
  /** Starts a separate Chromium instead of sharing one with other tests. */
  readonly ownProcess?: boolean
}

/** A name for this machine that Chromium does not treat as a secure context. */
const INSECURE_HOST = 'phone.test'

export const startChromium = async (): Promise<Browser> => chromium.launch(await launchOptions())

export async function launchOptions() {
  return {
    executablePath: await browserPath(),
    args: [
      '--no-sandbox',
      '--disable-gpu',
      `--disable-features=${FEATURES_OFF.join(',')}`,
      '--disable-background-networking',
      '--disable-component-update',
      '--disable-sync',
      `--host-resolver-rules=MAP ${INSECURE_HOST} 127.0.0.1`,
      '--allow-loopback-in-peer-connection',
      '--use-fake-device-for-media-stream',
      '--use-fake-ui-for-media-stream',
      '--autoplay-policy=no-user-gesture-required',
      // This flag enables the post-quantum algorithms in WebCrypto. Chromium 156 has them by
      // default.
      '--enable-features=WebCryptoPQC',
    ],
  }
}

export class TestBrowser {
  readonly #browser: Browser
  readonly #server: Server
  readonly #url: string
  readonly #options: BrowserOptions
  readonly #contexts = new Set<BrowserContext>()

  private constructor(browser: Browser, server: Server, url: string, options: BrowserOptions) {
    this.#options = options
    this.#browser = browser
    this.#server = server
    this.#url = url
  }

  static async launch(options: BrowserOptions = {}): Promise<TestBrowser> {
    const { server, url } = await serveSdk(options)

    // Vitest kills its child processes on exit, but a benchmark would hang forever if Chromium
    // stayed open.
    const { ownProcess = process.env.VITEST === undefined } = options
    if (ownProcess) {
      return new TestBrowser(await startChromium(), server, url, { ...options, ownProcess })
    }

    globalThis.chromiumOfTests ??= startChromium()
    return new TestBrowser(await globalThis.chromiumOfTests, server, url, options)
  }

  /** Opens a page with the SDK in `sdk`, in a renderer process of its own. */
  async page(): Promise<Page> {
    return this.#open(await this.#newContext())
  }

  /**
   * Opens a page in a separate Chromium with a profile on disk. All other pages are private
   * windows, whose storage is in memory.
   */
  async pageOnDisk(): Promise<Page> {
    const context = await chromium.launchPersistentContext('', await launchOptions())
    return this.#open(await this.#adopt(context))
  }

  /** Opens an empty page in a renderer process of its own. */
  async emptyPage(): Promise<Page> {
    const context = await this.#newContext()
    return context.newPage()
  }

  /** Opens another tab in the same browser context. The tabs share the storage of the origin. */
  async tabBeside(page: Page): Promise<Page> {
    return this.#open(page.context())
  }

  get url(): string {
    return this.#url
  }

  async #newContext(): Promise<BrowserContext> {
    return this.#adopt(await this.#browser.newContext())
  }

  async #adopt(context: BrowserContext): Promise<BrowserContext> {
    this.#contexts.add(context)
    context.once('close', () => this.#contexts.delete(context))

    if (this.#options.webrtcBlocked) {
      await context.addInitScript(blockWebrtc)
    }

    return context
  }

  async #open(context: BrowserContext): Promise<Page> {
    const page = await context.newPage()
    page.on('pageerror', (error) => console.error(`page error: ${error.stack ?? error.message}`))
    await page.goto(this.#url)
    await page.waitForFunction('globalThis.ready === true')

    return page
  }

  /** Crashes the renderer process, so that the page gets no events and cannot close its sockets. */
  async killPage(page: Page): Promise<void> {
    const session = await page.context().newCDPSession(page)
    const crashed = new Promise((resolve) => page.once('crash', resolve))
    session.send('Page.crash').catch(() => {})
    await crashed
  }

  /**
   * Suspends all browser processes, as closing a laptop's lid would. Returns a function that
   * resumes them.
   */
  async sleep(): Promise<() => void> {
    const processes = await this.#processes()
    for (const { id } of processes) {
      process.kill(id, 'SIGSTOP')
    }

    return () => {
      for (const { id } of processes) {
        process.kill(id, 'SIGCONT')
      }
    }
  }

  async renderers(): Promise<number[]> {
    const processes = await this.#processes()
    return processes.filter(({ type }) => type === 'renderer').map(({ id }) => id)
  }

  /**
   * Closes all pages. Call this between independent tests, because leftover pages keep pinging,
   * reconnecting and painting, which slows down later tests considerably.
   */
  async closePages(): Promise<void> {
    await Promise.all(
      [...this.#contexts].map(async (context) => {
        // Discard requests that are still waiting for a test's route handler. This call fails if
        // the page has crashed.
        const pages = context
          .pages()
          .map((page) => page.unrouteAll({ behavior: 'ignoreErrors' }).catch(() => {}))
        await Promise.all(pages)
        await context.close()
      }),
    )
  }

  async close(): Promise<void> {
    await (this.#options.ownProcess ? this.#browser.close() : this.closePages())
    await new Promise((resolve) => this.#server.close(resolve))
  }

  async #processes(): Promise<readonly { readonly type: string; readonly id: number }[]> {
    const session = await this.#browser.newBrowserCDPSession()
    const { processInfo } = await session.send('SystemInfo.getProcessInfo')
    return processInfo
  }
}

/**
 * Takes a page offline. Waits until requests actually fail, because Chromium reports success before
 * its network process has applied the change.
 */
export async function goesOffline(page: Page): Promise<void> {
  await page.context().setOffline(true)
  await page.waitForFunction(() =>
    fetch(location.href, { cache: 'no-store' }).then(
      () => false,
      () => true,
    ),
  )
}

/**
 * Loads the page again as a phone would from a laptop: over plain HTTP, where there is no
 * `crypto.subtle`.
 */
export async function onPlainHttp(page: Page): Promise<Page> {
  await page.goto(page.url().replace('127.0.0.1', INSECURE_HOST))
  await page.waitForFunction('globalThis.ready === true && !isSecureContext')
  return page
}

/**
 * Takes a Web Lock away from the page, as WebKit does when it caches a page. Waits until the page
 * holds a lock whose name contains `part`.
 */
export async function losesLock(page: Page, part: string): Promise<void> {
  await page.evaluate(async (part) => {
    for (let tries = 0; tries < 200; tries++) {
      const { held = [] } = await navigator.locks.query()
      const name = held.find((lock) => lock.name?.includes(part))?.name
      if (name !== undefined) {
        return navigator.locks.request(name, { steal: true }, () => {})
      }

      await new Promise((resolve) => setTimeout(resolve, 100))
    }

    throw new Error(`the page holds no lock whose name contains '${part}'`)
  }, part)
}

/** Runs in the page before any other script. */
export function blockWebrtc(): void {
  globalThis.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(configuration?: RTCConfiguration) {
      super({ ...configuration, iceTransportPolicy: 'relay' })
    }
  }
}

async function publishedScripts(): Promise<ReadonlyMap<string, string>> {
  const chunks = await bundlePageClient()
  return new Map(chunks.map(({ fileName, code }) => [fileName, code]))
}

/**
 * Returns the script that defines the global `sdk`, which contains the client and each feature's
 * additions.
 */
export async function pageSdk(cheapNodeIds = false): Promise<string> {
  const parts = findFeatureFiles('page-sdk.ts')
  const contents = parts.map((path) => `export * from ${JSON.stringify(`./${path}`)}`).join('\n')
  const files = await bundled({
    stdin: { contents, resolveDir: root },
    bundle: true,
    format: 'esm',
    target: 'es2022',
    plugins: cheapNodeIds ? [cheapNodeIdsBundled] : [],
  })

  return [...files.values()].join('')
}

async function serveSdk(options: BrowserOptions): Promise<{ server: Server; url: string }> {
  const { asPublished = false, cheapNodeIds = false } = options
  const scripts = asPublished
    ? await publishedScripts()
    : new Map([['sdk.js', await pageSdk(cheapNodeIds)]])
  const server = createServer((request, response) => {
    const script = scripts.get((request.url ?? '').slice(1))
    response.setHeader('Content-Type', script === undefined ? 'text/html' : 'text/javascript')
    response.end(script ?? (asPublished ? PUBLISHED_PAGE : PAGE))
  })

  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))

  const address = server.address()
  if (typeof address !== 'object' || address === null) {
    throw new Error('the page server is not listening on a port')
  }

  return { server, url: `http://127.0.0.1:${address.port}/` }
}

async function browserPath(): Promise<string> {
  const path = await findBrowser()
  if (path === undefined) {
    throw new Error('Chromium was not found. Run `npm test` to install it.')
  }

  return path
}
