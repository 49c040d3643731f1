// Runs a real edge in a child process, which tests can call over the network, kill and restart. The
// built Worker runs directly in workerd with the settings of wrangler.toml, and stores its objects
// in a temporary folder. It starts in 0.2 seconds, so a test can kill it hundreds of times. To
// serve the dashboard as well, use edge-with-dashboard.ts.

import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type EdgeBuild, mainModule } from '../../../cli/local-edge/edge-build.ts'
import type { Modules, WorkerConfig } from '../../../cli/local-edge/miniflare.ts'
import { callPlatform } from '../../../cli/local-edge/miniflare-edge.ts'
import type { Workerd } from '../../../cli/serve/workerd.ts'
import { type CloudOptions, TICK_MS } from '../../../protocol/core/testing/controls.ts'
import { root } from '../../../scripts/paths.ts'
import { sourceConfig, workerBundle } from '../../../scripts/source-edge.ts'
import { cheapNodeIdsBundled } from '../clients/cheap-node-ids.ts'
import { TEST_SECRET } from '../clients/passes.ts'
import { BACKEND_SECRET } from '../clients/tokens.ts'
import { bundled } from '../pages/bundles.ts'
import { logText } from './child-output.ts'
import { ALLOW_LIMIT_OVERRIDES } from './limit-overrides.ts'
import { launchWorker } from './workerd.ts'

export type EdgeVars = Readonly<Record<string, string | number>>

/**
 * These settings use test-only secrets and require almost no proof of work, since most tests are
 * about what happens after admission.
 */
export const TEST_VARS: EdgeVars = {
  PASS_SECRET: TEST_SECRET,
  BACKEND_SECRET,
  PROOF_OF_WORK_BITS: 4,
  FEATURES: '*',
  NETWORKS: '*',
}

/**
 * Returns headers that make a request appear to come from this IP address, at a fixed provider in
 * eastern North America.
 */
export function comingFrom(address: string): Record<string, string> {
  return {
    'CF-Connecting-IP': address,
    'Test-CF': JSON.stringify({ asn: 64_500, continent: 'NA', longitude: -77 }),
  }
}

export interface EdgeOptions {
  /** Overrides individual [vars] of wrangler.toml. */
  readonly vars?: EdgeVars
  /** The path of a modified copy of the repository to run instead of this one. */
  readonly repository?: string
  /** The Worker's entry file. Default: workers/index.ts. */
  readonly entry?: string
  /** Additional Durable Object classes exported by `entry`. Each is bound under its class name. */
  readonly classes?: readonly string[]
  /** Fills a temporary folder, which becomes the Worker's static assets. */
  readonly writeAssets?: (folder: string) => void
  /** Receives the edge's log output, which otherwise goes to `console.log`. */
  readonly onLog?: (text: string) => void
  /**
   * Runs the edge inside the simulated platform of `waypost/test`, for tests that also kill or
   * freeze it. Clients keep their loopback address.
   */
  readonly cloud?: CloudOptions
}

export class LocalEdge {
  readonly port: number
  /** The folder in which the objects store their data, with a subfolder for each class. */
  readonly objects = mkdtempSync(join(tmpdir(), 'waypost-edge-'))
  readonly #config: WorkerConfig
  readonly #onLog: (text: string) => void
  readonly #assetsFolder: string | undefined
  #modules: Modules
  #vars: EdgeVars
  #workerd: Workerd | undefined
  #ticker: NodeJS.Timeout | undefined
  /** How many objects the platform has evicted at random. */
  evictions = 0

  private constructor(
    port: number,
    worker: BuiltWorker,
    { vars = {}, onLog = logText, writeAssets }: EdgeOptions,
  ) {
    this.port = port
    this.#config = worker.config
    this.#modules = worker.modules
    this.#vars = vars
    this.#onLog = onLog

    if (writeAssets !== undefined) {
      this.#assetsFolder = mkdtempSync(join(tmpdir(), 'waypost-assets-'))
      writeAssets(this.#assetsFolder)
    }
  }

  static async start(options: EdgeOptions = {}): Promise<LocalEdge> {
    const edge = new LocalEdge(await freePort(), await buildWorker(options), options)
    try {
      await edge.up()
    } catch (error) {
      await edge.stop()
      throw error
    }

    if (options.cloud !== undefined) {
      edge.#startTicking()
    }

    return edge
  }

  get url(): string {
    return `http://127.0.0.1:${this.port}`
  }

  get pid(): number {
    const pid = this.#workerd?.child.pid
    if (pid === undefined) {
      throw new Error('the edge is not running')
    }

    return pid
  }

  /**
   * Starts the edge on the same port and with the same objects as before. Resolves once it accepts
   * connections.
   */
  async up(): Promise<void> {
    await this.spawn().listening
  }

  /**
   * Starts the process without waiting for it to listen, so that a test can kill it during startup.
   */
  spawn(): Workerd {
    this.#workerd = launchWorker({
      resolveFrom: root,
      config: { ...this.#config, vars: { ...this.#config.vars, ...TEST_VARS, ...this.#vars } },
      modules: this.#modules,
      port: this.port,
      stateFolder: this.objects,
      assetsFolder: this.#assetsFolder,
      cfHeader: 'Test-CF',
      onLog: this.#onLog,
      // Vitest shows this log only for a test that fails.
      isVerbose: this.#onLog === logText && process.env.VITEST !== undefined,
    })

    // A start that the test interrupts is no failure. `up()` reports all others.
    this.#workerd.listening.catch(() => {})
    return this.#workerd
  }

