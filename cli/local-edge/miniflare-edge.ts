// Starts an edge in Miniflare, inside the simulated platform of workers/core/testing/platform.ts,
// and behind the gateway that assigns IP addresses to clients. `waypost/test` uses it.

import { setTimeout as sleep } from 'node:timers/promises'
import {
  CONTROL_PATH,
  type Controls,
  type Housekeeping,
  TICK_MS,
} from '../../protocol/core/testing/controls.ts'
import { type LaunchOptions, mainModule, packagedBuild } from './edge-build.ts'
import { Gateway } from './gateway.ts'
import { type HostOptions, type MiniflareSetup, startMiniflare } from './miniflare.ts'

export interface MiniflareEdge {
  readonly gateway: Gateway
  readonly controls: Controls
  close(): Promise<void>
}

export async function startMiniflareEdge(
  options: LaunchOptions,
  { tickMs = TICK_MS, ...host }: HostOptions & { readonly tickMs?: number } = {},
): Promise<MiniflareEdge> {
  const worker = await startMiniflare({ ...host, ...simulatedWorker(options) })

  try {
    const platformClient = new PlatformClient(new URL(`http://127.0.0.1:${worker.port}`))
    const gateway = new Gateway({
      edgePort: worker.port,
      assignsAddresses: Boolean(options.cloud),
      onPing: (socketId, text) => platformClient.countPing(socketId, text),
    })

    await gateway.listen(options.port ?? 0)

    // This drives the platform's periodic work until we close, and reports its own failures.
    void platformClient.keepTicking(tickMs)

    const close = async () => {
      if (platformClient.isClosed) {
        return
      }

      platformClient.close()
      gateway.close()
      await worker.stop()
    }

    return { gateway, controls: platformClient.controls(), close }
  } catch (error) {
    await worker.stop()
    throw error
  }
}

function simulatedWorker(options: LaunchOptions): MiniflareSetup {
  const { build = packagedBuild(), cloud, vars, stateFolder, onLog, onTail } = options
  const { config, assetsFolder } = build

  const tailOthers = (event: Readonly<Record<string, unknown>>) => {
    const isOurOwnRequest = JSON.stringify(event).includes(CONTROL_PATH)
    if (!isOurOwnRequest) {
      onTail?.(event)
    }
  }

  return {
    config: {
      ...config,
      name: 'edge',
      compatibility_flags: [...config.compatibility_flags, 'unsafe_module'],
      vars: { ...config.vars, ...vars },
    },
    modules: { 'worker.js': mainModule(build, cloud), 'platform.js': build.platformSource },
    stateFolder,
    assetsFolder,
    onLog,
    onTail: onTail && tailOthers,
  }
}

// ---- calling the platform from Node -------------------------------------------------------------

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

class PlatformClient {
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
  async keepTicking(tickMs: number): Promise<void> {
    while (!this.isClosed) {
      await sleep(tickMs, undefined, { ref: false })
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
