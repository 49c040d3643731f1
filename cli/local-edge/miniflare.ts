// Runs a bundled Worker in Miniflare. `npm start` and `waypost/test` both start their edge here.

import type { IncomingMessage, ServerResponse } from 'node:http'
import { createRequire } from 'node:module'
import { json } from 'node:stream/consumers'
import type { Miniflare, MiniflareOptions } from 'miniflare'
import { STOP_SIGNALS } from '../stop-signal.ts'
import { CommandError } from '../terminal.ts'
import { findPackage, isAtLeast, readVersion, testedVersion, WAYPOST_FOLDER } from '../tools.ts'

/** The keys of a wrangler configuration that a local Worker needs. */
export interface WorkerConfig {
  /** Objects are stored under this name, as wrangler does it, so that both can use one folder. */
  readonly name: string
  readonly compatibility_date: string
  readonly compatibility_flags: readonly string[]
  readonly durable_objects: {
    readonly bindings: readonly { readonly name: string; readonly class_name: string }[]
  }
  /** Settings and secrets. Values other than strings reach the Worker as JSON text. */
  readonly vars: Readonly<Record<string, unknown>>
}

/** The source of each ES module, by file name. `worker.js` is the entry point. */
export type Modules = Readonly<Record<string, string>>

type TailListener = (event: Readonly<Record<string, unknown>>) => void

/** How Miniflare fits into the program that starts it. */
export interface HostOptions {
  /** True if the program stops by itself after a signal. Otherwise Miniflare ends it at once. */
  readonly handlesSignals?: boolean
}

export interface MiniflareSetup extends HostOptions {
  readonly config: WorkerConfig
  readonly modules: Modules
  /** The port on `localhost`. By default, the system chooses one on 127.0.0.1. */
  readonly port?: number
  /** Where objects are stored. Default: a temporary folder. */
  readonly stateFolder?: string | undefined
  /** Static assets for the binding ASSETS. Files that are added after the start are not found. */
  readonly assetsFolder?: string | undefined
  /** Receives each line that the Worker logs. By default, they go to the terminal. */
  readonly onLog?: ((line: string) => void) | undefined
  /** Receives what a Tail Worker would. */
  readonly onTail?: TailListener | undefined
}

export interface RunningWorker {
  readonly port: number
  /**
   * Kills the runtime. That also happens when this process exits, even in the middle of a start.
   */
  stop(): Promise<void>
}

/** Resolves once the Worker listens. If the runtime crashes later, Miniflare restarts it. */
export async function startMiniflare(setup: MiniflareSetup): Promise<RunningWorker> {
  const miniflare = createMiniflare(setup)

  try {
    const { port } = await miniflare.unsafeGetDirectURL(setup.config.name)
    return { port: Number(port), stop: () => miniflare.dispose() }
  } catch (error) {
    // After a failed start, this cleans up and then rejects with the same error.
    await Promise.allSettled([miniflare.dispose()])
    throw new CommandError(`The edge did not start: ${(error as Error).message}`)
  }
}

function createMiniflare(setup: MiniflareSetup): Miniflare {
  const { handlesSignals } = setup
  const { Miniflare } = requireMiniflare()

  const ownListeners = STOP_SIGNALS.flatMap((signal) => process.listeners(signal))
  const miniflare = new Miniflare(toMiniflareOptions(setup))

  // Miniflare has just added listeners that exit with an error code, and has no option against it.
  for (const signal of handlesSignals ? STOP_SIGNALS : []) {
    const added = process.listeners(signal).filter((listener) => !ownListeners.includes(listener))
    for (const listener of added) {
      process.off(signal, listener)
    }
  }

  return miniflare
}

/** An application may need an older Miniflare for itself, so we also try that of its wrangler. */
function requireMiniflare(): typeof import('miniflare') {
  const needed = testedVersion('miniflare')
  const folder = [WAYPOST_FOLDER, findPackage('wrangler', '.') ?? '.']
    .flatMap((from) => findPackage('miniflare', from) ?? [])
    .find((found) => isAtLeast(readVersion(found), needed))

  if (folder === undefined) {
    throw new CommandError(
      `This edge runs in \`miniflare\` ${needed} or newer, which is not installed.`,
      `Add miniflare@${needed} or wrangler@${testedVersion('wrangler')} to your devDependencies.`,
    )
  }

  return createRequire(import.meta.url)(folder)
}

function toMiniflareOptions(setup: MiniflareSetup): MiniflareOptions {
  const { config, port, stateFolder, onLog = console.log, onTail } = setup

  // A direct socket bypasses Miniflare's development proxy, which rewrites errors and headers. As
  // in `wrangler dev`, a fixed port listens on whichever addresses `localhost` stands for.
  const socket = port === undefined ? { port: 0 } : { host: 'localhost', port }
  const worker = { config: mainWorker(setup), dev: { unsafeDirectSockets: [socket] } }

  return {
    cf: false,
    enableDevRegistry: false,
    handleStructuredLogs: ({ message }) => onLog(message),
    unsafeHandleRuntimeRestart: () => onLog('The runtime crashed, and has been restarted.'),
    ...(stateFolder !== undefined && { resourcePersistencePath: stateFolder }),
    workers: onTail ? [worker, { config: tailWorker(config, onTail) }] : [worker],
  }
}

function mainWorker({ config, modules, assetsFolder, onTail }: MiniflareSetup) {
  const { bindings } = config.durable_objects

  const assetBindings = assetsFolder ? [['ASSETS', { type: 'assets' }]] : []
  const varBindings = Object.entries(config.vars).map(([name, value]) => [
    name,
    { type: 'text', value: typeof value === 'object' ? JSON.stringify(value) : String(value) },
  ])
  const objectBindings = bindings.map(({ name, class_name }) => [
    name,
    { type: 'durable-object', worker: config.name, exportName: class_name },
  ])

  const objectClass = { type: 'durable-object', storage: 'sqlite' } as const
  return {
    name: config.name,
    compatibilityDate: config.compatibility_date,
    compatibilityFlags: [...config.compatibility_flags],
    manifest: toManifest(modules),
    ...(assetsFolder && { assets: { directory: assetsFolder, hasUserWorker: true } }),
    env: Object.fromEntries([...assetBindings, ...varBindings, ...objectBindings]),
    exports: Object.fromEntries(bindings.map(({ class_name }) => [class_name, objectClass])),
    tailConsumers: onTail ? [{ worker: 'tail' }] : [],
  }
}

/** Returns a Tail Worker that posts its events to this process. */
function tailWorker(config: WorkerConfig, onTail: TailListener) {
  const source = `export default { tail: (events, env) => env.NODE.fetch('http://node', { method: 'POST', body: JSON.stringify(events) }) }`

  const receiveEvents = async (request: IncomingMessage, response: ServerResponse) => {
    for (const event of (await json(request)) as Record<string, unknown>[]) {
      onTail(event)
    }

    response.end()
  }

  return {
    name: 'tail',
    compatibilityDate: config.compatibility_date,
    manifest: toManifest({ 'worker.js': source }),
    env: { NODE: { type: 'node-handler', handler: receiveEvents } as const },
  }
}

function toManifest(modules: Modules) {
  const entries = Object.entries(modules).map(
    ([name, contents]) => [name, { type: 'esm', contents }] as const,
  )

  return { mainModule: 'worker.js', modules: Object.fromEntries(entries) }
}
