// Answers the requests below /docs, /examples and /samples, which `npm start`'s Worker passes on.
//
// Building everything would delay the start, so each part is built on its first visit, behind a
// progress page. It is built again when one of its pages is loaded after its sources have changed.
// We serve the built files ourselves, because Miniflare finds only assets that exist at its start.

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
import { failurePage, galleryPage, progressPage } from './pages.ts'
import type { StartExtraEdge } from './samples/app.ts'

/** The documentation, or one example. */
interface Part {
  readonly path: string
  readonly title: string
  readonly command: JobCommand
  readonly hasServer?: boolean
  /** Patterns for the files that it is built from. */
  readonly sources: readonly string[]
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
  '.gif': 'image/gif',
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.json': 'application/json',
  '.md': 'text/plain; charset=utf-8',
  '.png': 'image/png',
  '.svg': 'image/svg+xml',
  '.txt': 'text/plain; charset=utf-8',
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
      return site.reply(method, url)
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
    this.#parts = [docsPart(folder), ...GALLERY.map((example) => examplePart(example, folder))]
  }

  reply(method: string, path: string): Reply {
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
        return htmlReply(500, failurePage(part.title, job))
      default:
        return htmlReply(202, progressPage(part.title, job))
    }
  }

  /** Serves a built file. As at Cloudflare, a page's address may leave out `.html`. */
  #readFile(path: string): Reply {
    // Normalizing an absolute path removes every `..`, so the result stays inside our folder.
    const base = join(this.#folder, normalize(decodeURIComponent(path)))
    const index = join(base, 'index.html')
    const isFile = (name: string) => existsSync(name) && statSync(name).isFile()

    const file = [base, `${base}.html`, index].find(isFile)
    if (file === undefined) {
      return { status: 404, body: 'Not found' }
    }

    // The relative URLs of an index page need the trailing slash.
    if (file === index && !path.endsWith('/')) {
      return redirect(`${path}/`)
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
function sourceVersion({ sources }: Part): string {
  const files = globSync([...sources], {
    cwd: root,
    exclude: (name) => name.endsWith('node_modules'),
  })
  const dated = files.sort().map((file) => `${file} ${statSync(join(root, file)).mtimeMs}`)

  return hash('sha256', dated.join('\n'))
}

function docsPart(folder: string): Part {
  const path = '/docs/'

  return {
    path,
    title: 'the documentation',
    command: {
      script: 'docs.ts',
      args: ['build', '--outDir', join(folder, path)],
      env: { DOCS_BASE: path },
    },
    sources: ['*.md', '{docs,examples}/**/*.*', 'docs/.vitepress/{*.ts,theme/*}'],
  }
}

function examplePart({ name, hasServer = false }: Example, folder: string): Part {
  const path = `/examples/${name}/`

  return {
    path,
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

function htmlReply(status: number, body: string): Reply {
  return { status, headers: { 'Content-Type': 'text/html; charset=utf-8' }, body }
}

function redirect(location: string): Reply {
  return { status: 303, headers: { Location: location } }
}
