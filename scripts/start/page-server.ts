// Answers the requests below /docs and /examples, which the Worker of `npm start` passes on.
//
// Building everything would delay the start, so each part is built on its first visit, behind a
// progress page. A built part is served from the Worker's static assets. It is built again when
// one of its pages is loaded after its sources have changed.

import { hash } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, globSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { extname, join } from 'node:path'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { root } from '../paths.ts'
import { type Example, GALLERY } from './examples.ts'
import { Job, type JobCommand } from './job.ts'
import { failurePage, galleryPage, progressPage } from './pages.ts'
import { SERVE_FROM_ASSETS } from './worker.ts'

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

/** Starts the server on a free loopback port, and resolves to its origin. */
export async function startPageServer(assetsFolder: string): Promise<string> {
  const site = new Site(assetsFolder)

  const server = createServer(({ method = 'GET', url = '/' }, response) => {
    try {
      const { status, headers, body } = site.reply(method, url)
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
      return { status: SERVE_FROM_ASSETS }
    }

    // The failure page has a button that posts to its own address.
    if (method === 'POST') {
      if (this.#jobs.get(part)?.state.kind === 'failed') {
        this.#jobs.delete(part)
      }

      return redirect(path)
    }

    return this.#visit(part)
  }

  #visit(part: Part): Reply {
    if (!this.#jobs.has(part) && this.#isUpToDate(part)) {
      return { status: SERVE_FROM_ASSETS }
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
