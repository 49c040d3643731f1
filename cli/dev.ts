// `npx waypost dev` runs the edge, its dashboard and the application on this machine.
//
// The project decides what runs the edge:
//
// - With `--cloud`, Miniflare runs it inside a simulation of Cloudflare.
// - An application's own Worker is left to one tool if that tool can run all of it: Vite with
//   Cloudflare's plugin, or wrangler if there is no page. We then start nothing else.
// - Without a built site, functions or a wrangler configuration, it runs in bare workerd.
// - Otherwise, wrangler runs it.
//
// If the application has a page and no built site is given, Vite serves it in front of the edge.

import { spawn } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import { buildForCloud } from './cloud-build.ts'
import { CommandError } from './command-error.ts'
import { type Page, servePage } from './dev-page.ts'
import { DEV_VARS, ensureDevVars, readDevVars } from './dev-vars.ts'
import { type LocalEdge, startLocalEdge } from './local-edge.ts'
import { startMiniflareEdge } from './miniflare-edge.ts'
import { say } from './output.ts'
import { choosePort } from './ports.ts'
import type { Project } from './project.ts'
import { stopSignal } from './stop-signal.ts'
import { addDashboardToOwnWorker, readSettings, writeWorker } from './worker-config.ts'

const WORKER_CHECK_MS = 200
const METERS_EVERY_MS = 10_000

export interface DevOptions {
  /** A built site to serve the way a deploy would. If it is undefined, Vite serves the sources. */
  readonly folder: string | undefined
  /** The port of the address that the developer opens. */
  readonly port: number | undefined
  /** The edge has a port of its own while Vite serves the application. */
  readonly edgePort: number | undefined
  /** Lets other devices on the network open the application. */
  readonly isShared: boolean
  /** Runs the edge in the production-like mode. */
  readonly isCloud: boolean
}

export async function dev(project: Project, options: DevOptions): Promise<void> {
  const { folder, isShared, isCloud } = options
  const site = folder && project.site(folder)
  const usesVite = site === undefined && project.hasPage

  if (isCloud && project.hasWorker) {
    throw new CommandError(
      '`--cloud` cannot serve a Worker of your own.',
      'Run it in an empty folder, and connect your application to the URL that it prints.',
    )
  }

  if (ensureDevVars(project.folder)) {
    say(`The secrets of the local edge are in ${DEV_VARS}, which .gitignore keeps out of git.`)
  }

  if (project.hasWorker) {
    await addDashboardToOwnWorker(project, site)
  }

  const stopped = stopSignal()
  const canOneToolRunAll = project.hasWorkerPlugin || !project.hasPage
  if (project.hasWorker && site === undefined && canOneToolRunAll) {
    const tool = startOwnWorker(project, options)
    await Promise.race([stopped, tool.ended])
    return tool.stop()
  }

  const { pagePort, edgePort } = await choosePorts(options, usesVite)

  // Behind Vite, other devices need no direct access to the edge.
  const starting = startEdge(project, edgePort, site, { isCloud, isShared: isShared && !usesVite })
  const edge = await Promise.race([stopped, starting])
  if (!edge) {
    return // We were told to stop while the edge was starting.
  }

  const origin = `http://localhost:${edge.port}`
  const page = usesVite ? await servePage(project, origin, pagePort, isShared) : undefined
  const hasApp = project.hasWorker || project.hasSiteOrFunctions(site)
  const appAtEdge = hasApp ? { url: `${origin}/`, elsewhere: [] } : undefined
  printAddresses(`${origin}/edge`, page ?? appAtEdge)

  await Promise.race([stopped, edge.ended.then(reportCrash)])
  await Promise.all([page?.close(), edge.stop()])
}

/** Leaves the whole application to Vite with Cloudflare's plugin, or to wrangler. */
function startOwnWorker(project: Project, { port, isShared }: DevOptions) {
  const flags = port === undefined ? [] : ['--port', `${port}`]
  if (!project.hasWorkerPlugin) {
    return startTool(project, 'wrangler', flags)
  }

  return startTool(project, 'vite', isShared ? [...flags, '--host'] : flags)
}

/** Without a `pagePort`, Vite chooses one itself. */
async function choosePorts({ port, edgePort }: DevOptions, usesVite: boolean) {
  if (!usesVite) {
    return { pagePort: undefined, edgePort: await choosePort('--port', port ?? edgePort) }
  }

  const pagePort = port === undefined ? undefined : await choosePort('--port', port)
  return { pagePort, edgePort: await choosePort('--edge-port', edgePort, { reserved: pagePort }) }
}

