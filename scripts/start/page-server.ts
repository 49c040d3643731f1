// Answers the requests below /docs, /examples and /samples, which `npm start`'s Worker passes on.
//
// Preparing everything would delay the start, so each part is prepared on its first visit, behind a
// progress page. An example is built again when it is loaded after its sources have changed. We
// serve the built files ourselves, because Miniflare finds only assets that exist at its start.
// The documentation comes from a server of its own, to which we pass the requests on.

import { hash } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, globSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { extname, join, normalize } from 'node:path'
import { text } from 'node:stream/consumers'
import type { Hono } from 'hono'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { root } from '../paths.ts'
import { type Example, GALLERY } from './examples.ts'
import { Job, type JobCommand } from './job.ts'
import { type Destination, failurePage, galleryPage, progressPage } from './pages.ts'
import type { StartExtraEdge } from './samples/app.ts'

/** The documentation, or one example. */
interface Part extends Destination {
  readonly path: string
  readonly command: JobCommand
  /** Whether it is an example with a server, to which we send the visitor. */
  readonly hasServer?: boolean
  /** Patterns for the files that it is built from. A server watches its files itself. */
  readonly sources?: readonly string[]
}

const DOCS: Part = {
  path: '/docs/',
  section: 'Docs',
  title: 'the documentation',
  command: { script: 'start/serve-docs.ts', args: [] },
}

interface Reply {
  readonly status: number
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: string | Uint8Array
}

/** This file marks a complete build, and holds the version of its sources. */
const BUILD_MARKER = '.built'

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.css': 'text/css; charset=utf-8',
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.json': 'application/json',
  '.png': 'image/png',
  '.svg': 'image/svg+xml',
  '.wasm': 'application/wasm',
  '.webp': 'image/webp',
  '.woff2': 'font/woff2',
}

