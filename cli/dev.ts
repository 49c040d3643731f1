// `npx waypost dev` runs the edge, its dashboard and the application on this machine.

import { spawn } from 'node:child_process'
import { existsSync, mkdirSync } from 'node:fs'
import { type IncomingMessage, request, type ServerResponse } from 'node:http'
import { createServer } from 'node:net'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import { buildForCloud } from './cloud-build.ts'
import { CommandError } from './command-error.ts'
import { DEV_VARS, ensureDevVars, readDevVars } from './dev-vars.ts'
import { type LocalEdge, startLocalEdge } from './local-edge.ts'
import { startMiniflareEdge } from './miniflare-edge.ts'
import type { Project } from './project.ts'
import { onParentExit } from './tools.ts'
import { addDashboardToOwnWorker, readSettings, writeWorker } from './worker-config.ts'

type Middleware = (incoming: IncomingMessage, response: ServerResponse, next: () => void) => void

/**
 * Returns a plugin that makes Vite's development server route requests as a deployment would. A
 * request is served from a matching file, or by the Worker if no file matches. A page load that
 * neither handles gets 404.html or index.html. `worker` is the address of the application's
 * functions, if it has any.
 */
function devRoutes(folder: string, worker: string | undefined) {
  const has = (path: string) => existsSync(join(folder, path))
  const route: Middleware = (incoming, response, next) => {
    const { pathname, search } = new URL(incoming.url ?? '/', 'http://localhost')

    // Vite serves HTML pages after this middleware, and has already appended the extension.
    if (pathname.endsWith('.html') && has(pathname)) {
      return next()
    }

    const isPageLoad =
      incoming.method === 'GET' && incoming.headers.accept?.includes('text/html') === true
    const wantsPage = isPageLoad && !/^\/(api|auth)(\/|$)/.test(pathname)
    const servePage = () => {
      const page = ['/404.html', '/index.html'].find(has)
      if (wantsPage && page !== undefined) {
        incoming.url = page + search
      }

      next()
    }

    if (worker === undefined) {
      return servePage()
    }

    const { url: path, method, headers } = incoming
    const forwarded = request(worker, { path, method, headers }, (answer) => {
      const isHtml = answer.headers['content-type']?.startsWith('text/html')
      if (answer.statusCode === 404 && wantsPage && !isHtml) {
        answer.resume().on('end', servePage)
        return
      }

      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers))
    })

    incoming.pipe(forwarded).on('error', () => response.destroy())
  }

  return {
    name: 'waypost-routes',
    // Returning a function makes Vite install our middleware after its own static file handler.
    configureServer:
      (server: { readonly middlewares: { use(middleware: Middleware): void } }) => () =>
        server.middlewares.use(route),
  }
}

/** The default port, which all the examples connect to. */
const EDGE_PORT = 8787
const PORTS_TRIED_MAX = 20
const WORKER_CHECK_MS = 200
const METERS_EVERY_MS = 10_000
/**
 * Files that Vite must not serve. By default it would, and with `--host` anyone on the local
 * network could read them.
 */
const SECRET_FILES = [`${DEV_VARS}*`, '**/.waypost/**', '**/.wrangler/**']

export interface DevOptions {
  /** A built site to serve the way a deploy would. If it is undefined, Vite serves the sources. */
  readonly folder: string | undefined
  /** The port of the address that the developer opens. */
  readonly port: number | undefined
  /** The edge has a port of its own while Vite serves the application. */
  readonly edgePort: number | undefined
  readonly isShared: boolean
  /** Runs the edge in the production-like mode. */
  readonly isCloud: boolean
}

export async function dev(project: Project, chosen: DevOptions): Promise<void> {
  const { folder, port, isShared, isCloud } = chosen
  const site = folder && project.site(folder)
  const usesVite = site === undefined && project.hasPage

  // Bare workerd starts much faster than wrangler, but our launcher knows only the edge's bindings.
  const isBare = (site ?? project.functions ?? project.wranglerConfig) === undefined
  if (isCloud && project.hasWorker) {
    throw new CommandError(
      '`--cloud` cannot serve a Worker of your own.',
      'Run it in an empty folder, and connect your application to the URL that it prints.',
    )
  }

  if (ensureDevVars(project.folder)) {
    process.stdout.write(
      `The secrets of the local edge are in ${DEV_VARS}, which .gitignore keeps out of git.\n`,
    )
  }

  if (project.hasWorker) {
    await addDashboardToOwnWorker(project, site)
  }

  const stopped = stopSignal()
  if (project.hasWorker && site === undefined && (project.hasWorkerPlugin || !project.hasPage)) {
    const options = port === undefined ? [] : ['--port', `${port}`]
    if (project.hasWorkerPlugin && isShared) {
      options.push('--host')
    }

    const tool = startTool(project, project.hasWorkerPlugin ? 'vite' : 'wrangler', options)
    await Promise.race([stopped, tool.ended])
    return tool.stop()
  }

  const pagePort = usesVite ? port && (await choosePort('--port', port)) : undefined
  const edgePort = await (usesVite
    ? choosePort('--edge-port', chosen.edgePort, pagePort)
    : choosePort('--port', port ?? chosen.edgePort))
  const started =
    isCloud || isBare
      ? (isCloud ? startCloudEdge : startBuiltEdge)(project, edgePort, site)
      : startWrangler(
          project,
          edgePort,
          await wranglerOptions(project, site, isShared && !usesVite),
        )

  const edge = await Promise.race([stopped, started])
  if (!edge) {
    return
  }

  const origin = `http://localhost:${edge.port}`
  const page = usesVite ? await servePage(project, origin, pagePort, isShared) : undefined
  const hasApp = project.hasWorker || (site ?? project.functions) !== undefined
  print(`${origin}/edge`, page ?? (hasApp ? { url: `${origin}/`, elsewhere: [] } : undefined))
  await Promise.race([stopped, edge.ended.then(crashed)])
  await Promise.all([page?.close(), edge.stop()])
}

