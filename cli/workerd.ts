// Runs a Worker directly in the workerd binary that comes with wrangler. Miniflare could do this
// too, but just importing it takes twice as long as this entire startup. Most local edges start
// here. The exceptions are `waypost/test` and `waypost dev --cloud`, which use Miniflare, and
// applications with functions or their own Worker, which `waypost dev` runs with wrangler.

import { type ChildProcess, spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { networkInterfaces, tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'
import { CommandError } from './command-error.ts'

/** workerd normally listens within seconds, even if it bundles the Worker and joins a cluster. */
const START_TIMEOUT_MS = 60_000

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
export type Modules = Readonly<Record<string, string> & { 'worker.js': string }>

interface ProcessOptions {
  /** A folder from which workerd can be imported, such as that of wrangler. */
  readonly project: string
  readonly env?: NodeJS.ProcessEnv
  /** Receives workerd's output, which otherwise goes to the terminal. */
  readonly onLog?: (text: string) => void
}

export interface WorkerOptions extends ProcessOptions {
  readonly config: WorkerConfig
  readonly modules: Modules
  /** The port on the loopback addresses. With 0, the system chooses one on 127.0.0.1. */
  readonly port: number
  /** Where Durable Objects are stored. */
  readonly stateFolder: string
  /** Static assets, which the Worker reads through its binding ASSETS. */
  readonly assetsFolder?: string | undefined
  /** A request header whose JSON becomes `request.cf`, so that a test can choose its location. */
  readonly cfHeader?: string
  /** Additional isolates of the Worker. Each has its own port, and all share the same objects. */
  readonly spareIsolates?: number
}

export interface Workerd {
  readonly child: ChildProcess
  /** Resolves once all sockets listen. If that fails, it rejects after the process has ended. */
  readonly listening: Promise<{ readonly port: number; readonly sparePorts: readonly number[] }>
  /** Resolves when workerd exits, for any reason. */
  readonly ended: Promise<void>
  /** Kills workerd. With `graceMs`, it first gets SIGTERM and that much time to exit by itself. */
  stop(graceMs?: number): Promise<void>
}

/** A listening socket in workerd's configuration. `service` names the isolate that answers. */
interface Socket {
  readonly name: string
  readonly address: string
  readonly service: string
}

/** Starts a bundled Worker. Wait for `listening` before you send requests to it. */
export function launchWorker(options: WorkerOptions): Workerd {
  mkdirSync(options.stateFolder, { recursive: true })

  // The configuration contains secrets, so it is deleted as soon as workerd has read it.
  const folder = mkdtempSync(join(tmpdir(), 'waypost-'))
  const removeFolder = () => {
    process.off('exit', removeFolder)
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  }

  try {
    const workerd = launchFrom(folder, options)

    // Windows may refuse to delete files that a running process has mapped. For the same reason,
    // our exit listener comes after the one that kills workerd.
    const released: Promise<unknown> =
      process.platform === 'win32' ? workerd.ended : workerd.listening
    void released.then(removeFolder, removeFolder)
    process.once('exit', removeFolder)

    return workerd
  } catch (error) {
    removeFolder()
    throw error
  }
}

/** Writes the modules and the configuration to a folder, and starts workerd with them. */
function launchFrom(folder: string, options: WorkerOptions): Workerd {
  for (const [name, source] of Object.entries(options.modules)) {
    writeFileSync(join(folder, name), source)
  }

  const sockets = listSockets(options)
  const configFile = join(folder, 'config.capnp')
  writeFileSync(configFile, workerdConfig(options, sockets), { mode: 0o600 })

  return spawnWorkerd([configFile], options, sockets.length)
}

/** Runs `workerd serve` with a configuration whose main socket is named `http`. */
export function spawnWorkerd(
  args: readonly string[],
  options: ProcessOptions,
  socketCount = 1,
): Workerd {
  const { project, env, onLog } = options
  const binary: string = createRequire(join(project, 'package.json'))('workerd').default
  const output = onLog === undefined ? 'inherit' : 'pipe'
  const child = spawn(binary, ['serve', '--experimental', '--control-fd=3', ...args], {
    stdio: ['ignore', output, output, 'pipe'],
    env: { ...process.env, ...env },
  })

  if (onLog !== undefined) {
    child.stdout?.setEncoding('utf8').on('data', onLog)
    child.stderr?.setEncoding('utf8').on('data', onLog)
  }

  const kill = () => child.kill('SIGKILL')
  process.once('exit', kill)

  const ended = new Promise<void>((resolve) => {
    child.once('error', () => resolve())
    // Unlike 'exit', 'close' comes after the last output has been delivered.
    child.once(onLog === undefined ? 'exit' : 'close', () => resolve())
  }).then(() => {
    process.off('exit', kill)
  })

  const stop = (graceMs = 0) => {
    child.kill(graceMs > 0 ? 'SIGTERM' : 'SIGKILL')
    setTimeout(kill, graceMs).unref()
    return ended
  }

  const listening = listeningPorts(child, socketCount).catch(async (error) => {
    await stop()
    throw error
  })

  return { child, listening, ended, stop }
}

/** workerd reports the port of each socket on its fourth file descriptor, as a line of JSON. */
function listeningPorts(child: ChildProcess, socketCount: number): Workerd['listening'] {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(
      () => fail(`no answer in ${START_TIMEOUT_MS / 1_000} s`),
      START_TIMEOUT_MS,
    )
    const fail = (reason: string) => {
      clearTimeout(timer)
      reject(new CommandError(`The edge did not start: ${reason}.`))
    }
    child.once('error', (error) => fail(error.message))
    child.once('exit', (code, signal) => fail(`workerd ended with ${signal ?? `code ${code}`}`))

    const ports = new Map<string, number>()
    createInterface(child.stdio[3] as Readable).on('line', (line) => {
      const report: { event: string; socket: string; port: number } = JSON.parse(line)
      if (report.event === 'listen') {
        ports.set(report.socket, report.port)
      }

      const port = ports.get('http')
      if (port !== undefined && ports.size >= socketCount) {
        clearTimeout(timer)
        const spares = [...ports].filter(([name]) => name.startsWith('spare'))
        resolve({ port, sparePorts: spares.map(([, sparePort]) => sparePort) })
      }
    })
  })
}

