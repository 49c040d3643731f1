// Runs a real edge in a child process, which tests can call over the network, kill and restart. The built Worker runs directly in workerd
// with the settings of wrangler.toml, and stores its objects in a temporary folder. It starts in 0.2 seconds, so a test can kill it
// hundreds of times. To serve the dashboard as well, use edge-with-dashboard.ts.

import { type ChildProcess, spawn } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { createServer, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { portOf, workerBundle } from '../../bench/server.ts'
import { control, type EdgeBuild, mainModule } from '../../cli/miniflare-edge.ts'
import { type CloudOptions, TICK_MS } from '../../protocol/testing/controls.ts'
import { root } from '../../scripts/paths.ts'
import { bundled } from './bundles.ts'
import { cheapNodeIdsBundled } from './cheap-node-ids.ts'
import { TEST_SECRET } from './passes.ts'

export type EdgeVars = Readonly<Record<string, string | number>>

/** These settings use a test-only secret and require almost no proof of work, since most tests are about what happens after admission. */
export const TEST_VARS: EdgeVars = {
  PASS_SECRET: TEST_SECRET,
  PROOF_OF_WORK_BITS: 4,
  FEATURES: '*',
  NETWORKS: '*',
}

/** Returns headers that make a request appear to come from this IP address, at a fixed provider in eastern North America. */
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
  /** Overrides `main` in wrangler.toml, to run a different Worker. */
  readonly entry?: string
  /** Additional Durable Object classes exported by `entry`. Each is bound under its class name. */
  readonly classes?: readonly string[]
  /** Receives the edge's log output, which otherwise goes to the terminal. */
  readonly onLog?: (text: string) => void
  /** Runs the edge inside the simulated platform of `waypost/test`, for tests that also kill or freeze it. Clients keep their loopback address. */
  readonly cloud?: CloudOptions
}

export class LocalEdge {
  readonly port: number
  readonly #folder = mkdtempSync(join(tmpdir(), 'waypost-edge-'))
  #child: ChildProcess | undefined
  #orphaned: () => void = () => {}
  #onLog: ((text: string) => void) | undefined
  readonly #toml: string
  #ticker: NodeJS.Timeout | undefined
  /** How many objects the platform has evicted at random. */
  evictions = 0

  private constructor(port: number, repository: string, classes: readonly string[]) {
    this.port = port
    const bindings = classes.map((name) => `{ name = "${name}", class_name = "${name}" }\n`)
    this.#toml = bindings.join('') + readFileSync(join(repository, 'wrangler.toml'), 'utf8')
  }