function crashed(): never {
  throw new CommandError(
    'The local edge has stopped.',
    'See its output above for the cause. Start it again with `npx waypost dev`.',
  )
}

function print(edge: string, page: Omit<Page, 'close'> | undefined): void {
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

  process.stdout.write(
    `\nWaypost is running.\n\n  ${lines.join('\n  ')}\n\nPress Ctrl-C to stop.\n`,
  )
}

interface Page {
  readonly url: string
  /** The URLs at which other devices can reach the page. */
  readonly elsewhere: readonly string[]
  close(): Promise<void>
}

/**
 * Serves the application with Vite. Vite proxies `/edge` to the edge, and `/api/` to the
 * application's own Worker or functions.
 */
async function servePage(
  project: Project,
  edge: string,
  port: number | undefined,
  isShared: boolean,
): Promise<Page> {
  const { createLogger, createServer, resolveConfig } = await project.vite()
  const { root, server: defaults } = await resolveConfig({ root: project.folder }, 'serve')
  const logger = createLogger('warn', { allowClearScreen: false })
  const logError = logger.error.bind(logger)

  // Closing a tab resets its socket, for which Vite would print two stack traces.
  logger.error = (message, options) => {
    if (!/ws proxy.*(?:ECONNRESET|EPIPE)/s.test(message)) {
      logError(message, options)
    }
  }

  const server = await createServer({
    root: project.folder,
    clearScreen: false,
    logLevel: 'warn',
    customLogger: logger,
    ...(!project.hasWorker && {
      appType: 'mpa',
      plugins: [devRoutes(root, project.functions && edge)],
    }),
    server: {
      host: isShared,
      ...(port && { port, strictPort: true }),
      fs: { deny: [...defaults.fs.deny, ...SECRET_FILES] },
      proxy: {
        '^/edge($|[/?])': { target: edge, ws: true },
        ...((project.hasWorker || project.functions) && { '/api/': { target: edge, ws: true } }),
        ...(project.hasWorker && { '/parties/': { target: edge, ws: true } }),
      },
    },
  })

  await server.listen()
  const { local = [], network = [] } = server.resolvedUrls ?? {}
  return { url: local[0] ?? '', elsewhere: network, close: () => server.close() }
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
  const hasApp = (site ?? project.functions) !== undefined
  const { controls, close } = await startMiniflareEdge({
    ...(hasApp && { build: await buildForCloud(project, site) }),
    port,
    stateFolder: project.workFolder('state'),
    vars: { ...(vars as Record<string, string>), ...local },
    cloud: { evictionsPerSecond: 0.3 },
  })

  let printed = ''
  const timer = setInterval(async () => {
    const { workerRequests, objectRequests, rowsWritten } = await controls.meters()
    const line = `Billed so far: ${workerRequests} Worker requests, ${Math.ceil(objectRequests)} object requests, ${rowsWritten} rows written\n`
    if (line !== printed) {
      process.stdout.write(line)
    }

    printed = line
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
    const [secrets, state] = [join(project.folder, DEV_VARS), project.workFolder('state')]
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
  const failed = tool.ended.then(crashed)
  const request = () => fetch(`http://localhost:${port}/edge/`).catch(() => sleep(WORKER_CHECK_MS))

  for (;;) {
    if (await Promise.race([failed, request()])) {
      return { port, ...tool }
    }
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
    createInterface(child.stdout).on(
      'line',
      (line) => hidden?.test(stripVTControlCharacters(line)) || process.stdout.write(`${line}\n`),
    )
  }

  const ended = new Promise<void>((resolve) => child.once('exit', () => resolve()))
  const stop = () => {
    child.kill()
    return ended
  }
  process.once('exit', stop)

  return { ended, stop }
}

/** Resolves when the process is told to stop, or when its parent exits. */
function stopSignal(): Promise<void> {
  return new Promise((resolve) => {
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
      process.once(signal, () => resolve())
    }

    onParentExit(resolve)
  })
}

/**
 * Returns the requested port, or the first free one from 8787. `reserved` is a port that Vite is
 * about to use.
 */
async function choosePort(
  option: string,
  requested: number | undefined,
  reserved?: number,
): Promise<number> {
  const first = requested ?? EDGE_PORT
  const last = requested ?? EDGE_PORT + PORTS_TRIED_MAX
  for (let port = first; port <= last; port++) {
    if (port !== reserved && (await isFree(port))) {
      return port
    }
  }

  throw new CommandError(
    requested === undefined
      ? `No port from ${first} to ${last} is free.`
      : `Port ${requested} is in use.`,
    `Choose another one with \`${option}\`.`,
  )
}

/**
 * Browsers resolve "localhost" to both an IPv4 and an IPv6 address, so the port must be free on
 * both.
 */
const isFree = async (port: number) =>
  (await canListen(port, '127.0.0.1')) && (await canListen(port, '::1'))

function canListen(port: number, host: string): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer()

    // After any other error the port counts as free, because listening on ::1 always fails on a
    // machine without IPv6.
    server.once('error', ({ code }: NodeJS.ErrnoException) =>
      resolve(code !== 'EADDRINUSE' && code !== 'EACCES'),
    )
    server.listen({ port, host, exclusive: true }, () => server.close(() => resolve(true)))
  })
}
