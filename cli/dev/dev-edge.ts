// Starts the edge of `npx waypost dev`. It always runs in Miniflare. We start that ourselves if the
// project has nothing but the edge, or if Cloudflare is to be simulated. Otherwise wrangler does.

import { spawn } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import type { Controls } from '../../protocol/core/testing/controls.ts'
import { DEV_VARS, readDevVars } from '../dev-vars.ts'
import { type EdgeBuild, packagedBuild } from '../local-edge/edge-build.ts'
import { startPackagedEdge } from '../local-edge/local-edge.ts'
import type { HostOptions, RunningWorker } from '../local-edge/miniflare.ts'
import { startMiniflareEdge } from '../local-edge/miniflare-edge.ts'
import { Project } from '../project.ts'
import { CommandError, say } from '../terminal.ts'
import { toolFolder, WAYPOST_FOLDER } from '../tools.ts'
import { writeWorker } from '../worker/worker-config.ts'
import { readConfigForGeneratedWorker } from '../worker/wrangler-config.ts'

const WORKER_CHECK_MS = 200
const METERS_EVERY_MS = 10_000
/**
 * Cloudflare can evict a Durable Object from memory at any time, so the simulation does that too.
 */
const EVICTIONS_PER_SECOND = 0.3

export interface LocalEdge extends RunningWorker {
  /** Resolves when the edge has ended, for any reason. */
  readonly ended: Promise<void>
}

/**
 * Miniflare restarts a runtime that crashes, so an edge that we start in it never ends by itself.
 */
const NEVER = new Promise<void>(() => {})

export interface EdgeMode {
  /** Runs the edge inside a simulation of Cloudflare. */
  readonly isCloud: boolean
}

/** `site` is the folder of a built site, which is then served along with the edge. */
export async function startEdge(
  project: Project,
  port: number,
  site: string | undefined,
  { isCloud }: EdgeMode,
): Promise<LocalEdge> {
  if (isCloud) {
    return startSimulated(project, port, site)
  }

  // Without wrangler the edge starts much sooner, but we know only its own bindings. A wrangler
  // configuration may add others, or even a Worker of the application's own.
  const hasWranglerConfig = project.wranglerConfigPath !== undefined
  if (!hasWranglerConfig && !project.hasSiteOrFunctions(site)) {
    return startPlain(project, port)
  }

  const workerFlags = project.hasOwnWorker
    ? await prepareOwnWorker(project, site)
    : await prepareGeneratedWorker(project, site)

  return startInWrangler(project, port, workerFlags)
}

export function throwEdgeStopped(): never {
  throw new CommandError(
    'The local edge has stopped.',
    'See its output above for the cause. Start it again with `npx waypost dev`.',
  )
}

/**
 * If Miniflare is not installed beside Waypost, we take the one that comes with our tested
 * wrangler, which a deploy needs anyway. That of the application's wrangler may have other options.
 */
function hostOptions(): HostOptions {
  const isInstalled = new Project(WAYPOST_FOLDER).hasInstalled('miniflare')
  return {
    resolveFrom: isInstalled ? WAYPOST_FOLDER : toolFolder('wrangler'),
    handlesSignals: true,
  }
}

async function startPlain(project: Project, port: number): Promise<LocalEdge> {
  const edge = await startPackagedEdge({
    ...hostOptions(),
    name: project.name,
    port,
    // This is where `wrangler dev --persist-to` keeps its state, so the data survives when the
    // application gains functions.
    stateFolder: join(project.ensureWorkFolder('state'), 'v3'),
    vars: readDevVars(project.folder),
  })

  return { ...edge, ended: NEVER }
}

async function startSimulated(project: Project, port: number, site?: string): Promise<LocalEdge> {
  // .dev.vars makes clients report every few seconds. We omit that setting, so that the meters show
  // what a deployment would be billed.
  const { REPORT_EVERY_MS: _, ...devVars } = readDevVars(project.folder)
  const { vars = {} } = await readConfigForGeneratedWorker(project)
  const { controls, close } = await startMiniflareEdge(
    {
      ...(project.hasSiteOrFunctions(site) && { build: await buildForCloud(project, site) }),
      port,
      stateFolder: project.ensureWorkFolder('state'),
      vars: { ...(vars as Record<string, string>), ...devVars },
      cloud: { evictionsPerSecond: EVICTIONS_PER_SECOND },
    },
    hostOptions(),
  )

  const stopPrinting = printMetersPeriodically(controls)
  const stop = () => {
    stopPrinting()
    return close()
  }

  return { port, ended: NEVER, stop }
}

/**
 * Prints what Cloudflare would have billed whenever that changes. Returns a function that stops.
 */
