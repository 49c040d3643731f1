// Builds a small chat application with Vite and our package, as a user would, and measures the scripts that its pages load.

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import { dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import type { Page } from 'playwright-core'
import { build } from 'vite'
import { bundleClient } from '../../scripts/client-bundle.ts'
import { dist } from '../../scripts/paths.ts'
import type { TestBrowser } from './browser.ts'

/** The page reads the edge's address from its URL fragment. The second page sends a message to the first. */
const SOURCE = `import { connect } from 'waypost'
const waypost = await connect(location.hash.slice(1))
const room = await waypost.join('lobby', { presence: { name: 'Ada' } })
const chat = room.channel('chat')
const done = () => { globalThis.messageAtMs = performance.now() }
chat.on('message', done)
globalThis.joined = true
if (room.peers.length > 0) chat.send('Hello').then(done)
`

export interface LoadedScripts {
  readonly files: readonly string[]
  readonly gzippedBytes: number
}

export class ChatPage {
  readonly #server: Server
  readonly url: string

  private constructor(server: Server, url: string) {
    this.#server = server
    this.url = url
  }

  static async build(): Promise<ChatPage> {
    // The folder must be inside the repository, so that the client's dependencies can be resolved.
    mkdirSync(dist, { recursive: true })
    const folder = mkdtempSync(join(dist, 'chat-'))
    try {
      const files = await bundle(folder)
      const server = createServer((request, response) => {
        const path = request.url === '/' ? 'index.html' : (request.url ?? '').slice(1)
        const type = path.endsWith('.js') ? 'text/javascript' : 'text/html'
        response.writeHead(files.has(path) ? 200 : 404, { 'Content-Type': type, 'Content-Encoding': 'gzip' })
        response.end(files.get(path))
      })
      await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
      const { port } = server.address() as { readonly port: number }
      return new ChatPage(server, `http://127.0.0.1:${port}/`)
    } finally {
      rmSync(folder, { recursive: true, force: true })
    }
  }

  /** Opens two pages, and returns the scripts that each of them loads before the first message arrives. */
  async firstMessage(browser: TestBrowser, edge: string): Promise<readonly LoadedScripts[]> {
    // A page loads its features five seconds after it has joined. Both tabs are created first, so that the first page waits only briefly.
    const pages = [await browser.emptyPage(), await browser.emptyPage()]
    for (const page of pages) {
      await page.goto(`${this.url}#${edge}`)
      await page.waitForFunction('globalThis.joined')
    }
    return Promise.all(pages.map(loadedScripts))
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}

async function loadedScripts(page: Page): Promise<LoadedScripts> {
  await page.waitForFunction('globalThis.messageAtMs')
  return page.evaluate(() => {
    const { messageAtMs } = globalThis as unknown as { messageAtMs: number }
    const scripts = (performance.getEntriesByType('resource') as PerformanceResourceTiming[]).filter(
      ({ name, startTime }) => new URL(name).pathname.endsWith('.js') && startTime < messageAtMs,
    )
    return {
      files: scripts.map(({ name }) => new URL(name).pathname),
      gzippedBytes: scripts.reduce((sum, { encodedBodySize }) => sum + encodedBodySize, 0),
    }
  })
}

/** Returns the gzipped files of the page by their paths. */
async function bundle(folder: string): Promise<ReadonlyMap<string, Uint8Array>> {
  const write = (path: string, text: string) => {
    mkdirSync(dirname(join(folder, path)), { recursive: true })
    writeFileSync(join(folder, path), text)
  }
  const installed = 'node_modules/waypost'
  for (const { fileName, code } of await bundleClient({
    entries: { index: 'client/index.ts' },
    chunkNames: '[name].js',
    use: 'package',
  }))
    write(`${installed}/${fileName}`, code)
  write(
    `${installed}/package.json`,
    JSON.stringify({ type: 'module', exports: './index.js', sideEffects: false }),
  )
  write('package.json', JSON.stringify({ name: 'chat', type: 'module' }))
  write('index.html', '<!doctype html><title>Chat</title><script type="module" src="main.js"></script>')
  write('main.js', SOURCE)
  const result = await build({
    root: folder,
    configFile: false,
    logLevel: 'error',
    build: { write: false },
  })
  const outputs = [result].flat().flatMap((each) => ('output' in each ? each.output : []))
  return new Map(
    outputs.map((file) => [file.fileName, gzipSync(file.type === 'chunk' ? file.code : file.source)]),
  )
}