/** Starts the server on a free loopback port, and resolves to its origin. */
export async function startPageServer(
  folder: string,
  startExtraEdge: StartExtraEdge,
): Promise<string> {
  const site = new Site(folder)
  let samples: Promise<Hono> | undefined

  async function reply(request: IncomingMessage): Promise<Reply> {
    const { method = 'GET', url = '/' } = request
    if (!url.startsWith('/samples')) {
      return site.reply(request)
    }

    samples ??= import('./samples/app.ts').then(({ samplesApp }) => samplesApp(startExtraEdge))
    const app = await samples
    const response = await app.request(url, {
      method,
      headers: { 'Content-Type': request.headers['content-type'] ?? '' },
      body: method === 'POST' ? await text(request) : null,
    })

    const headers = Object.fromEntries(response.headers)
    return { status: response.status, headers, body: await response.bytes() }
  }

  const server = createServer(async (request, response) => {
    try {
      const { status, headers, body } = await reply(request)
      response.writeHead(status, { 'Cache-Control': 'no-store', ...headers }).end(body)
    } catch (error) {
      response.writeHead(500, { 'Content-Type': 'text/plain' }).end(String(error))
    }
  })

  await once(server.listen(0, '127.0.0.1'), 'listening')

  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

class Site {
  readonly #folder: string
  readonly #parts: readonly Part[]
  /** The jobs that are working, serving or have failed. */
  readonly #jobs = new Map<Part, Job>()
  /** Examples with a server all build the package into dist/, so they take turns. */
  readonly #queue = new SerialQueue()

  constructor(folder: string) {
    this.#folder = folder
    this.#parts = [DOCS, ...GALLERY.map((example) => examplePart(example, folder))]
  }

  async reply({ method, url = '/', headers }: IncomingMessage): Promise<Reply> {
    const [path = url] = url.split('?')
    const docs = this.#jobs.get(DOCS)?.state

    if (method !== 'POST' && path.startsWith(DOCS.path) && docs?.kind === 'serving') {
      return forward(docs.url + url, headers.accept)
    }

    if (path === '/examples' || path === '/examples/') {
      return htmlReply(200, galleryPage())
    }

    if (GALLERY.some(({ name }) => path === `/examples/${name}.webp`)) {
      const body = readFileSync(join(root, 'docs', 'images', path))
      return { status: 200, headers: { 'Content-Type': 'image/webp' }, body }
    }

    const part = this.#parts.find((each) => `${path}/`.startsWith(each.path))
    const isPage = ['', '.html', '.md', '.txt'].includes(extname(path))
    if (part === undefined || !isPage) {
      return this.#readFile(path)
    }

    // The relative URLs of an index page need the trailing slash.
    if (`${path}/` === part.path) {
      return redirect(part.path)
    }

    // The failure page has a button that posts to its own address.
    if (method === 'POST') {
      if (this.#jobs.get(part)?.state.kind === 'failed') {
        this.#jobs.delete(part)
      }

      return redirect(path)
    }

    return this.#visit(part, path)
  }

  #visit(part: Part, path: string): Reply {
    if (!this.#jobs.has(part) && this.#isUpToDate(part)) {
      return this.#readFile(path)
    }

    const job = this.#jobs.get(part) ?? this.#startJob(part)
    switch (job.state.kind) {
      case 'serving':
        return redirect(job.state.url)
      case 'failed':
        return htmlReply(500, failurePage(part, job))
      default:
        return htmlReply(202, progressPage(part, job))
    }
  }

  #readFile(path: string): Reply {
    // Normalizing an absolute path removes every `..`, so the result stays inside our folder.
    const base = join(this.#folder, normalize(decodeURIComponent(path)))
    const isFile = (name: string) => existsSync(name) && statSync(name).isFile()

    const file = [base, join(base, 'index.html')].find(isFile)
    if (file === undefined) {
      return { status: 404, body: 'Not found' }
    }

    const type = CONTENT_TYPES[extname(file)] ?? 'application/octet-stream'
    return { status: 200, headers: { 'Content-Type': type }, body: readFileSync(file) }
  }

  #startJob(part: Part): Job {
    const folder = join(this.#folder, part.path)
    rmSync(folder, { recursive: true, force: true })

    const job = new Job()
    const marker = join(folder, BUILD_MARKER)
    const version = sourceVersion(part)
    const isAnotherStarting = [...this.#jobs].some(
      ([other, { state }]) => other.hasServer && state.kind === 'working',
    )

    if (part.hasServer && isAnotherStarting) {
      job.beginStep('Waiting for another example to start')
    }

    this.#jobs.set(part, job)

    const prepare = async () => {
      await job.run(part.command)

      if (job.state.kind === 'built') {
        writeFileSync(marker, version)
        this.#jobs.delete(part)
      }
    }

    void (part.hasServer ? this.#queue.run(prepare) : prepare())

    return job
  }

  #isUpToDate(part: Part): boolean {
    const marker = join(this.#folder, part.path, BUILD_MARKER)
    return existsSync(marker) && readFileSync(marker, 'utf8') === sourceVersion(part)
  }
}

/** Returns a hash that changes whenever a source file is added, saved or removed. */
function sourceVersion({ sources = [] }: Part): string {
  const files = globSync([...sources], {
    cwd: root,
    exclude: (name) => name.endsWith('node_modules'),
  })
  const dated = files.sort().map((file) => `${file} ${statSync(join(root, file)).mtimeMs}`)

  return hash('sha256', dated.join('\n'))
}

function examplePart({ name, hasServer = false }: Example, folder: string): Part {
  const path = `/examples/${name}/`

  return {
    path,
    section: 'Examples',
    title: `the ${name} example`,
    hasServer,
    command: hasServer
      ? { script: 'start/run-example.ts', args: [name] }
      : { script: 'start/build-example.ts', args: [name, join(folder, path)] },
    sources: [
      `examples/{${name},shared}/*`,
      `examples/${name}/{app,components,lib}/**/*.*`,
      '{client,protocol}/**/*.ts',
      '{.,examples}/package.json',
    ],
  }
}

/** Vite decides by the `Accept` header whether a file is a page, a stylesheet or a module. */
async function forward(url: string, accept = '*/*'): Promise<Reply> {
  const response = await fetch(url, { headers: { Accept: accept } })
  const headers = { 'Content-Type': response.headers.get('Content-Type') ?? 'text/plain' }

  return { status: response.status, headers, body: await response.bytes() }
}

function htmlReply(status: number, body: string): Reply {
  return { status, headers: { 'Content-Type': 'text/html; charset=utf-8' }, body }
}

function redirect(location: string): Reply {
  return { status: 303, headers: { Location: location } }
}
