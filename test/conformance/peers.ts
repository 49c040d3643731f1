// Opens the peer of app/ on any of the six platforms, and lets a test call its actions as if they
// were local.

import { type Browser, launch } from '../support/platforms/browsers.ts'
import {
  BROWSERS,
  type BrowserName,
  type PlatformName,
  type RuntimeName,
  temporaryFolder,
} from '../support/platforms/programs.ts'
import { startRuntime } from '../support/platforms/runtimes.ts'
import type { Tab } from '../support/platforms/tab.ts'
import type { pageActions } from './app/page.ts'
import type { processActions } from './app/process.ts'
import { type InstalledApp, installApp } from './installed-app.ts'

type Remote<Actions> = {
  readonly [Name in keyof Actions]: Actions[Name] extends (...args: infer Args) => infer Result
    ? (...args: Args) => Promise<Awaited<Result>>
    : never
}

interface Lifecycle extends AsyncDisposable {
  /** Reloads the page, or kills the process and starts it again. Stored data survives. */
  reload(): Promise<void>
  /** Stops the whole browser or process without warning. Returns a function that resumes it. */
  suspend(): () => void
}

export type PagePeer = Remote<typeof pageActions> & Lifecycle & { readonly tab: Tab }
export type ProcessPeer = Remote<typeof processActions> & Lifecycle
export type Peer = PagePeer | ProcessPeer

export const isBrowser = (name: PlatformName): name is BrowserName =>
  BROWSERS.some((each) => each === name)

/**
 * Adds a method to `own` for every action. Any name counts as an action, except `then`, which would
 * make the peer look like a promise.
 */
function withActions<Result>(
  own: object,
  evaluate: (expression: string) => Promise<unknown>,
): Result {
  return new Proxy(own, {
    get(target, name) {
      if (name in target || typeof name === 'symbol' || name === 'then') {
        return Reflect.get(target, name)
      }

      return (...args: unknown[]) => evaluate(`actions.${name}(...${JSON.stringify(args)})`)
    },
  }) as Result
}

/** The installed application, and the browsers that have been started for it so far. */
export class Platforms implements AsyncDisposable {
  readonly app: InstalledApp
  readonly #stack: AsyncDisposableStack
  readonly #browsers = new Map<BrowserName, Promise<Browser>>()

  private constructor(app: InstalledApp, stack: AsyncDisposableStack) {
    this.app = app
    this.#stack = stack
  }

  static async install(tarball: string): Promise<Platforms> {
    await using stack = new AsyncDisposableStack()
    return new Platforms(await installApp(tarball, stack), stack.move())
  }

  open(name: PlatformName): Promise<Peer> {
    return isBrowser(name) ? this.openPage(name) : this.openProcess(name)
  }

  async openPage(name: BrowserName): Promise<PagePeer> {
    const launched =
      this.#browsers.get(name) ?? launch(name).then((browser) => this.#stack.use(browser))
    this.#browsers.set(name, launched)

    const browser = await launched
    const tab = await browser.open(this.app.url)
    const own = {
      tab,
      reload: () => tab.reload(),
      suspend: browser.suspend,
      [Symbol.asyncDispose]: () => tab.close(),
    }

    return withActions(own, (expression) => tab.evaluate(expression))
  }

  async openProcess(name: RuntimeName): Promise<ProcessPeer> {
    const home = temporaryFolder(this.#stack)
    const start = async () => this.#stack.use(await startRuntime(name, this.app.script, home))
    let runtime = await start()
    const own: Lifecycle = {
      async reload() {
        await runtime[Symbol.asyncDispose]()
        runtime = await start()
      },
      suspend: () => runtime.suspend(),
      [Symbol.asyncDispose]: () => runtime[Symbol.asyncDispose](),
    }

    return withActions(own, (expression) => runtime.evaluate(expression))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync()
  }
}
