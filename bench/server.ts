// Starts the servers under test, each in its own workerd: the Worker as it is deployed, and the bare baseline. They run without wrangler's
// development proxy, which would use three times as much CPU as they do.

import { type ChildProcess, spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type BuildOptions, build } from 'esbuild'
import { root } from '../scripts/paths.ts'
import { TEST_SECRET } from '../test/support/passes.ts'
import type { Side } from './benchmark.ts'

export interface Server {
  readonly side: Side
  readonly port: number
  /** The port of bare/probe.ts, which gives access to the objects. */
  readonly probePort: number
  readonly pid: number
  stop(): Promise<void>
}

interface Kind {
  readonly entry: string
  /** The server's Durable Object classes, keyed by binding name. */
  readonly classes: Readonly<Record<string, string>>
  readonly settings: Readonly<Record<string, string>>
}

const toml = readFileSync(join(root, 'wrangler.toml'), 'utf8')

const KINDS: Readonly<Record<Side, Kind>> = {
  ours: {
    entry: join(root, 'workers', 'index.ts'),
    classes: Object.fromEntries(
      [...toml.matchAll(/name = "(\w+)", class_name = "(\w+)"/g)].map((match) => match.slice(1)),
    ),
    // All load comes from one process and far exceeds a real member's limits. The limits are therefore set too high to be reached, but the
    // code that checks them still runs.
    settings: {
      FEATURES: '*',
      NETWORKS: '*',
      ROOM_TOKENS_PER_SECOND: '1000000',
      ROOM_BYTES_PER_SECOND: '1073741824',
      PRESENCE_TIMEOUT_MS: '600000',
      MAILBOX_MESSAGES_MAX: '100000',
      MAILBOX_BYTES_MAX: '1073741824',
      MAILBOX_CONTACTS_PER_SECOND: '1000000',
      MAILBOX_CONTACTS_BYTES_PER_SECOND: '1073741824',
      DHT_REQUESTS_PER_SECOND: '1000000',
      DHT_SPLIT_PER_SECOND: '1000000',
      DHT_PEER_RECORDS: '10000000',
      DHT_PEER_BYTES: '4294967296',
      TOPIC_SOCKETS_MAX: '30000',
      PASS_SECRET: TEST_SECRET,
      FREE_PASSES_PER_HOUR: '1000000',
    },
  },
  bare: {
    entry: join(root, 'bench', 'bare', 'worker.ts'),
    classes: { ROOMS: 'BareRoom', MAILBOXES: 'BareMailbox', TABLES: 'BareTable' },
    settings: {},
  },
}

export async function serve(
  side: Side,
  settings: Readonly<Record<string, string>> = KINDS[side].settings,
): Promise<Server> {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-bench-'))
  mkdirSync(join(folder, 'objects'))
  await bundle(KINDS[side].entry, join(folder, 'worker.js'))
  await bundle(join(root, 'bench', 'bare', 'probe.ts'), join(folder, 'probe.js'))
  const config = join(folder, 'config.capnp')
  writeFileSync(config, configOf({ ...KINDS[side], settings }, join(folder, 'objects')))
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
    const [port, probePort] = await Promise.all([portOf(child), portOf(child, 'probe')])
    return { side, port, probePort, pid: child.pid as number, stop }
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
    try {
      return await work({ ours, bare })
    } finally {
      await bare.stop()
    }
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

async function bundle(entry: string, outfile: string): Promise<void> {
  await build({ ...workerBundle, entryPoints: [entry], outfile })
}

function configOf({ classes, settings }: Kind, objects: string): string {
  const date = /^compatibility_date = (".*")/m.exec(toml)?.[1]
  const flags = /^compatibility_flags = (\[.*\])/m.exec(toml)?.[1]
  if (date === undefined || flags === undefined) throw new Error('wrangler.toml has no date or flags')
  const named = Object.entries(classes)
  const namespaces = named.map(
    ([, name]) => `(className = "${name}", uniqueKey = "${name}", enableSql = true)`,
  )
  const bound = named.map(([binding, name]) => `(name = "${binding}", durableObjectNamespace = "${name}")`)
  const probed = named.map(
    ([binding, name]) =>
      `(name = "${binding}", durableObjectNamespace = (className = "${name}", serviceName = "edge"))`,
  )
  const set = Object.entries(settings).map(
    ([name, value]) => `(name = ${JSON.stringify(name)}, text = ${JSON.stringify(value)})`,
  )
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "edge", worker = .edge),
    (name = "probe", worker = .probe),
    (name = "objects", disk = (path = ${JSON.stringify(objects)}, writable = true)),
  ],
  sockets = [
    (name = "http", address = "127.0.0.1:0", http = (), service = "edge"),
    (name = "probe", address = "127.0.0.1:0", http = (), service = "probe"),
  ],
);
const edge :Workerd.Worker = (
  modules = [(name = "worker.js", esModule = embed "worker.js")],
  compatibilityDate = ${date},
  compatibilityFlags = ${flags},
  durableObjectNamespaces = [${namespaces.join(', ')}],
  durableObjectStorage = (localDisk = "objects"),
  bindings = [${[...bound, ...set].join(', ')}],
);
const probe :Workerd.Worker = (
  modules = [(name = "probe.js", esModule = embed "probe.js")],
  compatibilityDate = ${date},
  bindings = [${probed.join(', ')}],
);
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
