// `npx waypost serve` runs the edge, and optionally the application's site, on a server of your
// own.
//
// It generates the same Worker as `deploy`, wraps it so that it sees the real client address
// (workers/self-hosted.ts), and hands it to workerd. workerd does everything else: it bundles the
// Worker, serves the files, stores the objects, and forms the cluster. This process checks the
// settings beforehand, passes connections on (front-server.ts) and supervises the shutdown. It does
// not restart a crashed workerd, which is the job of systemd or the container runtime.
//
// Except for a site that Vite builds, everything is written to the data folder, so the
// application's folder can be read-only:
//
//   settings.env   secrets and settings
//   state/         the Durable Objects, and the cache
//   worker/        the generated Worker and the copy of the site, which are replaced on each start,
//                  and the scripts of recent releases
//   lock           held while the server runs

import type { ChildProcess } from 'node:child_process'
import {
  accessSync,
  appendFileSync,
  constants,
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join, resolve } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseEnv } from 'node:util'
import { copyDashboard } from './assets.ts'
import { CommandError } from './command-error.ts'
import { closingSetting, newSecret, refuseAccidentalOpening } from './dev-vars.ts'
import { addEarlierReleases } from './earlier-releases.ts'
import { removeEmptyDatabases } from './empty-databases.ts'
import { FrontServer } from './front-server.ts'
import { BUILT_EDGE } from './local-edge.ts'
import { type Project, readPackageJson } from './project.ts'
import { onParentExit, testedVersion, toolFolder } from './tools.ts'
import { OPEN_TURN_RISK } from './turn-risk.ts'
import {
  builtSettings,
  importFrom,
  readConfig,
  readSettings,
  type Settings,
  writeWorker,
} from './worker-config.ts'
import { spawnWorkerd } from './workerd.ts'

export interface ServeOptions {
  readonly listen?: string
  readonly data?: string
  readonly proxy?: string
  readonly cluster?: string
  readonly node?: string
}

type Vars = Readonly<Record<string, unknown>>

/**
 * workerd stores objects under the Worker's name. It is fixed, so that renaming the application
 * does not make its data disappear.
 */
const WORKER_NAME = 'waypost'
const GENERATED_SECRETS = ['PASS_SECRET', 'ADMIN_TOKEN']

/**
 * Keys of a wrangler configuration that only concern Cloudflare's service. workerd itself names any
 * other key that it cannot honour.
 */
const CLOUDFLARE_ONLY =
  /^(account_id|cache|dev|env|keep_names|keep_vars|limits|logpush|minify|observability|placement|preview_urls|routes?|upload_source_maps|workers_dev)$/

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

const SWEEP_MS = 30_000

const say = (text: string) => void process.stdout.write(`${text}\n`)

/** Runs until the process is told to stop. If no `folder` is given, Vite builds the site. */
export async function serve(project: Project, folder: string | undefined, options: ServeOptions) {
  const { listen = '127.0.0.1:8787', proxy = '', cluster, node } = options
  if ((cluster === undefined) !== (node === undefined)) {
    throw new CommandError(
      '--cluster and --node must be used together.',
      'For example: --cluster s3://my-bucket/waypost --node 10.0.0.1:7000',
    )
  }

  await checkAddresses(listen, proxy)
  const chosen = options.data ?? project.workFolder('serve')
  const { data, lock } = lockFolder(chosen)
  const [work, state, settingsFile] = [
    join(data, 'worker'),
    join(data, 'state'),
    join(data, 'settings.env'),
  ]

  refuseOrphan(state)

  if (cluster === undefined) {
    rmSync(join(state, 'cache'), { recursive: true, force: true })
  }

  const site = await siteToServe(project, folder)
  const overrides = await readOverrides(settingsFile, cluster !== undefined)
  const config = await workerdConfig(project, work, site, overrides, proxy)
  const problems: readonly string[] = (await builtSettings()).selfHostingProblems(config.vars)
  if (problems.length > 0) {
    throw new CommandError(
      problems.join('\n'),
      `Correct this in ${settingsFile} or in the environment.`,
    )
  }

  refuseAccidentalOpening(
    project.folder,
    config.vars,
    (name) => `Set ${name} in ${settingsFile} or in the environment.`,
  )

  const wrangler = pinnedWrangler(project)
  const configFile = join(work, 'workerd.json')
  writeFileSync(configFile, JSON.stringify(config), { mode: 0o600 })

  const stopped = stopSignal()
  const args = [configFile, '--socket-addr', 'http=127.0.0.1:0', '--data-dir', state]
  const env = {
    WORKERD_ESBUILD: createRequire(join(wrangler, 'package.json')).resolve('esbuild/bin/esbuild'),
    WORKERD_CLUSTER_BUCKET: cluster,
  }
  const workerd = spawnWorkerd(node ? [...args, '--cluster-addr', node] : args, {
    project: wrangler,
    env,
  })

  // The file contains the secrets, and workerd reads it only once.
  const inner = await workerd.listening.finally(() => rmSync(configFile))
  const front = new FrontServer(inner.port, proxy)
  void workerd.ended.then(() => front.close())

  const port = await front.listen(listen).catch(async (error) => {
    await workerd.stop()
    throw error
  })

  const origin = `http://${listen.replace(/^\*/, 'localhost').replace(/:\d+$/, '')}:${port}`
  const app = project.hasWorker || (site ?? project.functions) ? `  your app  ${origin}/\n` : ''
  say(
    `Waypost is running.\n${app}  edge      ${origin}/edge/\n  data      ${cluster ?? state}\n  settings  ${settingsFile}`,
  )
  printWarnings(config)

  if (cluster === undefined && process.platform === 'linux') {
    void sweep(state, workerd.child)
  }

  if (!(await Promise.race([stopped, workerd.ended]))) {
    throw new CommandError('workerd has stopped.', 'See its output above for the cause.')
  }

  front.stopListening()
  await workerd.stop(cluster === undefined ? DRAIN_MS : HANDOVER_MS)
  lock.close()
  say('Waypost has stopped.')
}

