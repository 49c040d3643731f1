// `npm start` runs the whole edge from its sources, in Miniflare and with
// state that persists between runs. It prints the address once /health responds, and restarts the
// edge when a source file or a setting changes. The same address serves the examples, the guides'
// samples and the documentation, which start/page-server.ts builds on their first visit.

import { type FSWatcher, readdirSync, watch } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { build } from 'esbuild'
import { DEV_VARS, ensureDevVars, readDevVars } from '../cli/dev-vars.ts'
import { type Modules, type RunningWorker, startMiniflare } from '../cli/local-edge/miniflare.ts'
import { choosePort, parsePort } from '../cli/ports.ts'
import { stopSignal } from '../cli/stop-signal.ts'
import { SerialQueue } from '../protocol/core/base/promises.ts'
import { dist, root } from './paths.ts'
import { LOCAL_SECTIONS } from './site-header.ts'
import { type SourceConfig, sourceConfig, workerBundle } from './source-edge.ts'
import { startPageServer } from './start/page-server.ts'
import { SAMPLE_TICK_MS } from './start/samples/onion-tick.ts'

/** An edge that is listening answers within a second, unless it is stuck. */
const HEALTH_TIMEOUT_MS = 30_000

/** Editors and git write several files in a row, which should cause only one restart. */
const CHANGE_DELAY_MS = 100

const STATE_FOLDER = '.wrangler/state'
const ASSETS_FOLDER = join(dist, 'start', 'assets')
const PAGES_FOLDER = join(dist, 'start', 'pages')
const SOURCE_FOLDERS = ['client', 'dashboard', 'durable-objects', 'protocol', 'workers']
const SOURCE_FILE = /\.(css|html|js|json|sql|svg|tsx?)$/
const SETTINGS_FILES = ['wrangler.toml', DEV_VARS]

/** The edge with every feature. It answers at the root, and at /edge for the examples. */
const ENTRY = `export * from './workers/index.ts'
import * as features from './workers/features.ts'
import { edgeWith } from './workers/mounted-edge.ts'
import { withPages } from './scripts/start/worker.ts'
import { deployment } from './durable-objects/core/deployment.ts'
export default withPages(edgeWith(features, deployment)())`

/** What the guides' samples and the seats example need. The settings files can override it. */
const GUIDE_VARS = {
  AGREEMENT_ROOMS: 'vote-*, board, seats-*',
  AGREEMENT_PASSWORD_ROOMS: 'club-*',
  PRIVATE_TICK_MS: SAMPLE_TICK_MS,
}

function fail(problem: string): never {
  process.stderr.write(`${problem}\n`)
  process.exit(1)
}

/**
 * Reads the port argument. Without a preceding `--`, npm consumes the `--port` flag itself and
 * passes on only the number.
 */
function portArgument(): string | undefined {
  try {
    const { values, positionals } = parseArgs({
      options: { port: { type: 'string', short: 'p' } },
      allowPositionals: true,
    })

    return values.port ?? positionals[0]
  } catch (error) {
    return fail(
      `${error instanceof Error ? error.message : error}\nusage: npm start -- [--port <number>]`,
    )
  }
}

/** If the command line or the environment names a port, no other one is tried. */
async function findPort(): Promise<number> {
  const requested = portArgument() ?? process.env.PORT
  try {
    return await choosePort('--port', parsePort(requested || undefined))
  } catch (error) {
    return fail((error as Error).message)
  }
}

async function buildWorker(): Promise<Modules> {
  const { outputFiles } = await build({
    ...workerBundle,
    stdin: { contents: ENTRY, resolveDir: root },
    write: false,
  })

  return { 'worker.js': outputFiles.map(({ text }) => text).join('') }
}

async function buildAssets(): Promise<void> {
  // esbuild is already working on the Worker while we load the dashboard's bundler.
  const { dashboardFiles, writeDashboardAssets } = await import('./build-dashboard.ts')
  writeDashboardAssets(ASSETS_FOLDER, await dashboardFiles({ sections: LOCAL_SECTIONS }))
}

/** wrangler.toml holds the safe production defaults, so the permissive local values are set here. */
function localConfig(extraVars: Readonly<Record<string, string>> = {}): SourceConfig {
  const config = sourceConfig()
  ensureDevVars(root)

  const chosen = { ...GUIDE_VARS, ...config.vars, ...readDevVars(root) }
  const fixed = { FEATURES: '*', NETWORKS: '*', PAGE_SERVER: pageServer }
  return { ...config, vars: { ...chosen, ...fixed, ...extraVars } }
}