async function startEdge(
  project: Project,
  port: number,
  site: string | undefined,
  { isCloud, isShared }: Pick<DevOptions, 'isCloud' | 'isShared'>,
): Promise<LocalEdge> {
  if (isCloud) {
    return startCloudEdge(project, port, site)
  }

  // Bare workerd starts much faster than wrangler, but our launcher knows only the edge's bindings.
  const isEdgeAlone = !project.hasSiteOrFunctions(site) && project.wranglerConfig === undefined
  if (isEdgeAlone) {
    return startBuiltEdge(project, port)
  }

  return startWrangler(project, port, await wranglerOptions(project, site, isShared))
}

function reportCrash(): never {
  throw new CommandError(
    'The local edge has stopped.',
    'See its output above for the cause. Start it again with `npx waypost dev`.',
  )
}

function printAddresses(edge: string, page: Omit<Page, 'close'> | undefined): void {
  const admin = 'admin      The dashboard asks for the ADMIN_TOKEN in .dev.vars.'
  const lines =
    page === undefined
      ? [`dashboard  ${edge}/`, admin, `your code  connect('${edge}')`]
      : [
          `your app   ${page.url}   Open it in two tabs.`,
          ...page.elsewhere.map(
            (url) =>
              `           ${url}   On other devices. Without HTTPS, identities, passwords and the camera do not work there.`,
          ),
          `dashboard  ${page.url}edge/`,
          admin,
          `your code  connect('/edge') in the app, and connect('${edge}') elsewhere`,
        ]

  say(`\nWaypost is running.\n\n  ${lines.join('\n  ')}\n\nPress Ctrl-C to stop.`)
}

function startBuiltEdge(project: Project, port: number): Promise<LocalEdge> {
  const wrangler = dirname(project.resolve('wrangler/package.json'))

  // This is where `wrangler dev --persist-to` keeps objects, so the data survives when the
  // application gains functions.
  const stateFolder = join(project.workFolder('state'), 'v3', 'do')
  const vars = readDevVars(project.folder)
  return startLocalEdge({ project: wrangler, port, stateFolder, name: project.name, vars })
}

async function startCloudEdge(project: Project, port: number, site?: string): Promise<LocalEdge> {
  // .dev.vars makes clients report every few seconds. We omit that setting, so that the meters show
  // what a deployment would be billed.
  const { REPORT_EVERY_MS: _, ...local } = readDevVars(project.folder)
  const { vars = {} } = await readSettings(project)
  const { controls, close } = await startMiniflareEdge({
    ...(project.hasSiteOrFunctions(site) && { build: await buildForCloud(project, site) }),
    port,
    stateFolder: project.workFolder('state'),
    vars: { ...(vars as Record<string, string>), ...local },
    cloud: { evictionsPerSecond: 0.3 },
  })

  let lastPrinted = ''
  const timer = setInterval(async () => {
    const { workerRequests, objectRequests, rowsWritten } = await controls.meters()
    const line = `Billed so far: ${workerRequests} Worker requests, ${Math.ceil(objectRequests)} object requests, ${rowsWritten} rows written\n`
    if (line !== lastPrinted) {
      process.stdout.write(line)
    }

    lastPrinted = line
  }, METERS_EVERY_MS)

  const stop = () => {
    clearInterval(timer)
    return close()
  }

  // Miniflare restarts workerd if it crashes.
  return { port, ended: new Promise(() => {}), stop }
}

async function wranglerOptions(
  project: Project,
  site: string | undefined,
  isShared: boolean,
): Promise<string[]> {
  const shared = isShared ? ['--ip', '0.0.0.0'] : []
  if (!project.hasWorker) {
    const { path } = await writeWorker(project, project.workFolder('dev'), site)
    const secrets = join(project.folder, DEV_VARS)
    const state = project.workFolder('state')
    return [...shared, '--config', path, '--env-file', secrets, '--persist-to', state]
  }

  if (site !== undefined) {
    return [...shared, '--assets', site]
  }

  // wrangler fails to start if its assets folder does not exist.
  mkdirSync(await project.builtFolder('serve'), { recursive: true })
  return shared
}

/** Starts `wrangler dev`, and resolves once the Worker responds to requests. */
async function startWrangler(
  project: Project,
  port: number,
  options: readonly string[],
): Promise<LocalEdge> {
  const args = [...options, '--port', `${port}`, '--show-interactive-dev-session=false']
  const tool = startTool(project, 'wrangler', args, EDGE_NOISE)
  const failed = tool.ended.then(reportCrash)

  for (;;) {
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
 * Runs the `dev` command of a tool, and prints its output except for the lines that match `hidden`.
 */
function startTool(
  project: Project,
  tool: 'vite' | 'wrangler',
  options: readonly string[],
  hidden?: RegExp,
) {
  const script = join(dirname(project.resolve(`${tool}/package.json`)), 'bin', `${tool}.js`)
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
