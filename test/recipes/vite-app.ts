// Builds a recipe with Vite, as its users would. The only change to its code is that the edge's
// address comes from the global `edgeUrl`.

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { svelte } from '@sveltejs/vite-plugin-svelte'
import vue from '@vitejs/plugin-vue'
import { build, createServer, type InlineConfig, preview } from 'vite'
import { packageSources } from '../../scripts/package-sources.ts'
import { root } from '../../scripts/paths.ts'
import { freePort } from '../support/servers/local-edge.ts'
import { GENERATED } from './setup.ts'

const configOf = (recipe: string): InlineConfig => ({
  root: join(GENERATED, recipe),
  configFile: false,
  logLevel: 'error',
  worker: { plugins: () => [packageSources] },
  plugins: [
    packageSources,
    vue(),
    recipe === 'svelte' && svelte({ configFile: false }),
    {
      name: 'edge-url',
      transform: (code, id) =>
        id.includes('/generated/') ? code.replace(/(['"])\/edge\1/, 'edgeUrl') : null,
    },
  ],
})

function writePage(recipe: string, script: string): void {
  const html = `<!doctype html><link rel="icon" href="data:,"><body><script type="module">${script}</script>`
  writeFileSync(join(GENERATED, recipe, 'index.html'), html)
}

/** Like `serveRecipe`, but with the development server and the recipe's own vite.config.js. */
export async function serveRecipeUnbuilt(recipe: string, script: string) {
  writePage(recipe, script)
  const port = await freePort()
  const server = await createServer({
    ...configOf(recipe),
    configFile: join(GENERATED, recipe, 'vite.config.js'),
    optimizeDeps: { force: true },
    server: { host: '127.0.0.1', port, watch: null, fs: { allow: [root] } },
  })

  await server.listen()
  return { url: `http://127.0.0.1:${port}/`, close: () => server.close() }
}

/** Serves a page that runs the script, which can import the recipe's files. */
export async function serveRecipe(recipe: string, script: string) {
  writePage(recipe, script)
  await build({ ...configOf(recipe), build: { minify: false } })
  const port = await freePort()
  const server = await preview({ ...configOf(recipe), preview: { host: '127.0.0.1', port } })

  return { url: `http://127.0.0.1:${port}/`, close: () => server.close() }
}

/** Builds the script for a server, and returns the URL of the resulting module. */
export async function buildForServer(recipe: string, script: string): Promise<string> {
  writeFileSync(join(GENERATED, recipe, 'server.js'), script)
  await build({ ...configOf(recipe), build: { ssr: 'server.js', outDir: 'dist/server' } })
  return pathToFileURL(join(GENERATED, recipe, 'dist', 'server', 'server.js')).href
}
