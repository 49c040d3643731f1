// Builds the modules in pages/ with Vite, each as an application of its own, and serves them with
// Brotli and caching headers as a CDN would. The pages import Waypost's sources for the sake of
// their types, but the build replaces those imports with the npm package.

import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { createServer, type OutgoingHttpHeaders } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { brotliCompressSync, gzipSync } from 'node:zlib'
import type { Page } from 'playwright-core'
import { build, type Rolldown } from 'vite'
import { writePackageScripts } from '../scripts/package-scripts.ts'
import { dist, root } from '../scripts/paths.ts'
import { cached, progress } from './benchmark.ts'

interface File {
  readonly type: string
  readonly brotli: Buffer
  readonly gzipBytes: number
}

export type Script = Pick<Rolldown.OutputChunk, 'code' | 'map'>

export interface Site extends Disposable {
  readonly port: number
}

const PACKAGE = join(dist, 'bench', 'package')
const buildPackage = cached(() => writePackageScripts(PACKAGE))
/** The scripts that each page needs before it can run, by the page's name. */
const entries = new Map<string, readonly string[]>()
const files = new Map<string, File>()
const scripts = new Map<string, Script>()

function add(path: string, type: string, text: string): void {
  files.set(path, { type, brotli: brotliCompressSync(text), gzipBytes: gzipSync(text).length })
}

/** A page that imports the packages of competitors/ has to be in that folder. */
function sourceOf(page: string): string {
  const path = join(root, 'bench', 'pages', `${page}.ts`)
  return existsSync(path) ? path : join(root, 'bench', 'competitors', `${page}.ts`)
}

async function buildPage(page: string): Promise<void> {
  progress.show(`building the page ${page}`)
  await buildPackage()

  const { output } = (await build({
    root,
    configFile: false,
    publicDir: false,
    logLevel: 'error',
    base: `/${page}/`,
    resolve: {
      // A second copy from competitors/ would make a competitor's page larger than it really is.
      dedupe: ['lib0', 'y-protocols'],
      alias: [{ find: /^\.\.\/\.\.\/(client\/.*)\.ts$/, replacement: `${PACKAGE}/$1.js` }],
    },
    build: { write: false, sourcemap: 'hidden', rolldownOptions: { input: sourceOf(page) } },
  })) as Rolldown.RolldownOutput

  const chunks = new Map(
    output.flatMap((each) => (each.type === 'chunk' ? [[each.fileName, each]] : [])),
  )
  for (const [name, { code, map }] of chunks) {
    add(`/${page}/${name}`, 'text/javascript', code)
    scripts.set(`/${page}/${name}`, { code, map })
  }

  // As in the HTML that Vite writes, the page preloads everything that its entry imports
  // statically.
  const needed = new Set([output[0].fileName])
  for (const name of needed) {
    for (const imported of chunks.get(name)?.imports ?? []) {
      needed.add(imported)
    }
  }

  const [entry, ...imports] = [...needed].map((name) => `/${page}/${name}`)
  const preloads = imports.map((path) => `<link rel="modulepreload" href="${path}">`).join('')
  const head = `<link rel="icon" href="data:,"><script type="module" src="${entry}"></script>${preloads}`
  add(`/${page}/`, 'text/html', `<!doctype html>${head}<body>`)
  entries.set(page, [entry!, ...imports])
}

export async function buildPages(pages: readonly string[]): Promise<void> {
  for (const page of pages.filter((each) => !entries.has(each))) {
    await buildPage(page)
  }
}

/** Returns 0 for anything that is not a file of a page. */
export function gzipBytesOf(path: string): number {
  return files.get(path)?.gzipBytes ?? 0
}

/** Returns the gzipped bytes that a page needs before it runs, for pages that cannot run here. */
export async function weighPage(page: string): Promise<number> {
  await buildPages([page])
  return entries.get(page)!.reduce((sum, path) => sum + gzipBytesOf(path), 0)
}

/** What the responses of HTTP/1.1 and HTTP/2 have in common. */
interface Response {
  writeHead(status: number, headers: OutgoingHttpHeaders): { end(body: Buffer): unknown }
}

/** Serves each page that has been built at `/NAME/`. Returns false for any other URL. */
export function servePage(url: string, response: Response): boolean {
  const file = files.get(url.replace(/\?.*/, ''))
  if (file === undefined) {
    return false
  }

  const headers = {
    'Content-Type': file.type,
    'Content-Encoding': 'br',
    'Cache-Control': 'max-age=3600, immutable',
  }

  response.writeHead(200, headers).end(file.brotli)
  return true
}

/** Serves the pages over plain HTTP, for benchmarks in which loading them is not measured. */
export async function serveSite(pages: readonly string[]): Promise<Site> {
  await buildPages(pages)
  const server = createServer(({ url = '' }, response) => {
    if (!servePage(url, response)) {
      response.writeHead(404).end()
    }
  })

  await once(server.listen(0, '127.0.0.1'), 'listening')
  return {
    port: (server.address() as AddressInfo).port,
    [Symbol.dispose]() {
      server.close()
    },
  }
}

/** A page's scripts are counted after this long, so that those which load later are included. */
export const SCRIPT_COUNTED_MS = 10_000

async function loadedPaths(page: Page): Promise<string[]> {
  const urls = await page.evaluate(() => {
    return performance.getEntriesByType('resource').map(({ name }) => name)
  })
  return [...new Set(urls)].map((url) => new URL(url).pathname)
}

export async function loadedScripts(page: Page): Promise<Script[]> {
  return (await loadedPaths(page)).flatMap((path) => scripts.get(path) ?? [])
}

/** Returns the gzipped bytes of all scripts that the page has loaded. */
export async function loadedBytes(page: Page): Promise<number> {
  return (await loadedPaths(page)).reduce((sum, path) => sum + gzipBytesOf(path), 0)
}
