// Starts the edge of `npx waypost dev` in Miniflare, in bare workerd or with wrangler.

import { mkdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { buildForCloud } from './cloud-build.ts'
import { CommandError } from './command-error.ts'
import { startTool } from './dev-tool.ts'
import { DEV_VARS, readDevVars } from './dev-vars.ts'
import { type LocalEdge, startLocalEdge } from './local-edge.ts'
import { startMiniflareEdge } from './miniflare-edge.ts'
import type { Project } from './project.ts'
import { writeWorker } from './worker-config.ts'
import { readSettings } from './wrangler-config.ts'

const WORKER_CHECK_MS = 200
const METERS_EVERY_MS = 10_000

export interface EdgeMode {
  /** Runs the edge inside a simulation of Cloudflare. */
  readonly isCloud: boolean
  /** Lets other devices on the network reach the edge directly. */
  readonly isShared: boolean
}

/** `site` is the folder of a built site, which is then served along with the edge. */
export async function startEdge(
  project: Project,
  port: number,
  site: string | undefined,
  { isCloud, isShared }: EdgeMode,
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

export function reportCrash(): never {
  throw new CommandError(
    'The local edge has stopped.',
    'See its output above for the cause. Start it again with `npx waypost dev`.',
  )
}

function startBuiltEdge(project: Project, port: number): Promise<LocalEdge> {
  const wrangler = dirname(project.resolve('wrangler/package.json'))

  // This is where `wrangler dev --persist-to` keeps objects, so the data survives when the
  // application gains functions.
  const stateFolder = join(project.workFolder('state'), 'v3', 'do')
  const vars = readDevVars(project.folder)
  return startLocalEdge({ resolveFrom: wrangler, port, stateFolder, name: project.name, vars })
}

async function startCloudEdge(project: Project, port: number, site?: string): Promise<LocalEdge> {
  // .dev.vars makes clients report every few seconds. We omit that setting, so that the meters show
  // what a deployment would be billed.
  const { REPORT_EVERY_MS: _, ...devVars } = readDevVars(project.folder)
  const { vars = {} } = await readSettings(project)
  const { controls, close } = await startMiniflareEdge({
    ...(project.hasSiteOrFunctions(site) && { build: await buildForCloud(project, site) }),
    port,
    stateFolder: project.workFolder('state'),
    vars: { ...(vars as Record<string, string>), ...devVars },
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
  const hostFlags = isShared ? ['--ip', '0.0.0.0'] : []
  if (!project.hasWorker) {
    const { path } = await writeWorker(project, project.workFolder('dev'), site)
    const secrets = join(project.folder, DEV_VARS)
    const state = project.workFolder('state')
    return [...hostFlags, '--config', path, '--env-file', secrets, '--persist-to', state]
  }

  if (site !== undefined) {
    return [...hostFlags, '--assets', site]
  }

  // wrangler fails to start if its assets folder does not exist.
  mkdirSync(await project.builtFolder('serve'), { recursive: true })
  return hostFlags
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
