// What all browser drivers have in common. A driver only opens tabs and evaluates scripts.
// Navigation is built on that, so it behaves the same in every engine, also when a page returns
// from the back/forward cache.

import { setTimeout as sleep } from 'node:timers/promises'
import type { Program } from './programs.ts'

const NAVIGATION_TIMEOUT_MS = 60_000

export interface Engine {
  readonly version: string
  readonly program: Program
  newTab(url: string): Promise<TabDriver>
}

export interface TabDriver {
  /** Evaluates an expression whose value is a promise of a string. */
  run(expression: string): Promise<string>
  close(): Promise<unknown>
  setFrozen?(isFrozen: boolean): Promise<unknown>
}

/**
 * Wraps an expression so that its value or its error comes back as JSON text, which every protocol
 * can carry. It avoids `eval`, which a page's Content Security Policy may forbid.
 */
export const reporting = (expression: string) =>
  `(async () => (${expression}))().then(
    (value) => JSON.stringify({ value }),
    (error) => JSON.stringify({ error: [error, error?.code, error?.cause, error?.stack].filter(Boolean).join('\\n') }))`

/** Returns the value of an expression that was wrapped by `reporting`, or throws its error. */
export function parseReport<Value>(platform: string, report: string): Value {
  const { value, error } = JSON.parse(report)
  if (error !== undefined) {
    throw new Error(`${platform}: ${error}`)
  }

  return value
}

export class Tab {
  readonly #browser: string
  readonly #driver: TabDriver

  constructor(browser: string, driver: TabDriver) {
    this.#browser = browser
    this.#driver = driver
  }

  /**
   * Evaluates an expression in the page, and resolves to its awaited value. The value travels as
   * JSON.
   */
  async evaluate<Value = unknown>(expression: string): Promise<Value> {
    return parseReport(this.#browser, await this.#driver.run(reporting(expression)))
  }

  /** Follows a link. Like `reload` and `back`, it resolves when the new page has loaded. */
  goto(url: string): Promise<void> {
    return this.#navigate(`location.assign(${JSON.stringify(url)})`)
  }

  reload(): Promise<void> {
    return this.#navigate('location.reload()')
  }

  back(): Promise<void> {
    return this.#navigate('history.back()')
  }

  /**
   * Freezes this tab alone, as a browser does to save energy. Only Chromium can be told to. Returns
   * a function that resumes the tab.
   */
  async freeze(): Promise<() => Promise<unknown>> {
    const { setFrozen } = this.#driver
    if (setFrozen === undefined) {
      throw new Error(`${this.#browser} cannot be told to freeze a tab`)
    }

    await setFrozen(true)
    return () => setFrozen(false)
  }

  async close(): Promise<void> {
    await this.#driver.close()
  }

  async #navigate(script: string): Promise<void> {
    await this.evaluate(`globalThis.isLeaving = true,
      addEventListener('pageshow', () => { globalThis.isLeaving = false }),
      setTimeout(() => ${script})`)
    await this.loaded()
  }

  /** Waits until the page that the tab is loading has run its scripts. */
  async loaded(): Promise<void> {
    let cause: unknown
    const endMs = Date.now() + NAVIGATION_TIMEOUT_MS

    while (Date.now() < endMs) {
      // A script that meets the navigation fails, or gets no answer because its page has been put
      // into the cache.
      const hasLoaded = this.evaluate(
        `!globalThis.isLeaving && location.href !== 'about:blank' && document.readyState === 'complete'`,
      )

      try {
        if (await Promise.race([hasLoaded, sleep(2_000, false, { ref: false })])) {
          return
        }
      } catch (error) {
        cause = error
      }

      await sleep(50)
    }

    throw new Error(`${this.#browser} did not finish loading a page`, { cause })
  }
}
