// Serves the application's sources with Vite for `npx waypost dev`, and routes requests the way a
// deployment would.

import { existsSync } from 'node:fs'
import { type IncomingMessage, request, type ServerResponse } from 'node:http'
import { join } from 'node:path'
import { DEV_VARS } from '../dev-vars.ts'
import type { Project, Vite } from '../project.ts'
import { say } from '../terminal.ts'

/**
 * Files that Vite must not serve. By default it would, and with `--host` anyone on the local
 * network could read them.
 */
const SECRET_FILES = [`${DEV_VARS}*`, '**/.waypost/**', '**/.wrangler/**']

export interface PageServer {
  readonly url: string
  /** The URLs at which other devices can reach the page. */
  readonly networkUrls: readonly string[]
  close(): Promise<void>
}

/**
 * Serves the application with Vite. Vite proxies `/edge` to the edge, and `/api/` to the
 * application's own Worker or functions.
 */
export async function servePage(
  project: Project,
  edgeUrl: string,
  { port, isShared }: { readonly port: number | undefined; readonly isShared: boolean },
): Promise<PageServer> {
  const vite = await project.importVite()
  const { root, server: defaults } = await vite.resolveConfig({ root: project.folder }, 'serve')

  // An application's own Worker does its own routing.
  const functionsUrl = project.functionsPath === undefined ? undefined : edgeUrl
  const routing = project.hasOwnWorker
    ? {}
    : { appType: 'mpa', plugins: [devRoutes(root, functionsUrl)] }
  const address = port === undefined ? {} : { port, strictPort: true }

  const server = await vite.createServer({
    root: project.folder,
    clearScreen: false,
    logLevel: 'warn',
    customLogger: quietLogger(vite),
    ...routing,
    server: {
      host: isShared,
      ...address,
      fs: { deny: [...defaults.fs.deny, ...SECRET_FILES] },
      proxy: proxyRules(project, edgeUrl),
    },
  })

  await server.listen()
  const { local = [], network = [] } = server.resolvedUrls ?? {}
  return { url: local[0] ?? '', networkUrls: network, close: () => server.close() }
}

/** Closing a tab resets its socket, for which Vite's own logger would print two stack traces. */
function quietLogger(vite: Vite) {
  const logger = vite.createLogger('warn', { allowClearScreen: false })
  const logError = logger.error.bind(logger)

  logger.error = (message, options) => {
    if (!/ws proxy.*(?:ECONNRESET|EPIPE)/s.test(message)) {
      logError(message, options)
    }
  }

  return logger
}

function proxyRules(project: Project, edgeUrl: string) {
  const paths = ['^/edge($|[/?])']
  if (project.hasOwnWorker || project.functionsPath !== undefined) {
    paths.push('/api/')
  }

  if (project.hasOwnWorker) {
    paths.push('/parties/')
  }

  return Object.fromEntries(paths.map((path) => [path, { target: edgeUrl, ws: true }]))
}

type Middleware = (incoming: IncomingMessage, response: ServerResponse, next: () => void) => void

/**
 * Returns a plugin that makes Vite's development server route requests as a deployment would. A
 * request is served from a matching file, or by the Worker if no file matches. A page load that
 * neither handles gets 404.html or index.html. `functionsUrl` is the address of the application's
 * functions, if it has any.
 */
function devRoutes(folder: string, functionsUrl: string | undefined) {
  const hasFile = (path: string) => existsSync(join(folder, path))
  const route: Middleware = (incoming, response, next) => {
    const { pathname, search } = new URL(incoming.url ?? '/', 'http://localhost')

    // Vite serves HTML pages after this middleware, and has already appended the extension.
    if (pathname.endsWith('.html') && hasFile(pathname)) {
      return next()
    }

    const isPageLoad =
      incoming.method === 'GET' && incoming.headers.accept?.includes('text/html') === true
    const isApiPath = /^\/(api|auth)(\/|$)/.test(pathname)
    const wantsPage = isPageLoad && !isApiPath

    const serveFallback = () => {
      const page = ['/404.html', '/index.html'].find(hasFile)
      if (wantsPage && page !== undefined) {
        incoming.url = page + search
      }

      next()
    }

    if (functionsUrl === undefined) {
      serveFallback()
    } else {
      forwardToFunctions(functionsUrl, incoming, response, wantsPage ? serveFallback : undefined)
    }
  }

  return {
    name: 'waypost-routes',
    // Returning a function makes Vite install our middleware after its own static file handler.
    configureServer(server: { readonly middlewares: { use(middleware: Middleware): void } }) {
      return () => server.middlewares.use(route)
    },
  }
}

/**
 * Passes a request to the application's functions. If they have no such route, and no error page of
 * their own, `onNotFound` may answer instead.
 */
function forwardToFunctions(
  functionsUrl: string,
  incoming: IncomingMessage,
  response: ServerResponse,
  onNotFound: (() => void) | undefined,
): void {
  const { url: path, method, headers } = incoming
  const forwarded = request(functionsUrl, { path, method, headers }, (answer) => {
    const isHtml = answer.headers['content-type']?.startsWith('text/html')
    if (answer.statusCode === 404 && !isHtml && onNotFound !== undefined) {
      answer.resume().on('end', onNotFound)
      return
    }

    response.writeHead(answer.statusCode ?? 502, answer.headers)
    answer.pipe(response)
  })

  forwarded.on('error', ({ message }) => {
    say(`The functions did not answer ${method} ${path}: ${message}`)

    if (response.headersSent) {
      response.destroy()
    } else {
      response.writeHead(502).end()
    }
  })

  incoming.pipe(forwarded)
}
