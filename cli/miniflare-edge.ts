// Starts an edge in Miniflare, inside the simulated platform of workers/testing/platform.ts, and
// behind the gateway that assigns IP addresses to clients. `waypost/test` and `waypost dev --cloud`
// use it.

import { readFileSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import type { MiniflareOptions } from 'miniflare'
import {
  type CloudOptions,
  CONTROL_PATH,
  type Controls,
  type PlatformOptions,
  type Vars,
} from '../protocol/testing/controls.ts'
import { CommandError } from './command-error.ts'
import { Gateway } from './gateway.ts'
import { BUILT_ASSETS, BUILT_EDGE, type EdgeConfig, edgeConfig } from './local-edge.ts'
import { PlatformClient } from './platform-client.ts'
import { WAYPOST_FOLDER } from './tools.ts'
import { withPrivateYjs } from './yjs-marker.ts'

/** The defaults of the production-like mode, which the option `cloud` turns on. */
const CLOUD_DEFAULTS: Required<CloudOptions> = {
  isolates: 3,
  requestsPerIsolate: 20,
  latencyMs: 20,
  evictionsPerSecond: 0,
  seed: 1,
  plan: 'free',
}
/** Without `cloud`, there is one long-lived isolate, and no latency or daily quota. */
const PLAIN_OPTIONS: Required<CloudOptions> = {
  isolates: 1,
  requestsPerIsolate: Number.MAX_SAFE_INTEGER,
  latencyMs: 0,
  evictionsPerSecond: 0,
  seed: 1,
  plan: 'paid',
}

/** @hidden */
export interface EdgeBuild {
  readonly config: Pick<
    EdgeConfig,
    'compatibility_date' | 'compatibility_flags' | 'durable_objects' | 'vars'
  >
  /** The Worker with its object classes, bundled as CommonJS. */
  readonly edgeSource: string
  /** workers/testing/platform.ts, bundled as an ES module. */
  readonly platformSource: string
  /** The static assets with the dashboard, if the build has one. */
  readonly assetsFolder?: string
}

/** How an edge is configured and observed, wherever it runs. */
export interface EdgeOptions {
  /** Settings and secrets, in addition to the defaults. */
  readonly vars?: Vars
  /**
   * Turns on the production-like mode: several isolates, client addresses, latency and the Free
   * plan's limits.
   */
  readonly cloud?: boolean | CloudOptions
  /** Receives each line that the edge logs. By default, they go to the terminal. */
  readonly onLog?: (line: string) => void
  /**
   * Receives what a Tail Worker would: one event per invocation, with request headers redacted as
   * on Cloudflare.
   */
  readonly onTail?: (event: Readonly<Record<string, unknown>>) => void
}

/** The options of `startEdge()` in `waypost/test`. They add what to run, and where. */
export interface LaunchOptions extends EdgeOptions {
  /** The build to run. Defaults to the edge that ships with this package. */
  readonly build?: EdgeBuild
  /** The port to listen on. Defaults to any free port. */
  readonly port?: number
  /** Where objects are stored. Default: a temporary folder. */
  readonly stateFolder?: string
}

export interface MiniflareEdge {
  readonly gateway: Gateway
  readonly controls: Controls
  close(): Promise<void>
}

export async function startMiniflareEdge(options: LaunchOptions): Promise<MiniflareEdge> {
  const { Miniflare } = await importMiniflare()
  const miniflare = new Miniflare(miniflareOptions(options))

  try {
    const origin = await miniflare.unsafeGetDirectURL('edge')
    const platformClient = new PlatformClient(origin)
    const gateway = new Gateway({
      edgePort: Number(origin.port),
      assignsAddresses: Boolean(options.cloud),
      onPing: (socketId, text) => platformClient.countPing(socketId, text),
    })

    await gateway.listen(options.port ?? 0)

    // This drives the platform's periodic work until we close, and reports its own failures.
    void platformClient.keepTicking()

    const close = async () => {
      if (platformClient.isClosed) {
        return
      }

      platformClient.close()
      gateway.close()
      await miniflare.dispose()
    }

    return { gateway, controls: platformClient.controls(), close }
  } catch (error) {
    await miniflare.dispose()
    throw error
  }
}

async function importMiniflare(): Promise<typeof import('miniflare')> {
  try {
    return await import('miniflare')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_MODULE_NOT_FOUND') {
      throw error
    }

    const manifest = readFileSync(join(WAYPOST_FOLDER, 'package.json'), 'utf8')
    const { peerDependencies } = JSON.parse(manifest)
    const command = `npm install --save-dev --save-exact miniflare@${peerDependencies.miniflare}`
    throw new CommandError(
      'This edge runs in `miniflare`, which is not installed.',
      `Run \`${command}\`.`,
    )
  }
}

/** @hidden */
export function packagedBuild(): EdgeBuild {
  const read = (name: string) => readFileSync(join(BUILT_EDGE, name), 'utf8')
  return {
    config: edgeConfig(),
    edgeSource: read('test-edge.cjs'),
    platformSource: read('test-platform.mjs'),
    assetsFolder: BUILT_ASSETS,
  }
}

