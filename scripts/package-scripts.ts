// Writes the JavaScript files of the npm package: the client, its features and the CLI.

import { globSync, mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { build } from 'esbuild'
import type { OutputChunk } from 'rolldown'
import manifest from '../package.json' with { type: 'json' }
import { bundleClient } from './client-bundle.ts'
import { root } from './paths.ts'

/**
 * Pairs of output name and source file for package.json's `exports` and `bin`, and for each
 * feature's CLI commands. dist/edge is excluded, because `buildEdge` builds it.
 */
const ENTRIES = [...Object.values(manifest.exports), ...Object.values(manifest.bin)]
  .map((target) => (typeof target === 'string' ? target : target.default))
  .flatMap((path) => /dist\/(?!edge\/)(.+)\.js$/.exec(path)?.[1] ?? [])
  .concat(
    globSync('cli/*/**/index.ts', { cwd: root }).map((path) =>
      path.slice(0, -3).replaceAll('\\', '/'),
    ),
  )
  .map((name) => [name, `${name}.ts`] as const)

/**
 * Web Workers are bundled separately, because the client's chunks use dynamic imports, which Vite
 * cannot bundle into a worker.
 */
const isWebWorker = (name: string) => name.endsWith('/worker')

/** Returns all files except the Web Workers. */
export function bundlePackage({ withSourceMaps = false } = {}): Promise<readonly OutputChunk[]> {
  const entries = Object.fromEntries(ENTRIES.filter(([name]) => !isWebWorker(name)))
  return bundleClient({ entries, chunkNames: 'chunks/[name].js', use: 'package', withSourceMaps })
}

export async function writePackageScripts(folder: string): Promise<void> {
  for (const { fileName, code } of await bundlePackage()) {
    const path = join(folder, fileName)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, code)
  }

  for (const [name, source] of ENTRIES.filter(([name]) => isWebWorker(name))) {
    const files = { entryPoints: [join(root, source)], outfile: join(folder, `${name}.js`) }
    await build({ ...files, bundle: true, format: 'esm', packages: 'external' })
  }
}
