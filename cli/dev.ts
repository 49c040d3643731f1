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

import { CommandError } from './command-error.ts'
import { reportCrash, startEdge } from './dev-edge.ts'
import { type Page, servePage } from './dev-page.ts'
import { startTool } from './dev-tool.ts'
import { DEV_VARS, ensureDevVars } from './dev-vars.ts'
import { say } from './output.ts'
import { choosePort } from './ports.ts'
import type { Project } from './project.ts'
import { stopSignal } from './stop-signal.ts'
import { addDashboardToOwnWorker } from './worker-config.ts'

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
  const site = folder === undefined ? undefined : project.site(folder)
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
  const edge = await Promise.race([stopped.then(() => 'stopped' as const), starting])
  if (edge === 'stopped') {
    return
  }

  const origin = `http://localhost:${edge.port}`
  const page = usesVite ? await servePage(project, origin, { port: pagePort, isShared }) : undefined
  const hasApp = project.hasWorker || project.hasSiteOrFunctions(site)
  const appAtEdge = hasApp ? { url: `${origin}/`, networkUrls: [] } : undefined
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

function printAddresses(edge: string, page: Omit<Page, 'close'> | undefined): void {
  const lines = page === undefined ? describeEdge(edge) : describeApp(edge, page)
  say(`\nWaypost is running.\n\n  ${lines.join('\n  ')}\n\nPress Ctrl-C to stop.`)
}

const ADMIN_LINE = 'admin      The dashboard asks for the ADMIN_TOKEN in .dev.vars.'
const OTHER_DEVICES_NOTE =
  'On other devices. Without HTTPS, identities, passwords and the camera do not work there.'

function describeEdge(edge: string): string[] {
  return [`dashboard  ${edge}/`, ADMIN_LINE, `your code  connect('${edge}')`]
}

function describeApp(edge: string, page: Omit<Page, 'close'>): string[] {
  return [
    `your app   ${page.url}   Open it in two tabs.`,
    ...page.networkUrls.map((url) => `           ${url}   ${OTHER_DEVICES_NOTE}`),
    `dashboard  ${page.url}edge/`,
    ADMIN_LINE,
    `your code  connect('/edge') in the app, and connect('${edge}') elsewhere`,
  ]
}