/** This edge runs until the process exits, and does not restart after a change. */
async function startExtraEdge(vars: Readonly<Record<string, string>>): Promise<string> {
  const modules = await buildWorker()
  const edge = await startMiniflare({ config: localConfig(vars), modules, handlesSignals: true })

  return `http://127.0.0.1:${edge.port}`
}

/** Builds the edge and replaces the running one, which keeps running if the build fails. */
async function startEdge(): Promise<void> {
  const [modules] = await Promise.all([buildWorker(), buildAssets()])
  const config = localConfig()

  await running?.stop()
  running = undefined

  running = await startMiniflare({
    config,
    modules,
    assetsFolder: ASSETS_FOLDER,
    port,
    // `wrangler dev` keeps its state in the same place.
    stateFolder: join(root, STATE_FOLDER, 'v3'),
    handlesSignals: true,
  })

  await checkHealth()
}

async function checkHealth(): Promise<void> {
  const response = await fetch(`${address}/health`, {
    signal: AbortSignal.timeout(HEALTH_TIMEOUT_MS),
  })
  const text = await response.text()

  if (response.ok) {
    return
  }

  const isJson = response.headers.get('Content-Type')?.includes('json')
  const { status, error } = JSON.parse(isJson ? text : '{}')

  // The verdict still remembers an outage for a moment after the edit that has ended it.
  if (status === 'unavailable') {
    return
  }

  if (error?.code === 'misconfigured') {
    throw new Error(`${error.message} (in ${SETTINGS_FILES.join(' or ')})`)
  }

  throw new Error(`/health answered with status ${response.status}: ${text}`)
}

/** Restarts the edge after each change. A restart waits for the previous start to finish. */
function restartOnChanges(): void {
  let timer: NodeJS.Timeout | undefined
  let watchers = watchSources(onChange)

  function onChange(): void {
    clearTimeout(timer)
    timer = setTimeout(() => starts.run(restart), CHANGE_DELAY_MS)
  }

  async function restart(): Promise<void> {
    try {
      // The change may have added or replaced folders.
      const outdated = watchers
      watchers = watchSources(onChange)

      for (const watcher of outdated) {
        watcher.close()
      }

      await startEdge()
      process.stdout.write('Restarted with your changes.\n')
    } catch (error) {
      const { message } = error as Error
      process.stderr.write(`Waypost cannot restart: ${message}\nWaiting for the next change.\n`)
    }
  }
}

/**
 * Watches each folder separately. On Linux, the recursive mode of Node 26.15 loses track of a
 * folder that is deleted and created again at once, as git does when it switches branches.
 */
function watchSources(onChange: () => void): readonly FSWatcher[] {
  const watchFolder = (folder: string, isRelevant: (name: string) => boolean) =>
    watch(folder, (_, name) => {
      if (name === null || isRelevant(name)) {
        onChange()
      }
    }).on('error', onChange) // Windows reports a deleted folder as an error.

  const entries = SOURCE_FOLDERS.flatMap((name) =>
    readdirSync(join(root, name), { recursive: true, withFileTypes: true }),
  )
  const folders = new Set(entries.map(({ parentPath }) => parentPath))

  return [
    watchFolder(root, (name) => SETTINGS_FILES.includes(name)),
    ...[...folders].map((folder) => watchFolder(folder, (name) => SOURCE_FILE.test(name))),
  ]
}

const port = await findPort()
const address = `http://localhost:${port}`
const pageServer = await startPageServer(PAGES_FOLDER, startExtraEdge)
const starts = new SerialQueue()
let running: RunningWorker | undefined

// Miniflare kills its runtime when this process exits, even in the middle of a start.
void stopSignal({ ignoresRepeats: true }).then(() => process.exit(0))

process.stdout.write('Starting Waypost …\n')
// Create the file before we watch it, or its creation would cause a restart.
ensureDevVars(root)
restartOnChanges()
await starts.run(startEdge).catch((error) => fail(`Waypost cannot start: ${error.message}`))

process.stdout.write(
  `Waypost is running at ${address}\n\n` +
    `  dashboard   ${address}/\n` +
    `  examples    ${address}/examples/\n` +
    `  samples     ${address}/samples/\n` +
    `  docs        ${address}/docs/\n` +
    `  HTTP API    ${address}/api.html\n` +
    `  health      ${address}/health\n` +
    `  clients     createClient({ edge: '${address}' })\n` +
    `  state       ${STATE_FOLDER} (delete it to begin anew)\n` +
    '  admin       The dashboard asks for the ADMIN_TOKEN in .dev.vars.\n\n' +
    'Stop with Ctrl-C.\n',
)
