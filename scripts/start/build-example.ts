// Builds an example that has no server code, with the client's sources in place of the package.
// Usage: node scripts/start/build-example.ts <name> <output folder>

import { join } from 'node:path'
import { build } from 'vite'
import { installExtraPackages } from '../../test/examples/example-app.ts'
import { packageSources } from '../package-sources.ts'
import { root } from '../paths.ts'

const [name, outDir] = process.argv.slice(2)
if (name === undefined || outDir === undefined) {
  throw new Error('Name an example and an output folder.')
}

installExtraPackages(name)

console.log('Building the page …')
await build({
  root: join(root, 'examples', name),
  base: './',
  configFile: false,
  logLevel: 'error',
  plugins: [packageSources],
  build: { outDir },
})