  /** Restarts the edge at the same address with other settings, as a new deployment does. */
  async restart(vars: EdgeVars): Promise<void> {
    await this.kill()
    this.#vars = vars
    await this.up()
  }

  /** Restarts the edge with edited code, as the deployment of another version does. */
  async upgrade(edit: (bundle: string) => string): Promise<void> {
    await this.kill()
    this.#modules = { ...this.#modules, 'worker.js': edit(this.#modules['worker.js'] as string) }
    await this.up()
  }

  /** Kills the process with SIGKILL, so that no connection is closed cleanly. */
  async kill(): Promise<void> {
    const workerd = this.#workerd
    this.#workerd = undefined
    await workerd?.stop()
  }

  async stop(): Promise<void> {
    clearTimeout(this.#ticker)
    this.#ticker = undefined
    await this.kill()
    rmSync(this.objects, { recursive: true, force: true })

    if (this.#assetsFolder !== undefined) {
      rmSync(this.#assetsFolder, { recursive: true, force: true })
    }
  }

  #startTicking(): void {
    this.#ticker = setTimeout(async () => {
      // The request fails while the edge is down, which is expected.
      const evicted = await callPlatform(new URL(this.url), 'tick', []).catch(() => 0)
      this.evictions += Number(evicted)
      this.#ticker?.refresh()
    }, TICK_MS)
  }
}

interface BuiltWorker {
  readonly config: WorkerConfig
  readonly modules: Modules
}

async function buildWorker(options: EdgeOptions): Promise<BuiltWorker> {
  const { repository = root, entry, classes = [], cloud } = options
  const config = sourceConfig(repository)

  if (cloud !== undefined) {
    const build = await buildFromSource(entry)
    return {
      config: { ...config, compatibility_flags: [...config.compatibility_flags, 'unsafe_module'] },
      modules: { 'worker.js': mainModule(build, cloud), 'platform.js': build.platformSource },
    }
  }

  const added = classes.map((name) => ({ name, class_name: name }))
  const bindings = [...added, ...config.durable_objects.bindings]
  const classNames = bindings.map(({ class_name }) => class_name)
  const files = await bundled({
    ...workerBundle,
    stdin: { contents: entryModule(classNames, entry), resolveDir: repository },
    plugins: [cheapNodeIdsBundled],
  })

  return {
    config: { ...config, durable_objects: { bindings } },
    modules: { 'worker.js': files.get('stdin.js') ?? '' },
  }
}

/** Bundles the edge and the simulated platform of `waypost/test` from the sources. */
export async function buildFromSource(
  entry = 'workers/index.ts',
  config = sourceConfig(),
  classes = 'workers/index.ts',
): Promise<EdgeBuild> {
  const bundle = async (contents: string, format: 'cjs' | 'esm') => {
    const files = await bundled({
      ...workerBundle,
      stdin: { contents, resolveDir: root },
      format,
      external: [...workerBundle.external, 'workerd:*'],
      define: { ...workerBundle.define, process: 'undefined' },
      plugins: [cheapNodeIdsBundled],
    })

    return files.get('stdin.js') ?? ''
  }

  const edgeEntry = `export * from './${classes}'\nexport { default } from './${entry}'`
  const [edge, platform] = await Promise.all([
    bundle(edgeEntry + ALLOW_LIMIT_OVERRIDES, 'cjs'),
    bundle(`export * from './workers/core/testing/platform.ts'`, 'esm'),
  ])

  return { config, edgeSource: edge, platformSource: platform }
}

/**
 * The OS assigns ports from 32768 upwards to outgoing sockets. Stay below that range, or such a
 * socket could take our port before we listen or during a restart.
 */
const FIRST_PORT = 20_000
const PORTS = 6_000

/**
 * Returns a free port, and reserves it so that no other test gets it while this process runs. A
 * test can leave it unused to simulate an edge that is down, or restart an edge on it. The
 * reservation is a listener on a companion port, which the operating system releases when the
 * process exits.
 */
export async function freePort(): Promise<number> {
  const port = FIRST_PORT + randomInt(PORTS)
  const reservation = await listenOn(port + PORTS)
  const probe = reservation?.unref() && (await listenOn(port))
  if (probe === undefined) {
    return freePort()
  }

  await once(probe.close(), 'close')
  return port
}

/** Resolves to undefined if the port is in use. */
async function listenOn(port: number): Promise<Server | undefined> {
  const server = createServer((socket) => socket.destroy()).listen(port, '127.0.0.1')
  try {
    await once(server, 'listening')
    return server
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') {
      return undefined
    }

    throw error
  }
}

/**
 * Returns a module that re-exports `entry`, and adds any object classes that `entry` does not
 * export.
 */
function entryModule(classes: readonly string[], entry = 'workers/index.ts'): string {
  return `import * as own from ${JSON.stringify(`./${entry}`)}
import * as all from './workers/index.ts'
export const { ${classes} } = { ...all, ...own }
export default own.default
${ALLOW_LIMIT_OVERRIDES}`
}
