// `npx waypost dev` runs the edge, its dashboard and the application on this machine, in one of
// three ways. `chooseMode` picks among them.

import { DEV_VARS, ensureDevVars } from '../dev-vars.ts'
import { choosePort } from '../ports.ts'
import type { Project } from '../project.ts'
import { stopSignal } from '../stop-signal.ts'
import { CommandError, say } from '../terminal.ts'
import { addDashboardToOwnWorker } from '../worker/assets.ts'
import { type LocalEdge, startEdge, startTool, throwEdgeStopped } from './dev-edge.ts'
import { servePage } from './dev-page.ts'

export interface DevOptions {
  /** A built site to serve the way a deploy would. If it is undefined, Vite serves the sources. */
  readonly folder: string | undefined
  /** The port of the address that the developer opens. */
  readonly port: number | undefined
  /** The edge has a port of its own while Vite serves the application. */
  readonly edgePort: number | undefined
  /** Lets other devices on the network open the application. This needs Vite. */
  readonly isShared: boolean
  /** Runs the edge inside a simulation of Cloudflare. */
  readonly isCloud: boolean
}

type Mode =
  /**
   * The application has its own Worker, which includes the edge, and one tool can run all of it.
   */
  | { readonly kind: 'singleTool'; readonly tool: 'vite' | 'wrangler' }
  /** Vite serves the application's sources, and passes the edge's requests on to it. */
  | { readonly kind: 'viteInFront' }
  /**
   * The edge's server also serves the built site and the application's routes, if there are any.
   */
  | { readonly kind: 'edgeServer' }

interface AppUrls {
  readonly url: string
  /** The URLs at which other devices can reach the application. */
  readonly networkUrls: readonly string[]
}

export async function dev(project: Project, options: DevOptions): Promise<void> {
  const builtSite =
    options.folder === undefined ? undefined : project.requireSiteFolder(options.folder)

  if (options.isCloud && project.hasOwnWorker) {
    throw new CommandError(
      '`--cloud` cannot serve a Worker of your own.',
      'Run it in an empty folder, and connect your application to the URL that it prints.',
    )
  }

  // Vite passes on only the routes of the edge and the application. The other servers would also
  // expose their development tools, such as wrangler's browser for all stored data.
  const mode = chooseMode(project, builtSite)
  if (options.isShared && !usesVite(mode)) {
    throw new CommandError(
      '`--host` works only while Vite serves your application.',
      'Run it in a folder with an index.html, and do not name a built site. Or share a deployment: `npx waypost deploy --temporary`.',
    )
  }

  const hasCreatedSecrets = ensureDevVars(project.folder)
  if (hasCreatedSecrets) {
    say(`The secrets of the local edge are in ${DEV_VARS}, which .gitignore keeps out of git.`)
  }

  if (project.hasOwnWorker) {
    await addDashboardToOwnWorker(project, builtSite)
  }

  switch (mode.kind) {
    case 'singleTool':
      return runSingleTool(project, mode.tool, options)

    case 'viteInFront':
      return runViteInFront(project, options)

    case 'edgeServer':
      return runEdgeServer(project, builtSite, options)
  }
}

function chooseMode(project: Project, builtSite: string | undefined): Mode {
  if (builtSite !== undefined) {
    return { kind: 'edgeServer' }
  }

  // With Cloudflare's plugin, Vite runs the Worker too.
  if (project.hasOwnWorker && project.hasWorkerPlugin) {
    return { kind: 'singleTool', tool: 'vite' }
  }

  if (project.hasPage) {
    return { kind: 'viteInFront' }
  }

  return project.hasOwnWorker ? { kind: 'singleTool', tool: 'wrangler' } : { kind: 'edgeServer' }
}

function usesVite(mode: Mode): boolean {
  return mode.kind === 'viteInFront' || (mode.kind === 'singleTool' && mode.tool === 'vite')
}

async function runSingleTool(
  project: Project,
  name: 'vite' | 'wrangler',
  { port, isShared }: DevOptions,
): Promise<void> {
  const stopped = stopSignal()
  const portFlags = port === undefined ? [] : ['--port', `${port}`]
  const hostFlags = isShared ? ['--host'] : []
  const tool = startTool(project, name, [...portFlags, ...hostFlags])

  await Promise.race([stopped, tool.ended])
  await tool.stop()
}

async function runViteInFront(project: Project, options: DevOptions): Promise<void> {
  const { port, isShared, isCloud } = options
  const stopped = stopSignal()

  // Without a port, Vite chooses one itself.
  const vitePort = port === undefined ? undefined : await choosePort('--port', port)
  const edgePort = await choosePort('--edge-port', options.edgePort, { reserved: vitePort })

  const starting = startEdge(project, edgePort, undefined, { isCloud })
  const edge = await unlessStopped(starting, stopped)
  if (edge === undefined) {
    return
  }

  const origin = `http://localhost:${edge.port}`
  const viteServer = await servePage(project, origin, { port: vitePort, isShared })
  printAddresses(`${origin}/edge`, viteServer)

  await Promise.race([stopped, edge.ended.then(throwEdgeStopped)])
  await Promise.all([viteServer.close(), edge.stop()])
}

async function runEdgeServer(
  project: Project,
  builtSite: string | undefined,
  options: DevOptions,
): Promise<void> {
  const stopped = stopSignal()
  const port = await choosePort('--port', options.port ?? options.edgePort)

  const edge = await unlessStopped(startEdge(project, port, builtSite, options), stopped)
  if (edge === undefined) {
    return
  }

  const origin = `http://localhost:${edge.port}`
  const hasApp = project.hasOwnWorker || project.hasSiteOrFunctions(builtSite)
  printAddresses(`${origin}/edge`, hasApp ? { url: `${origin}/`, networkUrls: [] } : undefined)

  await Promise.race([stopped, edge.ended.then(throwEdgeStopped)])
  await edge.stop()
}

/**
 * Resolves to undefined if the user stops the command first. The half-started edge needs no
 * cleanup, because this process then exits, and kills its child processes as it does.
 */
function unlessStopped(
  starting: Promise<LocalEdge>,
  stopped: Promise<void>,
): Promise<LocalEdge | undefined> {
  return Promise.race([stopped.then(() => undefined), starting])
}

function printAddresses(edge: string, app: AppUrls | undefined): void {
  const lines = app === undefined ? describeEdge(edge) : describeApp(edge, app)
  say(`\nWaypost is running.\n\n  ${lines.join('\n  ')}\n\nPress Ctrl-C to stop.`)
}

const ADMIN_LINE = 'admin      The dashboard asks for the ADMIN_TOKEN in .dev.vars.'
const OTHER_DEVICES_NOTE =
  'On other devices. Without HTTPS, identities, passwords and the camera do not work there.'

function describeEdge(edge: string): string[] {
  return [`dashboard  ${edge}/`, ADMIN_LINE, `your code  createClient({ edge: '${edge}' })`]
}

function describeApp(edge: string, app: AppUrls): string[] {
  return [
    `your app   ${app.url}   Open it in two tabs.`,
    ...app.networkUrls.map((url) => `           ${url}   ${OTHER_DEVICES_NOTE}`),
    `dashboard  ${app.url}edge/`,
    ADMIN_LINE,
    `your code  createClient({ edge: '/edge' }) in the app, and '${edge}' elsewhere`,
  ]
}
