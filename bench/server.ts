// Runs Workers in workerd, each in a process of its own, so that its CPU time can be measured. They run without wrangler's development proxy,
// which would use three times as much CPU as they do.

import { type ChildProcess, spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type BuildOptions, build } from 'esbuild'
import { root } from '../scripts/paths.ts'
import { TEST_SECRET } from '../test/support/passes.ts'
import type { Side } from './benchmark.ts'

export interface Worker {
  readonly script: string
  /** The Worker's Durable Object classes, by binding name. */
  readonly classes: Readonly<Record<string, string>>
  readonly settings: Readonly<Record<string, string>>
}

export interface Workerd extends AsyncDisposable {
  readonly port: number
  /** Each of these ports leads to a separate isolate of the Worker, which shares the Durable Objects behind `port`. */
  readonly sparePorts: readonly number[]
  readonly pid: number
  stop(): Promise<void>
}

export interface Server extends Workerd {
  readonly side: Side
}

const toml = readFileSync(join(root, 'wrangler.toml'), 'utf8')

/**
 * The edge for load generators, with every feature enabled. One generated socket sends far more than a real member may, so the limits are
 * too high to be reached. The code that checks them still runs.
 */
const unlimitedEdge = async (): Promise<Worker> => ({
  script: await bundle({ entryPoints: ['workers/index.ts'] }),
  classes: Object.fromEntries(
    [...toml.matchAll(/name = "(\w+)", class_name = "(\w+)"/g)].map((match) => match.slice(1)),
  ),
  settings: {
    FEATURES: '*',
    NETWORKS: '*',
    ROOM_TOKENS_PER_SECOND: '1000000',
    ROOM_BYTES_PER_SECOND: '1073741824',
    PRESENCE_TIMEOUT_MS: '600000',
    TOPIC_SOCKETS_MAX: '30000',
    PASS_SECRET: TEST_SECRET,
    FREE_PASSES_PER_HOUR: '1000000',
  },
})

export const bareWorker = async (): Promise<Worker> => ({
  script: await bundle({ entryPoints: ['bench/bare/worker.ts'] }),
  classes: { ROOMS: 'BareRoom', MAILBOXES: 'BareMailbox' },
  settings: {},
})

/** Starts one side of a comparison that uses a load generator. Benchmarks with real clients use deployed-edge.ts instead. */
export async function serve(side: Side): Promise<Server> {
  return { side, ...(await startWorkerd(await (side === 'ours' ? unlimitedEdge() : bareWorker()))) }
}

export async function startWorkerd(worker: Worker, spareIsolates = 0): Promise<Workerd> {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-bench-'))
  mkdirSync(join(folder, 'objects'))
  writeFileSync(join(folder, 'worker.js'), worker.script)
  const config = join(folder, 'config.capnp')
  const spares = Array.from({ length: spareIsolates }, (_, index) => `spare${index}`)
  writeFileSync(config, configOf(worker, join(folder, 'objects'), spares))
  const { default: binary } = createRequire(import.meta.url)('workerd') as { default: string }
  // workerd writes its ports to the fourth file descriptor, as JSON.
  const child = spawn(binary, ['serve', '--experimental', '--control-fd=3', config], {
    stdio: ['ignore', 'inherit', 'inherit', 'pipe'],
  })
  const orphaned = () => child.kill('SIGKILL')
  process.once('exit', orphaned)
  const gone = new Promise<void>((resolve) => child.once('exit', () => resolve()))
  // Kills workerd, because it would otherwise wait for its sockets to close. Its data is temporary.
  const stop = async () => {
    child.kill('SIGKILL')
    await gone
    process.off('exit', orphaned)
    rmSync(folder, { recursive: true, force: true })
  }
  try {
    const [port, ...sparePorts] = await Promise.all(['http', ...spares].map((name) => portOf(child, name)))
    return { port: port!, sparePorts, pid: child.pid!, stop, [Symbol.asyncDispose]: stop }
  } catch (error) {
    await stop()
    throw error
  }
}

/** Runs the work with both servers. Stops them afterwards, even if the work fails. */
export async function withServers<Result>(
  work: (servers: Readonly<Record<Side, Server>>) => Promise<Result>,
): Promise<Result> {
  const ours = await serve('ours')
  try {
    const bare = await serve('bare')
    return await work({ ours, bare }).finally(bare.stop)
  } finally {
    await ours.stop()
  }
}

/** The options that wrangler (4.155.0) uses with our wrangler.toml: the same conditions and target, and no minification. */
export const workerBundle = {
  absWorkingDir: root,
  bundle: true,
  format: 'esm',
  target: 'es2024',
  platform: 'browser',
  conditions: ['workerd', 'worker', 'browser'],
  external: ['cloudflare:*', 'node:*'],
  loader: { '.sql': 'text' },
  define: { 'process.env.NODE_ENV': '"production"' },
  logLevel: 'warning',
} as const satisfies BuildOptions

export async function bundle(options: BuildOptions): Promise<string> {
  const { outputFiles } = await build({ ...workerBundle, ...options, write: false })
  return outputFiles[0]!.text
}

function configOf({ classes, settings }: Worker, objects: string, spares: readonly string[]): string {
  const date = /^compatibility_date = (".*")/m.exec(toml)?.[1]
  const flags = /^compatibility_flags = (\[.*\])/m.exec(toml)?.[1]
  if (date === undefined || flags === undefined) throw new Error('wrangler.toml has no date or flags')
  const namespaces = Object.values(classes).map(
    (name) => `(className = "${name}", uniqueKey = "${name}", enableSql = true)`,
  )
  const bindings = [
    ...Object.entries(classes).map(
      ([binding, name]) =>
        `(name = "${binding}", durableObjectNamespace = (className = "${name}", serviceName = "http"))`,
    ),
    ...Object.entries(settings).map(([name, value]) => `(name = "${name}", text = ${JSON.stringify(value)})`),
  ]
  const worker = `modules = [(name = "worker.js", esModule = embed "worker.js")],
    compatibilityDate = ${date}, compatibilityFlags = ${flags}, bindings = [${bindings}]`
  const storage = `durableObjectNamespaces = [${namespaces}], durableObjectStorage = (localDisk = "objects")`
  const services = [
    `(name = "objects", disk = (path = ${JSON.stringify(objects)}, writable = true))`,
    `(name = "http", worker = (${worker}, ${storage}))`,
    ...spares.map((name) => `(name = "${name}", worker = (${worker}))`),
  ]
  const sockets = ['http', ...spares].map(
    (name) => `(name = "${name}", address = "127.0.0.1:0", http = (), service = "${name}")`,
  )
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (services = [${services}], sockets = [${sockets}]);
`
}

export async function portOf(child: ChildProcess, socket = 'http'): Promise<number> {
  const control = child.stdio[3]
  if (!control || !('on' in control)) throw new Error('workerd has no control pipe')
  const portPattern = new RegExp(`"socket":"${socket}","port":(\\d+)`)
  return new Promise((resolve, reject) => {
    let output = ''
    control.on('data', (chunk: Buffer) => {
      output += chunk.toString()
      const port = portPattern.exec(output)?.[1]
      if (port !== undefined) resolve(Number(port))
    })
    child.once('error', reject)
    child.once('exit', (code) => reject(new Error(`workerd ended with ${code} before it listened`)))
  })
}