function miniflareOptions(options: LaunchOptions): MiniflareOptions {
  const { build = packagedBuild(), stateFolder, onLog = console.log, onTail } = options

  // The direct socket bypasses Miniflare's development proxy, which rewrites errors and headers.
  const worker = { config: edgeWorker(build, options), dev: { unsafeDirectSockets: [{ port: 0 }] } }

  return {
    cf: false,
    enableDevRegistry: false,
    handleStructuredLogs: ({ message }) => onLog(message),
    ...(stateFolder !== undefined && { resourcePersistencePath: stateFolder }),
    workers: onTail ? [worker, { config: tailWorker(build, onTail) }] : [worker],
  }
}

/** Translates the edge's wrangler configuration into Miniflare's format. */
function edgeWorker(build: EdgeBuild, { cloud, vars, onTail }: EdgeOptions) {
  const { config, assetsFolder } = build
  const { bindings } = config.durable_objects

  const assetBindings = assetsFolder ? [['ASSETS', { type: 'assets' }]] : []
  const varBindings = Object.entries({ ...config.vars, ...vars }).map(([name, value]) => [
    name,
    { type: 'text', value: `${value}` },
  ])
  const objectBindings = bindings.map(({ name, class_name }) => [
    name,
    { type: 'durable-object', worker: 'edge', exportName: class_name },
  ])

  const objectClass = { type: 'durable-object', storage: 'sqlite' } as const
  return {
    name: 'edge',
    compatibilityDate: config.compatibility_date,
    compatibilityFlags: [...config.compatibility_flags, 'unsafe_module'],
    manifest: workerManifest(build, mainModule(build, cloud)),
    ...(assetsFolder && { assets: { directory: assetsFolder, hasUserWorker: true } }),
    env: Object.fromEntries([...assetBindings, ...varBindings, ...objectBindings]),
    exports: Object.fromEntries(bindings.map(({ class_name }) => [class_name, objectClass])),
    tailConsumers: onTail ? [{ worker: 'tail' }] : [],
  }
}

/** Returns a Tail Worker that posts its events to this process. */
function tailWorker(build: EdgeBuild, onTail: NonNullable<EdgeOptions['onTail']>) {
  const source = `export default { tail: (events, env) => env.NODE.fetch('http://node', { method: 'POST', body: JSON.stringify(events) }) }`

  const receiveEvents = async (request: IncomingMessage, response: ServerResponse) => {
    const events = (await json(request)) as Record<string, unknown>[]
    for (const event of events) {
      const isOurOwnRequest = JSON.stringify(event).includes(CONTROL_PATH)
      if (!isOurOwnRequest) {
        onTail(event)
      }
    }

    response.end()
  }

  return {
    name: 'tail',
    compatibilityDate: build.config.compatibility_date,
    manifest: workerManifest(build, source),
    env: { NODE: { type: 'node-handler', handler: receiveEvents } as const },
  }
}

function workerManifest(build: EdgeBuild, mainSource: string) {
  return {
    mainModule: 'main.js',
    modules: {
      'main.js': { type: 'esm', contents: mainSource },
      'platform.js': { type: 'esm', contents: build.platformSource },
    } as const,
  }
}

/**
 * Returns the module that runs the edge inside the platform. That module imports `platformSource`
 * as platform.js, and needs the compatibility flag `unsafe_module`.
 */
export function mainModule({ config, edgeSource }: EdgeBuild, cloud: EdgeOptions['cloud']): string {
  const { bindings } = config.durable_objects
  const classes = Object.fromEntries(bindings.map(({ name, class_name }) => [name, class_name]))
  const options: PlatformOptions = { ...resolveCloudOptions(cloud), classes }
  const exports = bindings.map(
    ({ name, class_name }) => `export const ${class_name} = platform.objectClass('${name}')`,
  )

  // Yjs logs an error if it is loaded twice, unless each copy is hidden from the others.
  const edgeCode = withPrivateYjs(edgeSource)

  return [
    "import * as workers from 'cloudflare:workers'",
    "import { Platform } from './platform.js'",
    // The edge is bundled with everything but Node's modules and `cloudflare:workers`.
    "const require = (name) => (name.startsWith('node:') ? process.getBuiltinModule(name) : workers)",
    // Each simulated isolate calls `load()`, and so gets its own copy of the edge.
    `function load() {\nconst module = {};\n${edgeCode}\nreturn module.exports\n}`,
    `const platform = new Platform(load, workers.env, ${JSON.stringify(options)})`,
    ...exports,
    'export default { fetch: (request, env, context) => platform.fetch(request, context) }',
  ].join('\n')
}

function resolveCloudOptions(cloud: EdgeOptions['cloud']): Required<CloudOptions> {
  if (!cloud) {
    return PLAIN_OPTIONS
  }

  return cloud === true ? CLOUD_DEFAULTS : { ...CLOUD_DEFAULTS, ...cloud }
}
