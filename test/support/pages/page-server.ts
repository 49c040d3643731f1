// Serves a page that runs one of this repository's modules, with the same code splitting and
// caching as in a deployment.

import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { basename } from 'node:path'
import type { Plugin } from 'esbuild'
import { browserBundle } from '../../../scripts/bundle.ts'
import { bundled } from './bundles.ts'

export async function servePage(
  entry: string,
  plugins: Plugin[] = [],
): Promise<{ url: string } & Disposable> {
  const scripts = await bundled({ ...browserBundle, entryPoints: [entry], plugins })
  const page = `<!doctype html><body><script type="module" src="${basename(entry, '.ts')}.js"></script>`
  const server = createServer(({ url = '' }, response) => {
    const script = scripts.get(url.slice(1))
    const type = script === undefined ? 'text/html' : 'text/javascript'
    response.writeHead(200, { 'Content-Type': type, 'Cache-Control': 'max-age=3600, immutable' })
    response.end(script ?? page)
  })

  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  return { url: `http://127.0.0.1:${port}/`, [Symbol.dispose]: () => void server.close() }
}
