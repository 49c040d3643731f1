// Calls the simulated platform of a test edge (workers/testing/platform.ts), which runs inside
// workerd, from Node. Its *controls* advance the clock, read the billing meters, and so on.

import { setTimeout as sleep } from 'node:timers/promises'
import {
  CONTROL_PATH,
  type Controls,
  type Housekeeping,
  TICK_MS,
} from '../protocol/testing/controls.ts'

const CONTROL_METHODS = [
  'advance',
  'meters',
  'resetMeters',
  'requests',
  'evict',
  'deepestCall',
  'replaceIsolates',
  'deploy',
  'setLimits',
] as const

export class PlatformClient {
  #isClosed = false
  readonly #origin: URL
  /** The pings that are still being counted. Controls wait for them, so that meters are exact. */
  readonly #pendingPings = new Set<Promise<unknown>>()

  constructor(origin: URL) {
    this.#origin = origin
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  /** Ends `keepTicking`, and silences the failures of background calls from now on. */
  close(): void {
    this.#isClosed = true
  }

  controls(): Controls {
    const methods = CONTROL_METHODS.map((name) => [
      name,
      (...args: unknown[]) => this.#callAfterPings(name, args),
    ])

    return Object.fromEntries(methods)
  }

  countPing(socketId: string, text: string): void {
    const counting = this.#callInBackground('countPing', [socketId, text])
    this.#pendingPings.add(counting)
    void counting.then(() => this.#pendingPings.delete(counting))
  }

  /** Lets the platform do its periodic work until the edge is closed. Failures become warnings. */
  async keepTicking(): Promise<void> {
    while (!this.isClosed) {
      await sleep(TICK_MS, undefined, { ref: false })
      await this.#callInBackground('tick', [])
    }
  }

  async #callAfterPings(method: keyof Controls, args: readonly unknown[]): Promise<unknown> {
    await Promise.all(this.#pendingPings)

    // JSON would turn an omitted argument into null.
    const givenCount = args.findLastIndex((argument) => argument !== undefined) + 1
    return callPlatform(this.#origin, method, args.slice(0, givenCount))
  }

  #callInBackground(method: keyof Housekeeping, args: readonly unknown[]): Promise<unknown> {
    return callPlatform(this.#origin, method, args).catch((error: Error) => {
      if (!this.isClosed) {
        process.emitWarning(error)
      }
    })
  }
}

/** Calls one method of the simulated platform over HTTP, and resolves to its result. */
export async function callPlatform(
  origin: URL,
  method: string,
  args: readonly unknown[],
): Promise<unknown> {
  const response = await fetch(new URL(CONTROL_PATH, origin), {
    method: 'POST',
    body: JSON.stringify([method, ...args]),
  })
  if (!response.ok) {
    throw new Error(`The local edge failed in ${method}(): ${await response.text()}`)
  }

  return ((await response.json()) as { readonly result: unknown }).result
}
