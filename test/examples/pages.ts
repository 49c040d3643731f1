// Serves the examples' pages with the sources of the client, and finds things on them.

import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { createServer, type ViteDevServer } from 'vite'
import { packageSources } from '../../scripts/package-sources.ts'
import { root } from '../../scripts/paths.ts'

/** The first page waits for Vite to bundle the examples' packages, including TensorFlow.js. */
export const LOAD_MS_MAX = 120_000

/** Naming one example saves bundling the packages of the others. */
export async function serveExamples(edgeUrl: string, only?: string): Promise<ViteDevServer> {
  const server = await createServer({
    root: join(root, 'examples'),
    configFile: false,
    logLevel: 'error',
    plugins: [packageSources],
    ...(only !== undefined && {
      cacheDir: `node_modules/.vite-${only}`,
      optimizeDeps: { entries: [`${only}/index.html`] },
    }),
    server: {
      fs: { allow: [root] },
      proxy: {
        '/edge': { target: edgeUrl, ws: true, rewrite: (path) => path.replace(/^\/edge/, '') },
      },
    },
  })

  return server.listen()
}

export const shows = (page: Page, selector: string, text: string | RegExp) =>
  page.locator(selector, { hasText: text }).first().waitFor()

export const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })
export const hashOf = (page: Page) => new URL(page.url()).hash
