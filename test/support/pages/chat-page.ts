// Builds a small chat application with Vite and our package, as a user would, and measures the
// scripts that its pages load.

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import { dirname, join, relative } from 'node:path'
import { gzipSync } from 'node:zlib'
import type { Page } from 'playwright-core'
import { build } from 'vite'
import manifest from '../../../package.json' with { type: 'json' }
import { lazy } from '../../../protocol/core/base/promises.ts'
import { bundlePackage } from '../../../scripts/package-scripts.ts'
import { dist, root, withForwardSlashes } from '../../../scripts/paths.ts'
import type { TestBrowser } from './browser.ts'

/**
 * The page reads the edge's address from its URL fragment, and its options from the query. The
 * second page sends a message to the first.
 */
const SOURCE = `import { createClient } from 'waypost'
const options = JSON.parse(decodeURIComponent(location.search.slice(1)) || '{}')
const waypost = createClient({ edge: location.hash.slice(1), ...options })
const room = await waypost.room('lobby', { presence: { name: 'Ada' } }).ready
const chat = room.channel('chat')
const done = () => { globalThis.hasChatted = true }
chat.on('message', done)
globalThis.room = room
if (!room.host.isSelf) chat.send('Hello').then(done)
`

const POLLING = { polling: 50 }

/** Returns the files of the package, which take seconds to build. */
export const bundlePackageOnce = lazy(bundlePackage)

/** Runs in a page before its scripts, and hides the native post-quantum algorithms. */
export function hidePostQuantum(): void {
  Reflect.deleteProperty(SubtleCrypto, 'supports')

  const { importKey } = SubtleCrypto.prototype
  SubtleCrypto.prototype.importKey = function (this: SubtleCrypto, ...args: [string]) {
    if (args[0].startsWith('raw-')) {
      return Promise.reject(new TypeError('unknown format'))
    }

    return Reflect.apply(importKey, this, args)
  }
}

export interface LoadedScripts {
  readonly files: readonly string[]
  readonly gzippedBytes: number
}

interface Build {
  /** The gzipped files of the page by their paths. */
  readonly files: ReadonlyMap<string, Uint8Array>
  readonly sources: readonly string[]
}

export class ChatPage {
  readonly #server: Server
  readonly #files: ReadonlyMap<string, Uint8Array>
  readonly #loaded = new WeakMap<Page, Set<string>>()
  readonly url: string
  /** The source files from which any script of the build has code, loaded or not. */
  readonly sources: readonly string[]

  private constructor(server: Server, url: string, { files, sources }: Build) {
    this.#files = files
    this.sources = sources
    this.#server = server
    this.url = url
  }

  static async build(source = SOURCE): Promise<ChatPage> {
    // The folder must be inside the repository, so that the client's dependencies can be resolved.
    mkdirSync(dist, { recursive: true })

    const folder = mkdtempSync(join(dist, 'chat-'))
    try {
      const built = await bundle(folder, source)
      const { files } = built
      const server = createServer((request, response) => {
        const { url = '' } = request
        const isRoot = url === '/' || url.startsWith('/?')
        const path = isRoot ? 'index.html' : url.slice(1)
        const type = path.endsWith('.js') ? 'text/javascript' : 'text/html'
        response.writeHead(files.has(path) ? 200 : 404, {
          'Content-Type': type,
          'Content-Encoding': 'gzip',
        })
        response.end(files.get(path))
      })

      await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
      const { port } = server.address() as { readonly port: number }
      return new ChatPage(server, `http://127.0.0.1:${port}/`, built)
    } finally {
      rmSync(folder, { recursive: true, force: true })
    }
  }

  /** Starts loading the chat, and records its scripts. */
  async open(page: Page, edge: string, options = {}): Promise<void> {
    const query = `?${encodeURIComponent(JSON.stringify(options))}`
    const loaded = new Set<string>()
    this.#loaded.set(page, loaded)
    page.on('requestfinished', (request) => loaded.add(request.url().replace(this.url, '')))
    await page.goto(`${this.url}${query}#${edge}`, { waitUntil: 'commit' })
  }

  /**
   * Opens two pages, and resolves when the first has received a message from the second. `prepare`
   * runs before each page loads.
   */
  async openPair(browser: TestBrowser, edge: string, prepare?: (page: Page) => Promise<unknown>) {
    const pages = [await browser.emptyPage(), await browser.emptyPage()] as const
    for (const page of pages) {
      await prepare?.(page)
      await this.open(page, edge)
      await page.waitForFunction('globalThis.room', undefined, POLLING)
    }

    for (const page of pages) {
      await page.waitForFunction('globalThis.hasChatted', undefined, POLLING)
    }

    return pages
  }

  /**
   * Returns the scripts that the page has finished loading. Their names are listed without the hash
   * that Vite appends.
   */
  scriptsOf(page: Page): LoadedScripts {
    const paths = [...(this.#loaded.get(page) ?? [])].filter((path) => path.endsWith('.js'))
    return {
      files: paths.map((path) => path.replace(/^assets\/|-.{8}\.js$/g, '')).sort(),
      gzippedBytes: paths.reduce((sum, path) => sum + (this.#files.get(path)?.length ?? 0), 0),
    }
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}

async function bundle(folder: string, source: string): Promise<Build> {
  const write = (path: string, text: string) => {
    mkdirSync(dirname(join(folder, path)), { recursive: true })
    writeFileSync(join(folder, path), text)
  }
  const installed = 'node_modules/waypost'
  const packageFiles = await bundlePackageOnce()
  for (const { fileName, code } of packageFiles) {
    write(`${installed}/dist/${fileName}`, code)
  }

  write(`${installed}/package.json`, JSON.stringify(manifest))

  write('package.json', JSON.stringify({ name: 'chat', type: 'module' }))
  write(
    'index.html',
    '<!doctype html><title>Chat</title><script type="module" src="main.js"></script>',
  )
  write('main.js', source)

  const result = await build({
    root: folder,
    configFile: false,
    logLevel: 'error',
    build: { write: false },
  })

  const outputs = [result].flat().flatMap((built) => ('output' in built ? built.output : []))
  const files = new Map(
    outputs.map((file) => [
      file.fileName,
      gzipSync(file.type === 'chunk' ? file.code : file.source),
    ]),
  )

  // If the build has any code from one of the package's files, all of that file's sources count.
  const used = outputs
    .flatMap((file) => (file.type === 'chunk' ? Object.entries(file.modules) : []))
    .filter(([, { renderedLength }]) => renderedLength > 0)
    .map(([id]) => withForwardSlashes(id))
  const sources = packageFiles
    .filter(({ fileName }) => used.some((id) => id.endsWith(`${installed}/dist/${fileName}`)))
    .flatMap(({ moduleIds }) => moduleIds.map((id) => withForwardSlashes(relative(root, id))))

  return { files, sources }
}