function printMetersPeriodically(controls: Controls): () => void {
  let lastPrinted = ''
  const printIfChanged = async () => {
    const { workerRequests, objectRequests, rowsWritten } = await controls.meters()
    const line = `Billed so far: ${workerRequests} Worker requests, ${Math.ceil(objectRequests)} object requests, ${rowsWritten} rows written`
    if (line !== lastPrinted) {
      say(line)
    }

    lastPrinted = line
  }

  const timer = setInterval(
    () => printIfChanged().catch((error) => say(`Could not read the meters: ${error}`)),
    METERS_EVERY_MS,
  )
  return () => clearInterval(timer)
}

/** Writes a Worker for an application that has none, and returns wrangler's flags for it. */
async function prepareGeneratedWorker(project: Project, site: string | undefined) {
  const { configPath } = await writeWorker(project, project.ensureWorkFolder('dev'), site)
  const secrets = join(project.folder, DEV_VARS)
  const state = project.ensureWorkFolder('state')

  return ['--config', configPath, '--env-file', secrets, '--persist-to', state]
}

/**
 * Returns wrangler's flags for the application's own Worker, whose configuration it finds itself.
 */
async function prepareOwnWorker(project: Project, site: string | undefined) {
  if (site !== undefined) {
    return ['--assets', site]
  }

  // wrangler fails to start if its assets folder does not exist.
  mkdirSync(await project.builtFolder('serve'), { recursive: true })
  return []
}

/** Starts `wrangler dev`, and resolves once the Worker responds to requests. */
async function startInWrangler(
  project: Project,
  port: number,
  flags: readonly string[],
): Promise<LocalEdge> {
  const args = [...flags, '--port', `${port}`, '--show-interactive-dev-session=false']
  const tool = startTool(project, 'wrangler', args, EDGE_NOISE)
  const failed = tool.ended.then(throwEdgeStopped)

  for (;;) {
    // The request fails until wrangler listens.
    const request = fetch(`http://localhost:${port}/edge/`).catch(() => undefined)
    const response = await Promise.race([failed, request])
    if (response !== undefined) {
      return { port, ...tool }
    }

    await sleep(WORKER_CHECK_MS)
  }
}

/**
 * wrangler's lines about bindings and the edge's requests. There are so many that they would hide
 * the application's own output.
 */
const EDGE_NOISE =
  /^(?:env\.\w+ |Binding +Resource|Your Worker has access|\[wrangler:\w+\] [A-Z]+ \/edge\/\S* [1-4])/

/**
 * Bundles an application's functions together with the edge, so that `--cloud` can run both in the
 * simulated platform. Only the edge's bindings exist there. `site` is the folder of the built site,
 * if there is one.
 */
async function buildForCloud(project: Project, site?: string): Promise<EdgeBuild> {
  const { configPath, runtimeConfig: config } = await writeWorker(
    project,
    project.ensureWorkFolder('dev'),
    site,
  )
  const folder = dirname(configPath)
  const packaged = packagedBuild()

  // wrangler bundles a deployment with this copy of esbuild, and with the same conditions.
  const require = createRequire(project.resolveTool('wrangler/package.json'))
  const esbuild: typeof import('esbuild') = require('esbuild')
  const bundling = esbuild.build({
    entryPoints: [join(folder, config.main)],
    bundle: true,
    write: false,
    format: 'cjs',
    target: 'es2024',
    conditions: ['workerd', 'worker', 'browser'],
    external: ['cloudflare:workers', 'node:*'],
  })

  const { outputFiles } = await bundling.catch((error) => {
    // esbuild has printed the errors in the sources, but not a failure of its own.
    if (!Array.isArray(error.errors)) {
      throw error
    }

    throw new CommandError('The functions could not be bundled.', 'Fix the errors above.')
  })

  return {
    ...packaged,
    config: { ...packaged.config, compatibility_flags: config.compatibility_flags },
    edgeSource: outputFiles.map(({ text }) => text).join(''),
    assetsFolder: join(folder, config.assets.directory),
  }
}

/**
 * Runs the `dev` command of a tool, and prints its output except for the lines that match `hidden`.
 */
export function startTool(
  project: Project,
  tool: 'vite' | 'wrangler',
  options: readonly string[],
  hidden?: RegExp,
) {
  const script = join(project.findToolPackage(tool), 'bin', `${tool}.js`)
  const child = spawn(process.execPath, [script, 'dev', ...options], {
    cwd: project.folder,
    stdio: ['inherit', hidden ? 'pipe' : 'inherit', 'pipe'],
  })

  // When wrangler 4.173 is told to stop, it exits without stopping its esbuild, which soon dies
  // with a dump of its goroutines. That process inherits stderr, so we give the tool a pipe that
  // closes when we exit, instead of our terminal.
  child.stderr?.pipe(process.stderr)

  if (child.stdout !== null) {
    createInterface(child.stdout).on('line', (line) => {
      if (!hidden?.test(stripVTControlCharacters(line))) {
        say(line)
      }
    })
  }

  const ended = new Promise<void>((resolve) => child.once('exit', () => resolve()))
  const stop = () => {
    child.kill()
    return ended
  }
  process.once('exit', stop)

  return { ended, stop }
}
