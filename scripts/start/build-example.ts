// Builds an example that has no server code, with the client's sources in place of the package.
// Usage: node scripts/start/build-example.ts <name> <output folder>

import { join } from 'node:path'
import { build, type Plugin } from 'vite'
import { installExtraPackages } from '../../test/examples/example-app.ts'
import { packageSources } from '../package-sources.ts'
import { root } from '../paths.ts'

const [name, outDir] = process.argv.slice(2)
if (name === undefined || outDir === undefined) {
  throw new Error('Name an example and an output folder.')
}

/** An example is an app of its own, so only the gallery's copy gets links that lead back. */
const LINKS = `<nav aria-label="Waypost" style="font-size: 0.85rem">
  <a href="/examples/">← All examples</a> ·
  <a href="/docs/examples/${name}.html">Source</a> · <a href="/docs/">Docs</a>
</nav>`

const galleryLinks: Plugin = {
  name: 'gallery-links',
  transformIndexHtml: (html) => html.replace('<body class="app">', (body) => body + LINKS),
}

installExtraPackages(name)

console.log('Building the page …')
await build({
  root: join(root, 'examples', name),
  base: './',
  configFile: false,
  logLevel: 'error',
  plugins: [packageSources, galleryLinks],
  build: { outDir },
})