  static async start({
    vars = {},
    repository = root,
    entry,
    classes = [],
    onLog,
    cloud,
  }: EdgeOptions = {}): Promise<LocalEdge> {
    const edge = new LocalEdge(await freePort(), repository, classes)
    edge.#onLog = onLog
    mkdirSync(edge.objects)
    if (cloud === undefined) {
      const worker = await bundled({
        ...workerBundle,
        stdin: { contents: entryOf(edge.#toml, entry), resolveDir: repository },
        plugins: [cheapNodeIdsBundled],
      })
      writeFileSync(join(edge.#folder, 'worker.js'), worker.get('stdin.js') ?? '')
    } else edge.#addPlatform(await buildFromSource(entry), cloud)
    edge.#configure(vars)
    await edge.up()
    return edge
  }

  get url(): string {
    return `http://127.0.0.1:${this.port}`
  }

  /** The folder in which the objects store their data, with a subfolder for each class. */
  get objects(): string {
    return join(this.#folder, 'objects')
  }

  get pid(): number {
    const { pid } = this.#child ?? {}
    if (pid === undefined) throw new Error('the edge is not running')
    return pid
  }

  get #config(): string {
    return join(this.#folder, 'config.capnp')
  }

  /** Starts the edge on the same port and with the same objects as before. Resolves once it accepts connections. */
  async up(): Promise<void> {
    await portOf(this.spawn())
  }

  /** Starts the process without waiting for it to listen, so that a test can kill it during startup. */
  spawn(): ChildProcess {
    const onLog = this.#onLog
    const { default: binary } = createRequire(import.meta.url)('workerd') as { default: string }
    const child = spawn(binary, ['serve', '--experimental', '--control-fd=3', this.#config], {
      stdio: [
        'ignore',
        ...(onLog === undefined ? (['inherit', 'inherit'] as const) : (['pipe', 'pipe'] as const)),
        'pipe',
      ],
    })
    for (const stream of onLog === undefined ? [] : [child.stdout, child.stderr])
      stream?.on('data', (chunk: Buffer) => onLog?.(chunk.toString()))
    this.#child = child
    this.#orphaned = () => child.kill('SIGKILL')
    process.once('exit', this.#orphaned)
    return child
  }

  /** Restarts the edge at the same address with other settings, as a new deployment does. */
  async restart(vars: EdgeVars): Promise<void> {
    await this.kill()
    this.#configure(vars)
    await this.up()
  }

  /** Restarts the edge with edited code, as the deployment of another version does. */
  async upgrade(edit: (bundle: string) => string): Promise<void> {
    const path = join(this.#folder, 'worker.js')
    await this.kill()
    writeFileSync(path, edit(readFileSync(path, 'utf8')))
    await this.up()
  }

  /** Kills the process with SIGKILL, so that no connection is closed cleanly. */
  async kill(): Promise<void> {
    const child = this.#child
    this.#child = undefined
    if (child === undefined) return
    process.off('exit', this.#orphaned)
    const gone = new Promise((resolve) => child.once('exit', resolve))
    child.kill('SIGKILL')
    if (child.exitCode === null && child.signalCode === null) await gone
  }

  async stop(): Promise<void> {
    clearTimeout(this.#ticker)
    this.#ticker = undefined
    await this.kill()
    rmSync(this.#folder, { recursive: true, force: true })
  }

  #addPlatform(build: EdgeBuild, cloud: CloudOptions): void {
    writeFileSync(join(this.#folder, 'worker.js'), mainModule(build, cloud))
    writeFileSync(join(this.#folder, 'platform.js'), build.platform)
    this.#ticker = setTimeout(async () => {
      // The request fails while the edge is down, which is expected.
      this.evictions += Number(await control(new URL(this.url), 'tick', []).catch(() => 0))
      this.#ticker?.refresh()
    }, TICK_MS)
  }

  #configure(vars: EdgeVars): void {
    const all = { ...deployed(this.#toml), ...TEST_VARS, ...vars }
    writeFileSync(
      this.#config,
      configOf(this.#toml, this.port, this.objects, all, this.#ticker !== undefined),
    )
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
  const [edge, platform] = await Promise.all([
    bundle(`export * from './${classes}'\nexport { default } from './${entry}'`, 'cjs'),
    bundle(`export * from './workers/testing/platform.ts'`, 'esm'),
  ])
  return { config, edge, platform }
}

/** Reads wrangler.toml without loading wrangler, which takes a second. */
export function sourceConfig(): EdgeBuild['config'] {
  const toml = readFileSync(join(root, 'wrangler.toml'), 'utf8')
  const bindings = [...toml.matchAll(/\{ name = "(.*?)", class_name = "(.*?)" \}/g)]
  return {
    compatibility_date: setting(toml, 'compatibility_date'),
    compatibility_flags: JSON.parse(/^compatibility_flags = (\[.*\])/m.exec(toml)?.[1] ?? '[]'),
    durable_objects: { bindings: bindings.map(([, name = '', class_name = '']) => ({ name, class_name })) },
    vars: deployed(toml),
  }
}

function setting(toml: string, name: string): string {
  const value = new RegExp(`^${name} = "(.*)"`, 'm').exec(toml)?.[1]
  if (value === undefined) throw new Error(`wrangler.toml has no ${name}`)
  return value
}

/** Returns the [vars] of wrangler.toml. Only single-quoted strings and numbers are supported. */
function deployed(toml: string): EdgeVars {
  const [, section] = /^\[vars\]\n([\s\S]*?)(?:^\[|$(?![\s\S]))/m.exec(toml) ?? []
  const vars = [...(section ?? '').matchAll(/^([A-Z_]+) = (?:'(.*)'|(\d+))$/gm)]
  if (vars.length === 0) throw new Error('wrangler.toml has no vars')
  return Object.fromEntries(vars.map(([, name, text, number]) => [name, text ?? Number(number)]))
}

/** Translates the platform and object settings of wrangler.toml into a configuration for workerd. */
function configOf(toml: string, port: number, objects: string, vars: EdgeVars, hasPlatform: boolean): string {
  const flags = /^compatibility_flags = (\[.*\])/m.exec(toml)?.[1]
  const classes = [...toml.matchAll(/\{ name = (".*?"), class_name = (".*?") \}/g)]
  if (flags === undefined || classes.length === 0)
    throw new Error('wrangler.toml lacks compatibility flags or Durable Object classes')
  const namespaces = classes.map(
    ([, , name]) => `(className = ${name}, uniqueKey = ${name}, enableSql = true)`,
  )
  const bindings = [
    ...classes.map(([, binding, name]) => `(name = ${binding}, durableObjectNamespace = ${name})`),
    ...Object.entries(vars).map(
      ([name, value]) => `(name = ${JSON.stringify(name)}, text = ${JSON.stringify(String(value))})`,
    ),
  ]
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "edge", worker = .edge),
    # Trace collectors and fake third-party services run on this machine, so the Worker must be allowed to reach local addresses.
    (name = "internet", network = (allow = ["public", "private", "local"])),
    (name = "objects", disk = (path = ${JSON.stringify(objects)}, writable = true)),
  ],
  sockets = [(name = "http", address = "127.0.0.1:${port}", http = (cfBlobHeader = "Test-CF"), service = "edge")],
);
const edge :Workerd.Worker = (
  modules = [(name = "worker.js", esModule = embed "worker.js")${hasPlatform ? ', (name = "platform.js", esModule = embed "platform.js")' : ''}],
  compatibilityDate = "${setting(toml, 'compatibility_date')}",
  compatibilityFlags = ${hasPlatform ? flags.replace('[', '["unsafe_module", ') : flags},
  durableObjectNamespaces = [${namespaces.join(', ')}],
  durableObjectStorage = (localDisk = "objects"),
  bindings = [${bindings.join(', ')}],
);
`
}

/**
 * The OS assigns ports from 32768 upwards to outgoing sockets. Stay below that range, or such a socket could take our port before we listen
 * or during a restart.
 */
const FIRST_PORT = 20_000
const PORTS = 6_000

/**
 * Returns a free port, and reserves it so that no other test gets it while this process runs. A test can leave it unused to simulate an
 * edge that is down, or restart an edge on it. The reservation is a listener on a companion port, which the operating system releases when
 * the process exits.
 */
export async function freePort(): Promise<number> {
  const port = FIRST_PORT + randomInt(PORTS)
  const reservation = await listenOn(port + PORTS)
  const probe = reservation?.unref() && (await listenOn(port))
  if (probe === undefined) return freePort()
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
    if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') return undefined
    throw error
  }
}

/** Returns a module that re-exports `entry`, and adds any object classes that `entry` does not export. */
function entryOf(toml: string, entry = setting(toml, 'main')): string {
  const classes = [...toml.matchAll(/class_name = "(.*?)"/g)].map(([, name]) => name)
  return `import * as own from ${JSON.stringify(`./${entry}`)}
import * as all from './${setting(toml, 'main')}'
export const { ${classes} } = { ...all, ...own }
export default own.default`
}