function listSockets({ port, spareIsolates = 0 }: WorkerOptions): readonly Socket[] {
  const sockets = [{ name: 'http', address: `127.0.0.1:${port}`, service: 'edge' }]

  // Browsers resolve "localhost" to either loopback address.
  const addresses = Object.values(networkInterfaces()).flat()
  const hasIpv6 = addresses.some((entry) => entry?.address === '::1')
  const isPortFixed = port !== 0
  if (isPortFixed && hasIpv6) {
    sockets.push({ name: 'ipv6', address: `[::1]:${port}`, service: 'edge' })
  }

  for (let index = 0; index < spareIsolates; index++) {
    sockets.push({ name: `spare${index}`, address: '127.0.0.1:0', service: `spare${index}` })
  }

  return sockets
}

const quote = (text: string) => JSON.stringify(text)

/** Returns the configuration in workerd's own format, which is Cap'n Proto text. */
function workerdConfig(options: WorkerOptions, sockets: readonly Socket[]): string {
  const { config, stateFolder, assetsFolder, cfHeader } = options
  const worker = workerFields(options)

  const namespaces = config.durable_objects.bindings.map(({ class_name }) => {
    const key = `${config.name}-${class_name}`
    return `(className = ${quote(class_name)}, uniqueKey = ${quote(key)}, enableSql = true)`
  })
  const spares = sockets
    .filter(({ service }) => service !== 'edge')
    .map(({ service }) => `(name = "${service}", worker = (${worker}))`)

  const date = `compatibilityDate = ${quote(config.compatibility_date)}`
  const assets = assetsFolder
    ? [`(name = "assets", assets = (path = ${quote(assetsFolder)}, config = "{}", ${date}))`]
    : []

  const http = cfHeader === undefined ? '' : `cfBlobHeader = ${quote(cfHeader)}`
  const listeners = sockets.map(
    ({ name, address, service }) =>
      `(name = "${name}", address = "${address}", http = (${http}), service = "${service}")`,
  )

  // During development, webhooks and trace collectors have local addresses, so we allow those.
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "edge", worker = (
      ${worker},
      durableObjectNamespaces = [${namespaces}],
      durableObjectStorage = (localDisk = "objects"),
    )),
    (name = "objects", disk = (path = ${quote(stateFolder)}, writable = true)),
    (name = "internet", network = (
      allow = ["public", "private", "local"],
      tlsOptions = (trustBrowserCas = true),
    )),
    ${[...assets, ...spares]}
  ],
  sockets = [${listeners}],
);
`
}

/** Returns the part of the configuration that all isolates of the Worker have in common. */
function workerFields({ config, modules, assetsFolder }: WorkerOptions): string {
  // workerd takes the first module as the entry point.
  const names = new Set(['worker.js', ...Object.keys(modules)])
  const files = [...names].map((name) => `(name = ${quote(name)}, esModule = embed ${quote(name)})`)

  const objects = config.durable_objects.bindings.map(({ name, class_name }) => {
    const namespace = `(className = ${quote(class_name)}, serviceName = "edge")`
    return `(name = ${quote(name)}, durableObjectNamespace = ${namespace})`
  })
  const vars = Object.entries(config.vars).map(([name, value]) => {
    const text = typeof value === 'object' ? JSON.stringify(value) : String(value)
    return `(name = ${quote(name)}, text = ${quote(text)})`
  })
  const assets = assetsFolder
    ? ['(name = "ASSETS", service = (name = "assets", entrypoint = "AssetWorker"))']
    : []

  return `modules = [${files}],
      compatibilityDate = ${quote(config.compatibility_date)},
      compatibilityFlags = [${config.compatibility_flags.map(quote)}],
      bindings = [${[...objects, ...vars, ...assets]}]`
}
