// A company's deployment: an edge, and the app's server with its login
// handler. That comes from the packed package, as do the page and the colleagues' clients.

import { execFileSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readdirSync, symlinkSync } from 'node:fs'
import { createServer, type IncomingMessage } from 'node:http'
import { createRequire } from 'node:module'
import type { AddressInfo } from 'node:net'
import { basename, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { pathToFileURL } from 'node:url'
import { build, type Plugin } from 'esbuild'
import type { Backend, LoginAccess } from '../../client/features/server/index.ts'
import type { Waypost } from '../../client/index.ts'
import { browserBundle } from '../../scripts/bundle.ts'
import { root } from '../../scripts/paths.ts'
import { temporaryFolder } from '../support/platforms/programs.ts'

/** The package's entry points, by the source file that has their types. */
const ENTRY_POINTS: Readonly<Record<string, string>> = {
  'client/index.ts': 'waypost',
  'client/attachments.ts': 'waypost/attachments',
  'client/users.ts': 'waypost/users',
  'client/features/documents/index.ts': 'waypost/documents',
  'client/features/documents/feeds/index.ts': 'waypost/feeds',
}

export type Sdk = typeof import('../../cli/test-edge.ts') &
  typeof import('../../client/node.ts') &
  typeof import('../../client/attachments.ts') &
  typeof import('../../client/features/server/index.ts') &
  typeof import('../../client/features/documents/index.ts') &
  typeof import('../../client/features/documents/feeds/index.ts')

const NODE_ENTRY_POINTS = ['test', 'node', 'attachments', 'server', 'documents', 'feeds']

type Secrets = Record<'TOKEN_SECRET' | 'IDENTITY_SECRET', string>

export class Company<Edge extends { readonly url: string } = { readonly url: string }> {
  readonly sdk: Sdk
  readonly edge: Edge
  readonly backend: Backend
  /** The app's database: the rooms that each user may enter, besides the team's and the board. */
  readonly grants = new Map<string, string[]>()
  /** Where the app's page and its login handler are served. */
  origin = ''
  readonly #folder: string

  private constructor(sdk: Sdk, edge: Edge, backend: Backend, folder: string) {
    this.sdk = sdk
    this.edge = edge
    this.backend = backend
    this.#folder = folder
  }

  /** Everything that this starts ends with `stack`, as the caller's edge must. */
  static async start<Edge extends { readonly url: string }>(
    stack: AsyncDisposableStack,
    tarball: string,
    startEdge: (sdk: Sdk, secrets: Secrets) => Promise<Edge>,
  ): Promise<Company<Edge>> {
    const folder = temporaryFolder(stack)
    const resolve = install(tarball, folder)
    const modules = NODE_ENTRY_POINTS.map((name) => resolve(`waypost/${name}`))
    const sdk: Sdk = Object.assign(
      {},
      ...(await Promise.all(modules.map((path) => import(pathToFileURL(path).href)))),
    )

    const secrets = { TOKEN_SECRET: randomUUID(), IDENTITY_SECRET: randomUUID() }
    const edge = await startEdge(sdk, secrets)

    const company = new Company(sdk, edge, sdk.createBackend(secrets, { edge: edge.url }), folder)
    await company.#serve(stack, await bundlePage(resolve))
    return company
  }

  /** The path of the login handler for a new session of this user. */
  static authPath(userId: string, loggedInAt = new Date()): string {
    return `/api/waypost?user=${userId}&since=${loggedInAt.getTime()}`
  }

  /** The address of the app on one device. Each has its own login and its own IP address. */
  newDeviceUrl(userId: string, loggedInAt = new Date()): string {
    const query = new URLSearchParams({
      edge: this.edge.url,
      auth: Company.authPath(userId, loggedInAt),
    })
    return `${this.origin}/?${query}`
  }

  /** Runs the work as a colleague, in Node and on a new device. */
  async asUser<Result>(userId: string, work: (waypost: Waypost) => Promise<Result>) {
    const waypost = this.sdk.createClient({
      edge: this.edge.url,
      auth: this.origin + Company.authPath(userId),
      directory: mkdtempSync(join(this.#folder, 'device-')),
      relayOnly: true,
    })

    return work(waypost).finally(() => waypost.close())
  }

  async #serve(stack: AsyncDisposableStack, scripts: ReadonlyMap<string, string>): Promise<void> {
    const server = createServer(async (request, response) => {
      const answer = await this.#answer(request, scripts).catch((error) => {
        console.error(error)
        return new Response(null, { status: 500 })
      })

      response.writeHead(answer.status, Object.fromEntries(answer.headers))
      response.end(await answer.text())
    })

    await once(server.listen(0, '127.0.0.1'), 'listening')
    stack.defer(() => void server.close().closeAllConnections())
    this.origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  }

  async #answer(request: IncomingMessage, scripts: ReadonlyMap<string, string>): Promise<Response> {
    const url = new URL(request.url ?? '', this.origin)

    if (url.pathname === '/api/waypost') {
      const headers = { 'Content-Type': request.headers['content-type'] ?? '' }
      const login = new Request(url, { method: 'POST', headers, body: await text(request) })
      return this.backend.authorize(login, this.#findAccess(url.searchParams))
    }

    const script = scripts.get(url.pathname.slice(1))
    return script === undefined
      ? new Response(PAGE, { headers: { 'Content-Type': 'text/html' } })
      : new Response(script, { headers: { 'Content-Type': 'text/javascript' } })
  }

  /** The query stands in for a session's cookie. */
  #findAccess(session: URLSearchParams): LoginAccess {
    const userId = session.get('user') ?? ''

    return {
      userId,
      loggedInAt: new Date(Number(session.get('since'))),
      rooms: [...(this.grants.get(userId) ?? []), 'team', 'board'],
      knownUsers: (id) => /^(colleague|newcomer)-\d+$/.test(id),
    }
  }
}

const PAGE = '<!doctype html><body><script type="module" src="page.js"></script>'

/** Unpacks the package beside links to our dependencies. Returns the folder's `resolve`. */
function install(tarball: string, folder: string): (specifier: string) => string {
  const modules = join(folder, 'node_modules')
  mkdirSync(join(modules, 'waypost'), { recursive: true })
  execFileSync('tar', ['xzf', tarball, '-C', join(modules, 'waypost'), '--strip-components=1'])

  for (const name of readdirSync(join(root, 'node_modules'))) {
    symlinkSync(join(root, 'node_modules', name), join(modules, name))
  }

  return createRequire(join(folder, 'app.js')).resolve
}

/** The page imports our sources for their types, and gets the package's files in their place. */
async function bundlePage(resolve: (specifier: string) => string): Promise<Map<string, string>> {
  const usePackage: Plugin = {
    name: 'use the package',
    setup: (bundler) =>
      bundler.onResolve({ filter: /^\.\.\/\.\.\/client\/.*\.ts$/ }, ({ path }) => ({
        path: resolve(ENTRY_POINTS[path.slice('../../'.length)] as string),
      })),
  }

  const { outputFiles } = await build({
    ...browserBundle,
    entryPoints: [join(import.meta.dirname, 'page.ts')],
    plugins: [usePackage],
    outdir: 'bundled',
    write: false,
  })

  return new Map(outputFiles.map(({ path, text }) => [basename(path), text]))
}
