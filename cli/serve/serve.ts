// `npx waypost serve` runs the edge, and optionally the application's site, on a server of your
// own.
//
// It takes the Worker that a deploy uploads, wraps it so that it sees the real client address
// (workers/self-hosted.ts), and hands it to workerd. workerd does everything else: it bundles the
// Worker, serves the files, stores the objects, and forms the cluster. This process checks the
// settings beforehand, passes connections on (front-server.ts) and supervises the shutdown. It does
// not restart a crashed workerd, which is the job of systemd or the container runtime.
//
// serve-config.ts prepares the settings, and the configuration of workerd.

import {
  accessSync,
  constants,
  globSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { getSocketsPerAddressMax } from '../../protocol/core/edge/rate-limit/limits.ts'
import { ensureWorkFolder } from '../dev-vars.ts'
import { warnOfOpenEdge } from '../open-edge.ts'
import { stopSignal } from '../stop-signal.ts'
import { CommandError, say } from '../terminal.ts'
import { readVersion, testedVersion } from '../tools.ts'
import {
  findBuiltConfig,
  findOwnConfig,
  findWrangler,
  importSettingChecks,
} from '../worker/wrangler-config.ts'
import { watchDisk } from './disk-watch.ts'
import { sweepEmptyDatabases } from './empty-databases.ts'
import { FrontServer } from './front-server.ts'
import { checkSettings, prepareOverrides, prepareWorker, type ServeConfig } from './serve-config.ts'
import { spawnWorkerd, type Workerd } from './workerd.ts'

/** The options of the command, which ../commands.ts describes. */
export interface ServeOptions {
  readonly listen?: string
  readonly data?: string
  readonly proxy?: string
  readonly cluster?: string
  readonly node?: string
}

/**
 * After SIGTERM, a single workerd finishes its requests but waits forever for WebSockets to close,
 * so we end it after this time.
 */
const DRAIN_MS = 2_000
/**
 * A cluster node hands its objects over and exits by itself within eight seconds. Docker allows
 * ten.
 */
const HANDOVER_MS = 9_000

/**
 * In total, an address may have as many sockets as it may in this many objects. A typical page uses
 * three: for a room, its document and mail.
 */
const OBJECTS_PER_ADDRESS = 4

/** Runs until the process is told to stop. */
export async function serve(options: ServeOptions, configFile?: string) {
  const { listen = '127.0.0.1:8787', proxy = '', cluster } = options
  const isCluster = cluster !== undefined
  checkClusterOptions(options)
  await checkAddresses(listen, proxy)

  const data = lockDataFolder(options.data ?? ensureWorkFolder('serve'))
  if (!isCluster) {
    clearCache(data)
  }

  const configPath = configFile ?? findBuiltConfig('.') ?? findOwnConfig()
  const overrides = await prepareOverrides(data.settingsFile, { isCluster })
  const config = prepareWorker(configPath, { workFolder: data.work, overrides, proxy })
  await checkSettings(config.vars, data.settingsFile)
  const wranglerFolder = pinnedWrangler()

  // We ignore a second signal, because exiting at once would leave workerd behind.
  const stopped = stopSignal({ ignoresRepeats: true })
  const { workerd, workerdPort } = await startWorkerd(wranglerFolder, config, data, options)
  const stopWatchingDisk = await watchDisk(data.state, workerdPort, config)
  const socketsPerObject = getSocketsPerAddressMax(config.vars) || Number.POSITIVE_INFINITY
  const socketsPerAddressMax = OBJECTS_PER_ADDRESS * socketsPerObject
  const front = new FrontServer(workerdPort, proxy, { socketsPerAddressMax })
  const port = await listenInFrontOf(workerd, front, listen)

  printAddresses(`http://${printableHost(listen)}:${port}`, data, cluster)
  printWarnings(config)

  // The sweep has to ask which files workerd has open, which it can do only on Linux.
  if (!isCluster && process.platform === 'linux') {
    void sweepEmptyDatabases(data.state, workerd.child)
  }

  await waitForStopOrCrash(stopped, workerd)

  stopWatchingDisk()
  front.stopListening()
  await workerd.stop(isCluster ? HANDOVER_MS : DRAIN_MS)
  data.lock.close()
  say('Waypost has stopped.')
}

function checkClusterOptions({ cluster, node }: ServeOptions): void {
  const hasOnlyOne = (cluster === undefined) !== (node === undefined)
  if (hasOnlyOne) {
    throw new CommandError(
      '--cluster and --node must be used together.',
      'For example: --cluster s3://my-bucket/waypost --node 10.0.0.1:7000',
    )
  }
}

/**
 * Deletes the responses that workerd has cached, so that none outlives the Worker that made it. The
 * objects' data is in other folders.
 */
function clearCache({ state }: DataFolder): void {
  rmSync(join(state, 'cache'), { recursive: true, force: true })
}

/** Resolves to the port. If either of the two servers fails, the other is stopped too. */
async function listenInFrontOf(
  workerd: Workerd,
  front: FrontServer,
  address: string,
): Promise<number> {
  void workerd.ended.then(() => front.close())

  try {
    return await front.listen(address)
  } catch (error) {
    await workerd.stop()
    throw error
  }
}

/** Returns a host name for the URLs that we print, from an address such as `[::1]:80` or `*:80`. */
function printableHost(address: string): string {
  const host = address.slice(0, address.lastIndexOf(':'))
  return host === '*' ? 'localhost' : host
}

/** Resolves when we are told to stop, and throws if workerd ends before that. */
async function waitForStopOrCrash(stopped: Promise<void>, workerd: Workerd) {
  const hasCrashed = await Promise.race([stopped.then(() => false), workerd.ended.then(() => true)])
  if (hasCrashed) {
    throw new CommandError('workerd has stopped.', 'See its output above for the cause.')
  }
}

/** Uses the workerd and esbuild that come with the wrangler in `wranglerFolder`. */
async function startWorkerd(
  wranglerFolder: string,
  config: ServeConfig,
  { work, state }: DataFolder,
  { cluster, node }: ServeOptions,
) {
  const configFile = join(work, 'workerd.json')
  writeFileSync(configFile, JSON.stringify(config), { mode: 0o600 })

  const args = [configFile, '--socket-addr', 'http=127.0.0.1:0', '--data-dir', state]
  if (node) {
    args.push('--cluster-addr', node)
  }

  const env = {
    WORKERD_ESBUILD: createRequire(join(wranglerFolder, 'package.json')).resolve(
      'esbuild/bin/esbuild',
    ),
    WORKERD_CLUSTER_BUCKET: cluster,
  }
  const workerd = spawnWorkerd(args, { resolveFrom: wranglerFolder, env })

  // The file contains the secrets, and workerd reads it only once.
  const { port } = await workerd.listening.finally(() => rmSync(configFile))
  return { workerd, workerdPort: port }
}

async function checkAddresses(listen: string, proxy: string): Promise<void> {
  if (!/.:\d+$/.test(listen)) {
    throw new CommandError(
      `"${listen}" is not an address with a port.`,
      'For example: --listen 127.0.0.1:8080',
    )
  }

  const { isProxyList } = await importSettingChecks()
  if (!isProxyList(proxy)) {
    throw new CommandError(
      `"${proxy}" is not a list of IP addresses.`,
      'For example: --proxy ::1,10.0.0.0/8',
    )
  }
}

function printAddresses(origin: string, data: DataFolder, cluster: string | undefined): void {
  const lines = [
    `your app  ${origin}/`,
    `edge      ${origin}/edge/`,
    `data      ${cluster ?? data.state}`,
    `settings  ${data.settingsFile}`,
  ]

  say(`Waypost is running.\n  ${lines.join('\n  ')}`)
}

function printWarnings(config: ServeConfig): void {
  const { kv_namespaces = [], d1_databases = [], r2_buckets = [] } = config
  if (kv_namespaces.length + d1_databases.length + r2_buckets.length > 0) {
    say(
      '`waypost backup` does not include your KV, D1 and R2 data. See "Back up and move" in the guide.',
    )
  }

  warnOfOpenEdge(config.vars)
}

/**
 * Returns the folder of the wrangler that Waypost is tested with. Another version's workerd may
 * store its data differently.
 */
function pinnedWrangler(): string {
  const folder = findWrangler()
  const installed = readVersion(folder)
  const tested = testedVersion('wrangler')
  if (installed !== tested) {
    throw new CommandError(
      `This server needs the workerd of wrangler ${tested}, but ${installed} is installed.`,
      `Install exactly wrangler@${tested}.`,
    )
  }

  return folder
}

// ---- the data folder ----------------------------------------------------------------------------

// Everything is written to the data folder, so the application's folder can be read-only:
//
//   settings.env   secrets and settings
//   state/         the Durable Objects, and the cache
//   worker/        the Worker's wrapper and the copy of the site, which are replaced on each start,
//                  and the scripts of recent releases
//   lock           held while the server runs

interface DataFolder {
  readonly settingsFile: string
  /** The folder `state/`. */
  readonly state: string
  /** The folder `worker/`. */
  readonly work: string
  /** Closing it releases the folder. */
  readonly lock: DatabaseSync
}

/** Creates the folder if necessary. Throws if another server is using it. */
function lockDataFolder(folder: string): DataFolder {
  const { path, lock } = lockFolder(folder)
  const state = join(path, 'state')
  refuseOrphan(state)

  return { settingsFile: join(path, 'settings.env'), state, work: join(path, 'worker'), lock }
}

/**
 * workerd lets two processes use one folder, which would run each object twice. We use SQLite's
 * lock because the operating system releases it when the process dies, so it cannot go stale.
 */
function lockFolder(folder: string) {
  try {
    for (const name of ['worker', 'state']) {
      mkdirSync(join(folder, name), { recursive: true, mode: 0o700 })
    }

    // SQLite would open a read-only folder without complaint.
    accessSync(folder, constants.W_OK)
    const lock = new DatabaseSync(join(folder, 'lock'))
    lock.exec('BEGIN EXCLUSIVE')

    // systemd's state folder is a symbolic link, and the bundler resolves relative imports from the
    // real path.
    return { path: realpathSync(folder), lock }
  } catch (error) {
    const { message } = error as Error
    if (/is locked/.test(message)) {
      throw new CommandError(
        `Another server is using ${folder}.`,
        'Stop it, or choose another folder with --data.',
      )
    }

    throw new CommandError(
      `The data folder ${folder} cannot be written: ${message}.`,
      'Check its free space and permissions, or choose another folder with --data.',
    )
  }
}

/**
 * If this command is killed with SIGKILL, its workerd keeps running without the lock, which a child
 * process cannot inherit.
 */
function refuseOrphan(state: string): void {
  const isOrphan = (pid: string) => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(`\0--data-dir\0${state}\0`)
    } catch {
      return false // The process has just exited.
    }
  }

  const pid = globSync('[0-9]*', { cwd: '/proc' }).find(isOrphan)
  if (pid === undefined) {
    return
  }

  throw new CommandError(
    `The workerd of an earlier server is still using ${state}.`,
    `Run \`kill -9 ${pid}\`.`,
  )
}