async function checkAddresses(listen: string, proxy: string): Promise<void> {
  if (!/.:\d+$/.test(listen)) {
    throw new CommandError(
      `"${listen}" is not an address with a port.`,
      'For example: --listen 127.0.0.1:8080',
    )
  }

  if (!(await builtSettings()).isProxyList(proxy)) {
    throw new CommandError(
      `"${proxy}" is not a list of IP addresses.`,
      'For example: --proxy ::1,10.0.0.0/8',
    )
  }
}

function printWarnings(config: { readonly vars: Vars }): void {
  const hasBindings = (key: string) => [(config as Vars)[key] ?? []].flat().length > 0
  if (['kv_namespaces', 'd1_databases', 'r2_buckets'].some(hasBindings)) {
    say(
      '`waypost backup` does not include your KV, D1 and R2 data. See "Back up and move" in the guide.',
    )
  }

  if (closingSetting(config.vars) === undefined) {
    say(
      'Without TOKEN_SECRET, TOKEN_JWKS_URL or an `authorize` hook, everyone who can reach this edge can use it.',
    )

    if (config.vars.TURN_KEY_ID) {
      say(`While it is open, ${OPEN_TURN_RISK}.`)
    }
  }
}

async function siteToServe(
  project: Project,
  folder: string | undefined,
): Promise<string | undefined> {
  if (folder !== undefined) {
    return project.site(folder)
  }

  // An application's own Worker names the folder of its files in its configuration.
  const built = await project.buildSite()
  return project.hasWorker ? undefined : built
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
    return { data: realpathSync(folder), lock }
  } catch (error) {
    const { message } = error as Error
    const [problem, remedy] = /is locked/.test(message)
      ? [`Another server is using ${folder}.`, 'Stop it']
      : [
          `The data folder ${folder} cannot be written: ${message}.`,
          'Check its free space and permissions',
        ]

    throw new CommandError(problem, `${remedy}, or choose another folder with --data.`)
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

/** Runs until workerd has ended. A failed sweep loses nothing, so the server keeps running. */
async function sweep(state: string, child: ChildProcess): Promise<void> {
  for (; child.exitCode === null; await sleep(SWEEP_MS, null, { ref: false })) {
    await removeEmptyDatabases(state, child).catch((error) =>
      say(`Could not remove empty databases: ${error}`),
    )
  }
}

/**
 * Returns the contents of the settings file, overridden by the environment. Creates missing
 * secrets.
 */
async function readOverrides(file: string, isCluster: boolean): Promise<Vars> {
  const { SETTINGS } = await builtSettings()

  // The rest of the environment is withheld from the Worker, because it includes the keys to the
  // cluster and its bucket.
  const names = [
    ...Object.keys(SETTINGS),
    'IDENTITY_SECRET',
    ...(process.env.WAYPOST_VARS?.match(/\w+/g) ?? []),
  ]

  const stored = existsSync(file) ? parseEnv(readFileSync(file, 'utf8')) : {}
  const vars = {
    ...stored,
    ...Object.fromEntries(Object.entries(process.env).filter(([name]) => names.includes(name))),
  }
  const missing = GENERATED_SECRETS.filter((name) => vars[name] === undefined)
  if (missing.length === 0) {
    for (const name of Object.keys(stored)) {
      if (stored[name] !== vars[name]) {
        say(`${name} in ${file} is ignored, because the environment sets it too.`)
      }
    }

    return vars
  }

  if (isCluster) {
    throw new CommandError(
      `All nodes of a cluster need the same ${missing.join(' and ')}, so one node cannot create them.`,
      "Create each once with `openssl rand -base64 32`, and put it in every node's environment.",
    )
  }

  appendFileSync(file, `\n${missing.map((name) => `${name}=${newSecret()}\n`).join('')}`, {
    mode: 0o600,
    flush: true,
  })
  say(`Created ${missing.join(' and ')} in ${file}.`)

  return readOverrides(file, isCluster)
}

/**
 * Writes the Worker's entry point into `work`, and returns a configuration in the subset of
 * wrangler's format that workerd understands.
 */
async function workerdConfig(
  project: Project,
  work: string,
  site: string | undefined,
  overrides: Vars,
  proxy: string,
) {
  const own = project.hasWorker
    ? await readConfig(project, project.wranglerConfig)
    : await readSettings(project)
  const FEATURES = overrides.FEATURES ?? own.vars?.FEATURES ?? ''
  const config = project.hasWorker
    ? own
    : (
        await writeWorker(project, work, site, {
          ...own,
          name: WORKER_NAME,
          vars: { ...own.vars, FEATURES },
        })
      ).config

  if (!project.hasWorker) {
    addEarlierReleases(join(work, 'site'), join(work, 'releases')).record()
  }

  const base = project.hasWorker ? project.folder : work
  const main = importFrom(work, resolve(base, config.main as string))
  writeFileSync(
    join(work, 'main.js'),
    `import { selfHosted } ${importFrom(work, join(BUILT_EDGE, 'self-hosted.js'))}
import worker ${main}
export * ${main}
export default selfHosted(worker, ${JSON.stringify(proxy)})
`,
  )

  const assets = project.hasWorker
    ? ownWorkerAssets(project, own, site, work)
    : { ...config.assets, directory: join(work, 'site') }

  const vars: Vars = { ...config.vars, ...overrides, SELF_HOSTED: 'true' }
  return {
    ...Object.fromEntries(Object.entries(config).filter(([key]) => !CLOUDFLARE_ONLY.test(key))),
    name: WORKER_NAME,
    main: 'main.js',
    durable_objects: { bindings: config.durable_objects?.bindings },
    assets,
    vars,
  }
}

/** Adds the dashboard to a copy of the Worker's assets, because the original may be read-only. */
function ownWorkerAssets(
  project: Project,
  { assets }: Settings,
  site: string | undefined,
  work: string,
): Settings['assets'] {
  const original = site ?? assets?.directory
  if (original === undefined) {
    return undefined
  }

  const directory = join(work, 'site')
  rmSync(directory, { recursive: true, force: true })
  cpSync(project.site(original), directory, { recursive: true, dereference: true })
  copyDashboard(directory)

  return { ...assets, directory }
}

/**
 * Returns the folder of the wrangler that Waypost is tested with. Another version's workerd may
 * store its data differently.
 */
function pinnedWrangler(project: Project): string {
  const own = project.has('wrangler') && dirname(project.resolve('wrangler/package.json'))
  const isPinned = own && readPackageJson(own)?.version === testedVersion('wrangler')
  return isPinned ? own : join(toolFolder('wrangler'), 'node_modules', 'wrangler')
}

/**
 * Resolves to true when the process is told to stop. Later signals are ignored, because exiting
 * early would leave workerd behind.
 */
function stopSignal(): Promise<true> {
  return new Promise((resolve) => {
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
      process.on(signal, () => resolve(true))
    }

    // A server outlives the script that started it, unless that is npm, which exits on SIGTERM
    // without passing it on.
    if (process.env.npm_command !== undefined) {
      onParentExit(() => resolve(true))
    }
  })
}
