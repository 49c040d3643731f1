// The cluster's interface to the two runtimes in which clients run: a Node process, and a Chromium
// instance with one tab per client.

import { type ChildProcess, fork } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { dist, root } from '../../../scripts/paths.ts'
import { cheapNodeIdsBundled } from '../../support/clients/cheap-node-ids.ts'
import type { TestBrowser } from '../../support/pages/browser.ts'
import { bundled } from '../../support/pages/bundles.ts'
import { pageScript } from '../../support/pages/page-script.ts'
import { logStreams } from '../../support/servers/child-output.ts'
import type { ClientName, Event } from '../history/events.ts'
import { machineMs, record } from '../history/history.ts'
import type { Host } from './host.ts'

export interface Runtime {
  /**
   * Calls a method of the client's host. The promise stays pending while the host is frozen, and
   * rejects if the host is killed.
   */
  call(client: ClientName, method: keyof Host, ...args: unknown[]): Promise<unknown>
  /**
   * Suspends all execution, as closing a laptop's lid would. Resolves to a function that resumes
   * execution.
   */
  freeze(): Promise<() => void>
  /** Kills all clients immediately, without letting them run any cleanup code. */
  kill(): Promise<void>
  /** Resolves when the runtime has exited by itself. Close all clients first. */
  release(): Promise<void>
  dispose(): Promise<void>
}

let program: Promise<string> | undefined

/**
 * Returns the path of the bundled node-host.ts. A bundle starts several times faster than the
 * sources, and scenarios start it often.
 */
async function buildProgram(): Promise<string> {
  const files = await bundled({
    entryPoints: ['test/faults/clients/node-host.ts'],
    bundle: true,
    format: 'esm',
    platform: 'node',
    target: 'node26',
    external: ['multicast-dns', '@silentbot1/nat-api'],
    alias: { 'node-datachannel': join(root, 'test/faults/clients/gated-datachannel.ts') },
    plugins: [cheapNodeIdsBundled],
  })

  const code = [...files.values()].join('')
  const path = join(
    dist,
    'faults',
    `host-${createHash('sha256').update(code).digest('hex').slice(0, 12)}.mjs`,
  )

  if (existsSync(path)) {
    return path
  }

  mkdirSync(join(dist, 'faults'), { recursive: true })
  writeFileSync(`${path}.${process.pid}`, code)
  renameSync(`${path}.${process.pid}`, path)

  return path
}

export class NodeRuntime implements Runtime {
  readonly #child: ChildProcess
  readonly #exited: Promise<unknown>
  readonly #answers = new Map<number, PromiseWithResolvers<unknown>>()
  #lastId = 0

  private constructor(child: ChildProcess) {
    const killChild = () => child.kill('SIGKILL')
    process.once('exit', killChild)
    this.#child = child
    this.#exited = new Promise((resolve) => child.once('exit', resolve)).then(() => {
      process.off('exit', killChild)
      for (const { reject } of this.#answers.values()) {
        reject(new Error('the client process has ended'))
      }
    })

    child.on(
      'message',
      ({ id, result, error }: { id: number; result?: unknown; error?: string }) => {
        if (error === undefined) {
          this.#answers.get(id)?.resolve(result)
        } else {
          this.#answers.get(id)?.reject(new Error(error))
        }

        this.#answers.delete(id)
      },
    )
  }

  static async start(
    history: string,
    label: string,
    edges: readonly string[],
  ): Promise<NodeRuntime> {
    program ??= buildProgram()
    const args = [history, label, ...edges.map((edge) => new URL(edge).port)]
    const child = fork(await program, args, { execArgv: ['--no-warnings'], silent: true })
    logStreams(child.stdout, child.stderr)

    return new NodeRuntime(child)
  }

  call(_client: ClientName, method: keyof Host, ...args: unknown[]): Promise<unknown> {
    const answer = Promise.withResolvers()
    this.#answers.set(++this.#lastId, answer)
    this.#child.send([this.#lastId, method, args], (error) => error && answer.reject(error))

    return answer.promise
  }

  async freeze(): Promise<() => void> {
    this.#child.kill('SIGSTOP')
    return () => this.#child.kill('SIGCONT')
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#exited
  }

  async release(): Promise<void> {
    if (this.#child.connected) {
      this.#child.send([0, 'release'])
    }

    await this.#exited
  }

  dispose(): Promise<void> {
    return this.kill()
  }
}

export class BrowserRuntime implements Runtime {
  readonly #browser: TestBrowser
  readonly #history: string
  /**
   * An empty tab that keeps the browser context, and with it the stored identity, alive while the
   * other tabs crash.
   */
  readonly #anchor: Page
  readonly #tabs = new Map<ClientName, Promise<Page>>()

  private constructor(browser: TestBrowser, anchor: Page, history: string) {
    this.#browser = browser
    this.#anchor = anchor
    this.#history = history
  }

  static async start(history: string): Promise<BrowserRuntime> {
    const { TestBrowser } = await import('../../support/pages/browser.ts')
    const browser = await TestBrowser.launch({ ownProcess: true })
    return new BrowserRuntime(browser, await browser.emptyPage(), history)
  }

  async call(client: ClientName, method: keyof Host, ...args: unknown[]): Promise<unknown> {
    if (!this.#tabs.has(client)) {
      this.#tabs.set(client, this.#openTab(client))
    }

    const tab = await this.#tabs.get(client)!
    return tab.evaluate(`faults.host.${method}(...${JSON.stringify(args)})`)
  }

  freeze(): Promise<() => void> {
    return this.#browser.sleep()
  }

  async kill(): Promise<void> {
    const tabs = await Promise.all(this.#tabs.values())
    this.#tabs.clear()
    await Promise.all(tabs.map((tab) => this.#browser.killPage(tab)))
  }

  async release(): Promise<void> {
    for (const tab of this.#tabs.values()) {
      await (await tab).close()
    }

    this.#tabs.clear()
  }

  dispose(): Promise<void> {
    return this.#browser.close()
  }

  async #openTab(client: ClientName): Promise<Page> {
    const tab = await this.#browser.tabBeside(this.#anchor)
    tab.on('pageerror', ({ stack }) =>
      record(this.#history, {
        type: 'violation',
        rule: 'uncaught-error',
        text: `${client}: ${stack}`,
      }),
    )

    const dateToMachineMs = machineMs() - Date.now()
    await tab.exposeFunction('recordEvent', (event: Event, dateMs: number) =>
      record(this.#history, event, dateMs + dateToMachineMs),
    )
    await tab.evaluate(
      await pageScript('faults', `export { host } from './test/faults/clients/page-host.ts'`),
    )

    return tab
  }
}
